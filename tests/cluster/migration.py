"""Fills and reads real etcd and pyetcd, for the tests that move data between them."""

import os
import shutil
import subprocess
from base64 import b64encode
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from scripts.harness.processes import Member
from scripts.harness.real_etcd import ETCD, ETCDCTL, ETCDUTL

NEWEST = Path(__file__).parents[2] / "build" / "etcd" / "bin"


class Etcd(NamedTuple):
    """The programs of one version of etcd."""

    server: str
    client: str
    # The program that restores snapshots
    restorer: str


def versions(*wanted: str) -> list[Any]:
    """Return test parameters for Debian's etcd 3.4, 3.5 from PyPI, or 3.7 from `make etcd`."""
    debian = [shutil.which(name) or "" for name in ("etcd", "etcdctl", "etcdctl")]
    found = {"3.4": Etcd(*debian), "3.5": Etcd(str(ETCD), str(ETCDCTL), str(ETCDUTL))}
    found["3.7"] = Etcd(*(str(NEWEST / name) for name in ("etcd", "etcdctl", "etcdutl")))
    return [
        pytest.param(
            etcd,
            id=version,
            marks=[
                pytest.mark.skipif(
                    not Path(etcd.server).is_file(), reason=f"etcd {version} is not installed"
                ),
                *([pytest.mark.extended] if version == "3.7" else []),
            ],
        )
        for version, etcd in found.items()
        if version in wanted
    ]


def run(*command: object) -> str:
    environment = os.environ | {"ETCDCTL_API": "3"}
    done = subprocess.run(
        [*map(str, command)], env=environment, capture_output=True, text=True, timeout=60
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def call(member: Member, path: str, **fields: object) -> dict[str, Any]:
    """Call a method of the v3 API. Bytes become base64."""
    body = {
        name: b64encode(value).decode() if isinstance(value, bytes) else value
        for name, value in fields.items()
    }
    answer = member.request("POST", f"/v3/{path}", body=body)
    assert answer.status == 200, answer.body
    return answer.json()


def contents(member: Member, revision: int = 0) -> list[dict[str, str]]:
    """Return all keys with their revisions, versions, values and leases."""
    return call(member, "kv/range", key=b"\0", range_end=b"\0", revision=revision)["kvs"]


def leases(member: Member) -> dict[str, tuple[str, set[str]]]:
    """Return the TTL and the keys of each lease."""
    found = {}
    for lease in call(member, "lease/leases")["leases"]:
        answer = call(member, "lease/timetolive", ID=lease["ID"], keys=True)
        found[lease["ID"]] = answer["grantedTTL"], set(answer.get("keys", ()))
    return found


def revision_of(member: Member) -> int:
    return int(call(member, "kv/range", key=b"a")["header"]["revision"])


def fill(member: Member) -> int:
    """Write keys of all kinds, and return the revision of a compaction in between."""
    for lease, ttl in (("77", 600), ("78", 900)):
        call(member, "lease/grant", ID=lease, TTL=ttl)
    for number in range(50):
        key, value = b"key/%d" % (number * 7 % 30), b"%d" % number * (number % 9)
        call(member, "kv/put", key=key, value=value, lease="77" if number % 30 < 3 else "0")
    call(member, "kv/deleterange", key=b"key/1", range_end=b"key/2")
    call(member, "kv/put", key=b"large", value=bytes(range(256)) * 40)
    compacted = revision_of(member) - 20
    call(member, "kv/compaction", revision=compacted)
    puts = [
        {"requestPut": {"key": b64encode(b"txn/%d" % position).decode()}} for position in range(20)
    ]
    call(member, "kv/txn", success=puts)
    call(member, "kv/deleterange", key=b"txn/0")
    call(member, "kv/put", key=b"last", value=b"1")
    return compacted


class Control:
    """Runs etcdctl as a user."""

    def __init__(self, etcd: Etcd, member: Member) -> None:
        self.command = [etcd.client, "--endpoints", member.client_url]

    def run(self, *words: object, user: str = "") -> str:
        return run(*self.command, *(["--user", user] if user else []), *words)

    def refusal(self, *words: object, user: str) -> str:
        """Run a command that must fail, and return its error."""
        with pytest.raises(AssertionError) as failure:
            self.run(*words, user=user)
        return str(failure.value)


def add_users(control: Control) -> None:
    control.run("user", "add", "root:secret")
    control.run("user", "add", "anna:password")
    control.run("role", "add", "writer")
    control.run("role", "grant-permission", "writer", "readwrite", "a", "b")
    control.run("user", "grant-role", "anna", "writer")
    control.run("auth", "enable")
    control.run("put", "a1", "1", user="anna:password")


def check_users(control: Control) -> None:
    assert control.run("get", "a1", user="anna:password") == "a1\n1\n"
    control.run("put", "a2", "2", user="anna:password")
    assert "permission denied" in control.refusal("put", "b", "1", user="anna:password")
    assert "authentication failed" in control.refusal("put", "a1", "1", user="anna:wrong")
    assert "writer" in control.run("user", "get", "anna", user="root:secret")
