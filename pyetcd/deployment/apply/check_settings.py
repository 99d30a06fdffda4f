"""Checks that the program on a machine accepts the member's settings.

Each machine runs this file with the program that it is about to start, which may be an older or
newer release. It therefore uses only what all releases since 1.4 have.
"""

import json
import sys

from pyetcd.config import ConfigError, parse

# `pyetcd init` sets these, and they must not prevent a rollback to a release that lacks them.
_OPTIONAL = ("ETCD_AUDIT_LOG", "ETCD_AUTO_COMPACTION_BYTES", "ETCD_PEER_REQUIRE_ADDRESS_MATCH")


def find_problem(variables: dict[str, str]) -> str:
    """Return why a member would not start, or would ignore a variable. Otherwise, return ""."""
    return _problem({name: variables[name] for name in variables.keys() - find_ignored(variables)})


def find_ignored(variables: dict[str, str]) -> list[str]:
    """Return the variables that this release does not know, but can do without."""
    unknown = [name for name in _OPTIONAL if _problem({name: ""}).startswith("unrecognized")]
    return [name for name in unknown if name in variables]


def _problem(variables: dict[str, str]) -> str:
    try:
        notes = parse([], variables).notes
    except ConfigError as error:
        return str(error)
    return next((note.text for note in notes if note.text.startswith("unrecognized")), "")


if __name__ == "__main__":
    settings = json.load(sys.stdin)
    if ignored := find_ignored(settings):
        sys.stdout.write(f"this release ignores {' and '.join(ignored)}\n")
    if problem := find_problem(settings):
        sys.stderr.write(f"the program rejects the settings: {problem}\n")
        sys.exit(65)  # Unlike a crash, this is not the machine's fault; see steps.sh.
