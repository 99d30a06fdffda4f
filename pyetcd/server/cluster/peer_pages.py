"""The terms in which a member requests a page, such as `/members`, from another one's peer port."""

from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple, TypeAlias

from pyetcd.config import Config

# A member that has a root password adds this header to `/members` until its cluster has started, so
# that initial members without the password enable authentication too.
ROOT_PASSWORD_HEADER: Final = b"X-Pyetcd-Initial-Auth: true\r\n"


class Unreachable(Exception):
    """No valid HTTP response was received from a URL."""


class Answer(NamedTuple):
    """The parts of an HTTP response that a member uses."""

    status: int
    # The X-Etcd-Cluster-ID header, or "" if it is missing.
    cluster_id: str
    body: bytes
    # Whether the member is creating a cluster with a root password; see `ROOT_PASSWORD_HEADER`.
    has_root_password: bool = False


def probe_seconds(config: Config, at_least: float) -> float:
    """Return the timeout for each step of a request to a member that may be down."""
    return max(at_least, config.election_milliseconds / 1000)


# Sends a GET request to a URL. Raises Unreachable if there is no valid response.
Get: TypeAlias = Callable[[str], Awaitable[Answer]]
