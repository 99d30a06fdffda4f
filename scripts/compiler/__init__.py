"""Compiles the hot path with mypyc, when setup.py builds a wheel with PYETCD_COMPILE=1.

We chose mypyc over Cython, which needs its own type syntax to be as fast, and over a C extension,
which could corrupt memory.
"""
