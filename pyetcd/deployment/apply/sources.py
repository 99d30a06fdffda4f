"""Connects the machine that restores to the places that have backups."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from pyetcd.deployment.apply import share
from pyetcd.deployment.apply.desired import is_s3
from pyetcd.deployment.apply.rollout import Rollout
from pyetcd.deployment.machines import Machine


class Source(NamedTuple):
    """A file or a directory."""

    path: str
    # None for the administrator's own
    machine: Machine | None
    # Takes a request for `share.py`, and returns its response. Raises StepFailed.
    respond: Callable[[bytes], bytes]


@contextmanager
def open_sources(
    rollout: Rollout, locations: list[str]
) -> Iterator[tuple[dict[str, Source], list[str]]]:
    """Provide the sources by name, and the S3 URLs. Without `locations`, use the members' own."""
    sources, urls = {}, {*filter(is_s3, locations)}
    for number, location in enumerate(locations, 1):
        if location not in urls:
            path = Path(location).resolve()
            respond = partial(share.respond, str(path))
            sources[f"{number}-{path.name}"] = Source(str(path), None, respond)
    own = {member.machine.name: member.backup_location for member in rollout.survey.desired}
    with ExitStack() as sessions:
        # A former machine may have the only backups, for example before a move to new machines.
        for machine in () if locations else rollout.survey.installed:
            location = own.get(machine.name, rollout.survey.desired[0].backup_location)
            if is_s3(location):
                urls.add(location)
            elif location:
                rollout.say(f"Fetching the backups in {location} from {machine.host} as needed")
                if forward := sessions.enter_context(rollout.remotes[machine].share(location)):
                    sources[folder_for(machine)] = Source(location, machine, forward)
        yield sources, sorted(urls)


def folder_for(machine: Machine) -> str:
    """Return the name under which messages show a machine's files."""
    return f"{machine.name}@{str(machine.host).replace(':', '.')}"
