"""The validator for the flags of `pyetcd init` and the settings in the administrator's folder.

A member accepts whatever etcd accepts, such as a backup directory named `nas:`, so this adds rules
to the member's own parser. The result never depends on the machine on which it runs.

names.py   misspelled variables
paths.py   paths that are really something else, such as another host's directory
values.py  numbers in the wrong unit, addresses, and the variables for S3
"""

import logging
import posixpath
from collections.abc import Container, Mapping

from pyetcd.base.parsers.redaction import redacted_value
from pyetcd.base.system.logs import one_line
from pyetcd.config import IN_MEMORY, ConfigError
from pyetcd.config.command_line import read
from pyetcd.config.config import config_from
from pyetcd.deployment import InitError
from pyetcd.deployment.layout import HOME
from pyetcd.deployment.settings import BACKUP_DIR
from pyetcd.deployment.validation import names, paths, values


def validate(
    variables: Mapping[str, str], in_use: Container[tuple[str, str]] = (), is_lenient: bool = False
) -> list[str]:
    """Return the warnings about a member's settings. Raises InitError if one is invalid.

    A value with which a member works causes at most a warning, unless it is a malformed location
    or a tiny size without a unit. Even those can stay if `in_use` has the name with that value.
    `is_lenient` is for the commands that change no machine, and so need not protect the members.
    """
    warnings = []

    def report(problem: str, *, may_warn: bool) -> None:
        if not may_warn:
            raise InitError(problem)
        warnings.append(problem)

    def describe(name: str, reason: str) -> str:
        return one_line(f"{name}={redacted_value(name, variables[name])}: {reason}")

    used = {name for name, text in variables.items() if (name, text) in in_use}
    for name, text in variables.items():
        if problem := names.find_mistake(name):
            report(problem, may_warn=is_lenient)
        if reason := values.find_danger(name, text):
            report(describe(name, reason), may_warn=is_lenient)
        if reason := text and (paths.find_mistake(name, text) or values.find_mistake(name, text)):
            report(describe(name, reason), may_warn=is_lenient and name in used)
    try:
        settings = read([], _with_absolute_paths(variables))
        config = config_from(settings, variables)
    except ConfigError as error:
        raise InitError(str(error)) from None
    for name, reason in values.find_port_conflicts(settings):
        report(describe(name, reason), may_warn=is_lenient and name in used)
    for name, reason in paths.find_bare_bucket(variables):
        report(describe(name, reason), may_warn=name in used)
    unitless = values.find_missing_units(variables, settings) - used
    for name, reason in (*paths.find_doubts(variables), *values.find_doubts(variables, settings)):
        report(describe(name, reason), may_warn=name not in unitless)
    return warnings + [note.text for note in config.notes if note.level >= logging.WARNING]


def _with_absolute_paths(variables: Mapping[str, str]) -> dict[str, str]:
    """Resolve the paths that the parser compares, as the member will."""
    result = dict(variables)
    result["ETCD_DATA_DIR"] = result.get("ETCD_DATA_DIR") or f"{result.get('ETCD_NAME')}.etcd"
    for name in ("ETCD_DATA_DIR", BACKUP_DIR):
        if (path := result.get(name)) and path != IN_MEMORY and "://" not in path:
            result[name] = posixpath.join(HOME, path)
    return result
