"""The list in the administrator's folder of the hosts at which clients reach any member."""

from pathlib import Path

from pyetcd.deployment import InitError
from pyetcd.deployment.draft import Draft
from pyetcd.deployment.layout import BALANCER_LIST
from pyetcd.deployment.machines import Host, parse_host


def read_balancers(draft: Draft, admin: Path) -> list[Host]:
    """Return the listed hosts. Raises InitError or OSError."""
    lines = draft.text(admin / BALANCER_LIST).split("\n")
    try:
        return [host for line in lines for host in parse_hosts(line.partition("#")[0])]
    except InitError as error:
        raise InitError(f"{admin / BALANCER_LIST}: {error}") from None


def parse_hosts(text: str) -> list[Host]:
    """Parse hosts that are separated by commas or spaces. Raises InitError."""
    return [*map(parse_host, text.replace(",", " ").split())]
