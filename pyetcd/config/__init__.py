"""Flags and environment variables of a member or proxy: `parse` returns a `Config`.

Start with `flags.py`, the table of all flags. `command_line.py` parses individual flags, and
`config_file.py` parses configuration files. `config.py` validates combinations of flags, with
one module for each larger topic, such as `security.py` or `backups.py`. `help.py` and
docs/reference/configuration.md describe the same table.
`proxies.py` has the flags of etcd 3's proxies.

Nothing here writes files, opens sockets or logs, so every configuration error is detected before
startup has any side effects.
"""

from pyetcd.config.command_line import ConfigError, Note, ShowAndExit
from pyetcd.config.config import Config, ProxyConfig, parse
from pyetcd.config.discovery import DiscoveryV3
from pyetcd.config.flags import AUTO
from pyetcd.config.security import IN_MEMORY, JwtConfig

__all__ = [
    "Config",
    "JwtConfig",
    "DiscoveryV3",
    "ProxyConfig",
    "parse",
    "ConfigError",
    "ShowAndExit",
    "Note",
    "IN_MEMORY",
    "AUTO",
]
