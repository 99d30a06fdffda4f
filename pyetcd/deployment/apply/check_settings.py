"""Validates a member's settings.

Each machine also runs this file with the program that it is about to start, which may be an older
or newer release. It therefore uses only what all releases since 1.4 have.
"""

import json
import sys

from pyetcd.config import ConfigError, parse


def find_problem(variables: dict[str, str]) -> str:
    """Return why a member would not start, or would ignore a variable. Otherwise, return ""."""
    try:
        notes = parse([], variables).notes
    except ConfigError as error:
        return str(error)
    return next((note.text for note in notes if note.text.startswith("unrecognized")), "")


if __name__ == "__main__":
    problem = find_problem(json.load(sys.stdin))
    sys.exit(f"the program rejects the settings: {problem}" if problem else 0)
