"""The replicated state machine of the v3 API. Begin with `state.py`, which applies commands.

Every member must compute the same result from the same log, so no module in this folder may use a
clock, files, sockets, threads or randomness. `make lint` enforces that.
"""
