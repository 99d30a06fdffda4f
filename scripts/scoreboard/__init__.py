"""The memory scoreboard: what each overload scenario costs a member and its well-behaved clients.

__main__.py     the command line
score.py        the figures of a row, and the tolerance for comparing them
meter.py        starts members from any checkout, and measures them
simulation.py   runs one bystander simulation, in virtual time
borrowed.py     the rows that reuse the simulation, the greedy-client tests and `large_lists`
scenarios.py    the other rows
slow_peers.py   a slow network link and a stalled S3 server
"""
