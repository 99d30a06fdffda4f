"""Reads and writes the members' environment files, and finds the edits that people make in them."""

import re
from collections.abc import Container, Iterator
from pathlib import Path
from typing import Final, TypeAlias

from pyetcd.base.parsers.redaction import redacted_value
from pyetcd.base.system.logs import one_line
from pyetcd.deployment import InitError
from pyetcd.deployment.layout import CRL, PEER_CRL
from pyetcd.deployment.machines import (
    PEER_PORT,
    Machine,
    check_cluster,
    parse_host,
    parse_machines,
)

# The values are as written, including any quotes, because systemd interprets them.
Variables: TypeAlias = dict[str, str]

MEMBER_LIST: Final = "ETCD_INITIAL_CLUSTER"
TOKEN: Final = "ETCD_INITIAL_CLUSTER_TOKEN"
ROOT_PASSWORD_FILE: Final = "ETCD_INITIAL_ROOT_PASSWORD_FILE"
BACKUP_DIR: Final = "ETCD_BACKUP_DIR"
ADDRESS_MATCH: Final = "ETCD_PEER_REQUIRE_ADDRESS_MATCH"
DEFAULT_BACKUP_DIR: Final = "/var/backups/pyetcd"
# The settings with which members read the revocation lists
CRL_VARIABLES: Final = {
    "ETCD_CLIENT_CRL_FILE": f"/etc/pyetcd/{CRL}",
    "ETCD_PEER_CRL_FILE": f"/etc/pyetcd/{PEER_CRL}",
}

# A comment, or a line together with those that a backslash joins to it
_STATEMENT: Final = re.compile(r"(?:[^\S\n]*[#;].*|(?:[^\\\n]|\\[\s\S])*)(?:\n|\Z)")
# As in systemd, quotes count only at the start of a value, and after other quoted parts.
_ASSIGNMENT: Final = re.compile(
    r"""(?:export\s+)? (?P<name>[A-Za-z_][A-Za-z0-9_]*) \s*=\s*
    (?P<value>
        (?: (?:'[^']*' | "(?:[^"\\]|\\.)*") \s* )*
        (?P<bare> (?!["'\s]) (?:[^\\]|\\.)* )
    )""",
    re.VERBOSE,
)
_PEER_URL: Final = re.compile(r"(?<==)https://([^,]*):([0-9]{1,5})\b")
# What systemd and the shell both read literally, without quotes
_PLAIN: Final = re.compile(r"[\w./:@+=-]+", re.ASCII)
# A part of a value in single quotes, in double quotes, or without quotes
_PART: Final = re.compile(r"""'([^']*)'\s*|"((?:[^"\\]|\\.)*)"\s*|(.+)""")
# Settings that hold a secret, apart from passwords and URLs with one
_SECRET: Final = re.compile(r"(?i)(?!ETCD_).*(key|token|pass|credential)")


def own_variables(machine: Machine) -> Variables:
    """Return the settings that follow from a member's name and address."""
    return {
        "ETCD_NAME": machine.name,
        "ETCD_DATA_DIR": f"/var/lib/pyetcd/{machine.name}.etcd",
        "ETCD_LISTEN_PEER_URLS": machine.listen_url(machine.peer_port),
        "ETCD_INITIAL_ADVERTISE_PEER_URLS": machine.peer_url,
        "ETCD_LISTEN_CLIENT_URLS": machine.listen_url(machine.client_port),
        "ETCD_ADVERTISE_CLIENT_URLS": machine.client_url,
    }


def shared_variables(machines: list[Machine], token: str, backup_dir: str) -> Variables:
    """Return the settings that all members of a new cluster have in common."""
    variables = _original_variables(machines, token, backup_dir) | CRL_VARIABLES
    variables["ETCD_AUDIT_LOG"] = "true"
    variables["ETCD_AUTO_COMPACTION_BYTES"] = "64MiB"
    # A member with a DNS name may be behind NAT, so its source address is unknown.
    if not any(isinstance(machine.host, str) for machine in machines):
        variables[ADDRESS_MATCH] = "true"
    return variables


def _original_variables(machines: list[Machine], token: str, backup_dir: str) -> Variables:
    """Return the shared settings of old folders, which kept no copy of them."""
    return {
        MEMBER_LIST: member_list(machines),
        TOKEN: token,
        "ETCD_INITIAL_CLUSTER_STATE": "auto",
        "ETCD_PEER_CERT_FILE": "/etc/pyetcd/peer.pem",
        "ETCD_PEER_KEY_FILE": "/etc/pyetcd/peer-key.pem",
        "ETCD_PEER_TRUSTED_CA_FILE": "/etc/pyetcd/peer-ca.pem",
        "ETCD_PEER_CLIENT_CERT_AUTH": "true",
        "ETCD_CERT_FILE": "/etc/pyetcd/server.pem",
        "ETCD_KEY_FILE": "/etc/pyetcd/server-key.pem",
        "ETCD_TRUSTED_CA_FILE": "/etc/pyetcd/ca.pem",
        "ETCD_CLIENT_CERT_AUTH": "true",
        ROOT_PASSWORD_FILE: "/etc/pyetcd/root-password",
        "ETCD_ENABLE_V2": "false",
        BACKUP_DIR: quoted(backup_dir),
        "ETCD_IF_BACKUPS_EXIST": "wait",
    }


def decode(content: bytes, source: str | Path) -> str:
    """Return a file's text with Unix line endings. `source` names the file in an InitError."""
    try:
        text = content.decode("utf-8-sig")
    except UnicodeError:
        raise InitError(f"{source} is not valid UTF-8; save it in that encoding") from None
    return re.sub(r"\r\n?", "\n", text).removesuffix("\n") + "\n" if text else ""


def parse(content: bytes, source: str | Path) -> Variables:
    """Parse an environment file. Raises InitError for a line that systemd would misread."""
    return dict(assignments(content, source))


def assignments(content: bytes, source: str | Path) -> Iterator[tuple[str, str]]:
    """Like `parse`, but yield each name and value, even if a later line replaces it."""
    number = 1
    for written, line in _statements(decode(content, source)):
        if line and not _is_comment(line):
            # The line is not quoted, because it may hold a secret.
            place = f"{source}, line {number}"
            if (match := _ASSIGNMENT.fullmatch(line)) is None or "\0" in line:
                raise InitError(
                    f"{place}: expected NAME=VALUE, with any quotes closed on that line"
                )
            if re.search(r"\s#", line[match.start("bare") - 1 :]):
                raise InitError(
                    f"{place}: a comment would become part of {match['name']}; move it to its own"
                    " line, or quote the value"
                )
            yield match["name"], match["value"]
        number += written.count("\n")


def comments(text: str) -> list[str]:
    return [line for _, line in _statements(text) if _is_comment(line)]


def render(variables: Variables) -> bytes:
    return "".join(f"{name}={text}\n" for name, text in variables.items()).encode()


def value(variables: Variables, name: str) -> str:
    """Return a variable as systemd passes it to the member, or "" if it is not set."""
    return "".join(
        single + re.sub(r'\\(["\\`$])', r"\1", double) + re.sub(r"\\(.)", r"\1", bare)
        for single, double, bare in _PART.findall(variables.get(name, ""))
    )


def values(variables: Variables) -> dict[str, str]:
    """Return the environment that the member gets."""
    return {name: value(variables, name) for name in variables}


def quoted(text: str) -> str:
    """Return a value as it must be written in an environment file."""
    return text if _PLAIN.fullmatch(text) else '"' + re.sub(r'["\\`$]', r"\\\g<0>", text) + '"'


def client_url(variables: Variables) -> str:
    """Return the first URL with TLS, if there is one, since the administrator has a certificate."""
    urls = value(variables, "ETCD_ADVERTISE_CLIENT_URLS").split(",")
    return max(urls, key=lambda url: url.startswith("https:"))


def differences(old: Variables, new: Variables) -> list[str]:
    """Return the names of the variables that were added, removed or changed."""
    return [name for name in old | new if old.get(name, "") != new.get(name, "")]


def is_secret(variables: Variables, name: str) -> bool:
    text = value(variables, name)
    is_hidden = _SECRET.match(name) or redacted_value(name, text) != text
    return bool(text and is_hidden) and not name.endswith("_FILE")


def describe_change(name: str, old: Variables, new: Variables, secrets: Container[str]) -> str:
    """Return a variable's name with both values. `secrets` names further ones to hide."""

    def describe(variables: Variables) -> str:
        if not (text := value(variables, name)):
            return "(not set)"
        if name in secrets or is_secret(variables, name):
            return "(secret)"
        # Once a variable has been deleted, nothing tells whether it was among the secrets.
        return one_line(text) if name.startswith("ETCD_") or value(new, name) else "(set)"

    return f"{name}: {describe(old)} -> {describe(new)}"


def edits(
    found: Variables, generated: Variables | None, wanted: Variables, source: str | Path
) -> Variables:
    """Return what someone has changed in a file, and `wanted` lacks. A deletion has the value "".

    `generated` is the file before the edits, or None if an old machine kept no copy.
    """
    if generated is None:
        generated = _original_variables([], wanted.get(TOKEN, ""), DEFAULT_BACKUP_DIR)
        for machine in parse_member_list(found, source):
            if machine.name == value(wanted, "ETCD_NAME"):
                generated |= own_variables(machine)
    missing = differences(wanted, found)
    return {
        name: found.get(name, "")
        for name in differences(generated, found)
        if name in missing and name != MEMBER_LIST
    }


def member_list(machines: list[Machine]) -> str:
    return ",".join(f"{machine.name}={machine.peer_url}" for machine in machines)


def parse_member_list(variables: Variables, source: str | Path) -> list[Machine]:
    """Return the machines that an environment file lists. Raises InitError."""
    if MEMBER_LIST not in variables:
        raise InitError(f"{source} has no line that starts with {MEMBER_LIST}=; restore it")
    try:
        machines = parse_machines([_PEER_URL.sub(_address_of, value(variables, MEMBER_LIST))])
        check_cluster(machines)
    except InitError as error:
        raise InitError(f"{source}: {error}") from None
    return machines


def _address_of(peer_url: re.Match[str]) -> str:
    host, port = peer_url[1], int(peer_url[2])
    if port == PEER_PORT:
        return host
    # An invalid URL stays as it is, so that the error quotes it.
    return (
        f"{host}:{port - 1}" if host and Machine("", parse_host(host)).is_loopback else peer_url[0]
    )


def with_member_list(text: str, machines: list[Machine]) -> bytes:
    """Replace the member list in an environment file, and keep everything else as it is."""
    new = f"{MEMBER_LIST}={member_list(machines)}\n"
    return "".join(
        new if _name(line) == MEMBER_LIST else written for written, line in _statements(text)
    ).encode()


def with_variables(text: str, variables: Variables) -> bytes:
    """Append variables to an environment file, and turn their earlier lines into comments."""
    kept = "".join(
        f"# {line}\n" if _name(line) in variables else written
        for written, line in _statements(text)
    )
    return kept.encode() + render(variables)


def with_only(text: str, variables: Variables) -> bytes:
    """Make an environment file set exactly these variables, and keep its comments in place."""
    remaining, lines = dict(variables), []
    for written, line in _statements(text):
        if (name := _name(line)) in remaining:
            lines.append(f"{name}={remaining.pop(name)}\n")
        elif not line or _is_comment(line):
            lines.append(written)
    return "".join(lines).encode() + render(remaining)


def _statements(text: str) -> Iterator[tuple[str, str]]:
    """Yield each statement as it is written, and as one line without surrounding whitespace."""
    for written in _STATEMENT.findall(text):
        yield written, written.removesuffix("\n").replace("\\\n", "").strip()


def _is_comment(line: str) -> bool:
    return line.startswith(("#", ";"))


def _name(line: str) -> str:
    match = _ASSIGNMENT.fullmatch(line)
    return match["name"] if match else ""
