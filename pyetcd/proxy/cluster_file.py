"""Stores the members' peer URLs in DATA/proxy/cluster, in the same format as etcd.

    {"PeerURLs":["http://10.0.1.10:2380","http://10.0.1.11:2380"]}

The file lets a proxy restart without discovery, even if all the members named in its flags have
been replaced. Updates are atomic, so a crash leaves either the old or the new content.
"""

import json
from pathlib import Path
from typing import Final

from pyetcd.base.parsers.urls import Urls, parse_urls
from pyetcd.base.system.files import replace_file
from pyetcd.member.bootstrap import BootstrapError

DIRECTORY: Final = "proxy"
_FILE: Final = "cluster"
_FIELD: Final = "PeerURLs"


class ClusterFile:
    def __init__(self, data_dir: Path) -> None:
        self.path = data_dir / DIRECTORY / _FILE

    def read(self) -> Urls | None:
        """Return the saved URLs, or None if there is no file.

        Raises BootstrapError if the file is unreadable or malformed.
        """
        try:
            parsed = json.loads(self.path.read_bytes())
            if not isinstance(parsed, dict) or not isinstance(parsed.get(_FIELD), list):
                raise ValueError(f"expected an object with the list {_FIELD}")
            return parse_urls(str(url) for url in parsed[_FIELD])
        except FileNotFoundError:
            return None
        except (ValueError, RecursionError, OSError) as error:
            raise BootstrapError(
                f"cannot read the peer urls in {self.path}: {error}; remove the file to find the"
                " members by flags or discovery again"
            ) from None

    def write(self, peer_urls: Urls) -> None:
        """Replace the file atomically. Raises OSError if it cannot be written."""
        self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        text = json.dumps({_FIELD: list(peer_urls)}, separators=(",", ":"))
        replace_file(self.path, text.encode())
