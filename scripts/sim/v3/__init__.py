"""Simulated clients of the v3 API. `load.py` starts them."""
