"""Finds values that a member would take for a path, although they stand for something else."""

import posixpath
import re
from collections.abc import Iterator, Mapping
from difflib import get_close_matches
from typing import Final

from pyetcd.base.parsers.backup_location import S3Url, parse_backup_location
from pyetcd.base.system.log_outputs import JOURNAL, STREAMS
from pyetcd.config import IN_MEMORY
from pyetcd.config.flags import FLAGS, ROOT_PASSWORD_FILE_VARIABLE
from pyetcd.config.logging import output_named
from pyetcd.deployment.layout import HOME
from pyetcd.deployment.settings import BACKUP_DIR

_FILES: Final = frozenset(
    (
        *(flag.environment for flag in FLAGS.values() if flag.name.endswith("-file")),
        *(ROOT_PASSWORD_FILE_VARIABLE, "AWS_CA_BUNDLE", "AWS_WEB_IDENTITY_TOKEN_FILE"),
    )
)
_OUTPUTS: Final = (*STREAMS, JOURNAL, "default", "journal", "syslog", "console")
_SWITCH: Final = re.compile("(?i)true|false|yes|no|on|off|none|null|disabled?|[01]")
_TOP_LEVEL: Final = "(?:dev|etc|home|media|mnt|opt|srv|usr|var)/"
_ABSOLUTE: Final = "expected an absolute path on the member's machine"
# Patterns for what cannot be a path, and the reasons. The first match counts.
_NOT_PATHS: Final = {
    r"^~": f"no shell expands the ~; {_ABSOLUTE}",
    r'^\s|\s$|[\x00-\x1f\x7f"`\\<>*?|]|\$[\w{(]': (
        f"no shell expands or removes special characters here; {_ABSOLUTE}"
    ),
    r",\s*/": "expected one path, not a list",
    rf"^[^/]*[:@]|://|^//(?!/|{_TOP_LEVEL})": (
        f"this would be a local directory or file with that name; {_ABSOLUTE}, where any network"
        " file system must be mounted"
    ),
    rf"^[^\w./]|^[\w-]+=|^{_TOP_LEVEL}": f"this would be below {HOME}; {_ABSOLUTE}",
}
_STORES: Final = ("ETCD_DATA_DIR", "ETCD_WAL_DIR", BACKUP_DIR)
_LOGS: Final = ("ETCD_AUDIT_LOG_OUTPUT", "ETCD_LOG_OUTPUTS", "ETCD_LOG_OUTPUT")
# The service has a private /tmp and /var/tmp, which systemd deletes when it stops.
_PRIVATE: Final = re.compile("/+(var/)?tmp(/|$)")
_IN_RAM: Final = re.compile("/+((var/)?run(?!/media/)|dev/shm)(/|$)")
_S3: Final = "s3://bucket/prefix"


def find_mistake(name: str, text: str) -> str:
    """Return why a variable's value cannot be the path that it should be, or ""."""
    match name:
        case "ETCD_DATA_DIR" if text == IN_MEMORY:
            return ""  # See `find_doubts`.
        case "ETCD_DATA_DIR" if text.lower().strip(":") == IN_MEMORY.strip(":"):
            return _ABSOLUTE
        case "ETCD_DATA_DIR" | "ETCD_WAL_DIR":
            return _directory_mistake(text)
        case "ETCD_BACKUP_DIR":
            return _location_mistake(text)
        case "ETCD_AUDIT_LOG_OUTPUT":
            return _output_mistake(text, is_directory=True)
        case "ETCD_LOG_OUTPUTS" | "ETCD_LOG_OUTPUT":
            return max(_output_mistake(word, is_directory=False) for word in text.split(","))
        case "ETCD_AUTH_TOKEN":
            keys = re.findall(r"-key\s*=([^,]*)", text)
            return max((_file_mistake(path.strip("'\" ")) for path in keys), default="")
        case _:
            return _file_mistake(text) if name in _FILES else ""


def find_doubts(variables: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the name of each path that works but is probably a mistake, and the reason."""
    for name in (*_STORES, *_LOGS):
        for path in map(_absolute, variables.get(name, "").split(",")):
            if _PRIVATE.match(path) or (name in _STORES and _IN_RAM.match(path)):
                yield name, "a restart deletes this directory; use a path on a permanent disk"
    if variables.get("ETCD_DATA_DIR") == IN_MEMORY:
        yield "ETCD_DATA_DIR", f"every restart would delete the member's data; {_ABSOLUTE}"
    stores = {name: _absolute(variables[name]) for name in _STORES if variables.get(name)}
    same = [name for name, path in stores.items() if path == stores.get(BACKUP_DIR)]
    if len(same) > 1:
        for name in same:
            yield name, f"{' and '.join(same)} are the same directory; give each its own"


def find_bare_bucket(variables: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Like `find_doubts`, for a backup location that looks like a bucket without its scheme."""
    text = variables.get(BACKUP_DIR, "")
    if text and not text.startswith(("/", "./", "../")) and "://" not in text:
        yield (
            BACKUP_DIR,
            f"the backups would be on the data disk; expected {_S3}, or an absolute path such as"
            f" {posixpath.join(HOME, text)} if that is intended",
        )


def _absolute(text: str) -> str:
    return posixpath.normpath(posixpath.join(HOME, text.strip()))


def _path_mistake(text: str) -> str:
    if _SWITCH.fullmatch(text):
        return "expected a path; to do without one, leave the value empty"
    return next((reason for pattern, reason in _NOT_PATHS.items() if re.search(pattern, text)), "")


def _file_mistake(text: str) -> str:
    if re.search(r"(^|/)\.{0,2}$", text) and text:
        return "expected a file, not a directory"
    return _path_mistake(text)


def _directory_mistake(text: str) -> str:
    if re.match(r"/+($|(dev(?!/shm)|proc|sys)(/|$))", posixpath.normpath(text)):
        return "expected a directory of its own on a mounted file system"
    return _path_mistake(text)


def _location_mistake(text: str) -> str:
    try:
        location = parse_backup_location(text)
    except ValueError as error:
        return str(error)
    if not isinstance(location, S3Url):
        if re.match("(?i)/*(s3a?|arn):", text):
            return f"expected {_S3}"
        return _directory_mistake(text)
    if location.bucket.endswith(".amazonaws.com"):
        return f"expected {_S3} with the name of the bucket, not of its host"
    if re.search(r'\s$|[\x00-\x1f\x7f"`\\<>]|\$[\w{(]|://', location.prefix):
        return f"no shell expands or removes special characters here; expected {_S3}"
    return ""


def _output_mistake(text: str, *, is_directory: bool) -> str:
    output = output_named(text)
    if output in ("", *STREAMS, JOURNAL):
        return ""
    words = re.split(r"[\s;,]+", output.lower())
    is_path = output.startswith(("/", ".")) or posixpath.splitext(output)[1]
    if not is_path and any(get_close_matches(word, _OUTPUTS, cutoff=0.8) for word in words):
        return f"{output} would be a path below {HOME}; expected stderr, stdout or {JOURNAL}"
    return _directory_mistake(output) if is_directory else _file_mistake(output)
