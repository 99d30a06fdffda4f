"""pyetcdctl: the commands of etcdctl 3.5 and 2.3, built on `pyetcd.client` and click.

main.py       global flags and API selection
v3/  v2/      each API's commands, one module per family
snapshot.py   backup and restore, for both APIs
completion.py shell completion scripts
settings.py   the values of the global flags
grammar.py    Go-style flag parsing
"""

from pyetcd.ctl.main import main

__all__ = ["main"]
