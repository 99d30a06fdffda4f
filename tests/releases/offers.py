"""Lists what a release offers to other programs, so that no later release takes it away.

`python -m tests.releases.offers` runs the sources of the latest release in `RELEASES`, and adds
its list to `offers.txt`. Each line names one fact: a function, a parameter or its default, a base
class, a flag, a command, a part of its output, a path, a metric or a fixture. A heading in brackets
names the releases that have the facts below it.
"""

import gc
import importlib
import inspect
import os
import re
import subprocess
import sys
import tempfile
import urllib.request
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
from pyetcd.v3.messages.services import SERVICES

import pyetcd.pytest_plugin
from pyetcd.config.flags import FLAGS
from pyetcd.http.router import Router
from pyetcd.testing import Server
from scripts.harness.releases import PREVIOUS, RELEASES, ROOT, extract
from tests.releases.outputs import outputs

OFFERS = Path(__file__).with_name("offers.txt")
# Between a function and a parameter without a default value.
NEEDS = " needs "
# The public modules, as docs/operate/upgrades.md lists them
MODULES = (
    "raft",
    "raft.objects",
    "raft.testing",
    "raft.interfaces",
    "raft.transport",
    "pyetcd.errors",
    "pyetcd.client",
    "pyetcd.client.v2",
    "pyetcd.client.etcd3",
    "pyetcd.testing",
    "pyetcd.embed",
)


def read_offers() -> dict[str, set[str]]:
    """Return the recorded facts of each release."""
    recorded: dict[str, set[str]] = {}
    for section in OFFERS.read_text().split("\n\n"):
        heading, *facts = section.splitlines()
        for release in heading.strip("[]").split():
            recorded.setdefault(release, set()).update(facts)
    return recorded


def _write_offers(recorded: dict[str, set[str]]) -> None:
    sections = defaultdict(list)
    for fact in sorted(set().union(*recorded.values())):
        releases = [release for release in recorded if fact in recorded[release]]
        sections[" ".join(releases)].append(f"{fact}\n")
    OFFERS.write_text(
        "\n".join(f"[{names}]\n{''.join(sections[names])}" for names in sorted(sections))
    )


def offers() -> set[str]:
    """Return all that this version offers."""
    return {*_names(), *_fixtures(), *_flags(), *_commands(), *_served()}


def _names() -> Iterator[str]:
    for module in MODULES:
        try:
            package = importlib.import_module(module)
        except ModuleNotFoundError:
            continue  # a later release has added it
        homes = (module, "pyetcd.protocol.v2_errors") if module == "pyetcd.errors" else (module,)
        names = getattr(package, "__all__", None) or [
            name
            for name, value in vars(package).items()
            if not name.startswith("_") and getattr(value, "__module__", "") in homes
        ]
        for name in names:
            yield from _members(f"{module}.{name}", getattr(package, name))


def _members(path: str, value: object) -> Iterator[str]:
    """Yield a name, its parameters and, for a class, its attributes."""
    yield path
    if inspect.isclass(value):
        for base in value.__mro__[1:-1]:
            if issubclass(value, BaseException) or base.__module__ == "builtins":
                yield f"{path} is a {base.__name__}"
        for name in dir(value):
            if not name.startswith("_") or name in ("__init__", "__enter__", "__aenter__"):
                attribute = inspect.getattr_static(value, name)
                if not inspect.isclass(attribute):
                    yield from _members(f"{path}.{name}", attribute)
        return
    if isinstance(value, int | float):
        yield f"{path} is {value!r}"
    function = getattr(value, "__func__", value)
    # What a class inherits from Python has other parameters in each version.
    inherited = BaseException.add_note, BaseException.with_traceback
    module = getattr(function, "__module__", None) or ""
    if not callable(function) or function in inherited or module.startswith("asyncio."):
        return
    try:
        parameters = inspect.signature(function).parameters.values()
    except TypeError, ValueError:  # written in C
        return
    # Each version of Python describes more methods of `dict`, which does not make them need more.
    is_builtin = getattr(function, "__objclass__", None) is dict
    for position, parameter in enumerate(parameters):
        if parameter.kind is parameter.VAR_KEYWORD:
            continue
        by_name = parameter.kind is parameter.KEYWORD_ONLY
        yield f"{path}({parameter.name}{'=' if by_name else f' at {position}'})"
        if parameter.default is parameter.empty and parameter.kind is not parameter.VAR_POSITIONAL:
            if not is_builtin:
                yield f"{path}{NEEDS}{parameter.name}"
        elif parameter.default is not parameter.empty:
            yield f"{path}({parameter.name}) defaults to {_show(parameter.default)}"


def _show(value: Any) -> str:
    """Return a value as text that is the same in each process."""
    name = getattr(value, "__qualname__", "")
    return name or re.sub(r" at 0x\w+", "", repr(value))


def _fixtures() -> Iterator[str]:
    for name, value in vars(pyetcd.pytest_plugin).items():
        if "Fixture" in type(value).__name__:
            yield f"fixture {name}"


def _flags() -> Iterator[str]:
    for flag in FLAGS.values():
        yield f"pyetcd -{flag.name}={flag.default}"
        yield f"pyetcd -{flag.name} is a {flag.kind.name.lower()}"
        yield from (f"pyetcd -{flag.name} accepts {choice}" for choice in flag.choices)
        if flag.environment:
            yield f"pyetcd {flag.environment}"


def _commands() -> Iterator[str]:
    main = importlib.import_module("pyetcd.ctl.main")
    yield from _command("pyetcdctl", main.pyetcdctl)
    yield from _command("ETCDCTL_API=2 pyetcdctl", main.pyetcdctl_v2)


def _command(path: str, command: click.Command) -> Iterator[str]:
    yield path
    for parameter in command.params:
        # Versions of click differ in the value for no default.
        has_default = parameter.default and "UNSET" not in repr(parameter.default)
        default = _show(parameter.default) if has_default else "nothing"
        for name in (*parameter.opts, *parameter.secondary_opts):
            if name.startswith("-"):
                yield f"{path} {name}"
                yield f"{path} {name} is a {_kind(parameter)}"
                yield f"{path} {name} defaults to {default}"
                if isinstance(parameter.type, click.Choice):
                    yield from (
                        f"{path} {name} accepts {choice}" for choice in parameter.type.choices
                    )
        variables = parameter.envvar or ()
        for name in [variables] if isinstance(variables, str) else variables:
            yield f"{path} {name}"
    if isinstance(command, click.Group):
        for name, each in command.commands.items():
            yield from _command(f"{path} {name}", each)


def _kind(parameter: click.Parameter) -> str:
    words = [parameter.type.name]
    words += [
        attribute
        for attribute in ("is_flag", "count", "multiple")
        if getattr(parameter, attribute, False)
    ]
    return " ".join(words)


def _served() -> Iterator[str]:
    """Yield the paths, gRPC methods and metrics of a running member."""
    yield from (f"gRPC {path.decode()}" for path in SERVICES)
    with Server() as etcd:
        # All routers of the member, wherever it keeps them.
        for router in [instance for instance in gc.get_objects() if isinstance(instance, Router)]:
            for route in [*router._exact.values(), *(route for _, route in router._prefixes)]:
                for method in route.handlers:
                    yield f"path {(method or b'*').decode()} {route.pattern.decode()}"
        yield from outputs(etcd.url)
        # After these requests, the metrics with labels have values.
        with urllib.request.urlopen(f"{etcd.url}/metrics") as page:
            text = page.read().decode()
        for name, kind in re.findall(r"# TYPE (\S+) (\S+)", text):
            yield f"metric {name} {kind}"
        for name, labels in re.findall(r"^(\w+)\{(.*)\} ", text, re.MULTILINE):
            for label in re.findall(r'(\w+)="', labels):
                yield f"metric {name} has label {label}"


def main() -> None:
    if sys.argv[1:] == ["print"]:
        # An editable installation would add the modules that these sources lack.
        sys.meta_path[:] = [finder for finder in sys.meta_path if "Editable" not in repr(finder)]
        sys.stdout.write("\n".join(sorted(offers())) + "\n")
        return
    sources = extract(RELEASES[PREVIOUS])
    if sources is None:
        sys.exit(f"git does not have release {PREVIOUS}; run git fetch --unshallow")
    with tempfile.TemporaryDirectory() as directory:
        facts = subprocess.run(
            [sys.executable, "-m", "tests.releases.offers", "print"],
            env=os.environ | {"PYTHONPATH": f"{sources}:{ROOT}", "PYTHONSAFEPATH": "1"},
            cwd=directory,
            stdout=subprocess.PIPE,
            check=True,
        )
    _write_offers(read_offers() | {PREVIOUS: set(facts.stdout.decode().splitlines())})


if __name__ == "__main__":
    main()
