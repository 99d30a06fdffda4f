"""Records the data of members of a release, which later releases must open whole.

`python -m tests.releases.members` runs the latest release in `RELEASES` as one member, as a cluster
of three, as a cluster that it has restored, and as a member just before its first snapshot. It
kills each, and writes `members/NAME.tar.xz` with

    infraN.etcd      the data directories
    saved            a backup, which the release has saved before the last writes
    backups          the restored cluster's backup location, with the branches before and after
    expected.json    all keys, leases, users and roles, as the release has shown them
"""

import asyncio
import base64
import json
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any, Final

from pyetcd.client import AsyncClient
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.state import V3State
from scripts.harness.processes import Cluster, Member
from scripts.harness.releases import PREVIOUS, RELEASES, extract, interpreter

ARCHIVES: Final = Path(__file__).with_name("members")
# How the name of a restored cluster's archive ends
RESTORED: Final = "-restored-cluster"
# How the name of an archive with the longest log ends, and how many entries the release allows
LONG_LOG: Final = "-long-log"
LONGEST_LOG_ENTRIES: Final = 100_000
# Each member has an address of its own, because its log names it.
ADDRESS: Final = "127.77.{size}.{number}"
# So that the members have a snapshot, and a log after it.
FLAGS: Final = ("-snapshot-count", "40")
LONG: Final = 10**8
# More keys than any archive has
LIMIT: Final = 1_000_000
_EVERYTHING: Final = {"key": "AA==", "range_end": "AA=="}


def place(cluster: Cluster) -> None:
    """Give the members of a cluster their recorded addresses."""
    urls = {}
    for number, member in enumerate(cluster.members):
        host = ADDRESS.format(size=len(cluster.members), number=number + 1)
        for old, port in ((member.client_url, 23790), (member.peer_url, 23800)):
            urls[old] = f"http://{host}:{port}"
        member.client_url, member.peer_url = urls[member.client_url], urls[member.peer_url]
    for member in cluster.members:
        for old, new in urls.items():
            member.flags = [flag.replace(old, new) for flag in member.flags]


def contents(member: Member) -> dict[str, Any]:
    """Return all data that a member shows, without the time that is left."""
    _, node = member.contents()
    found: dict[str, Any] = {"keys": node}
    for what in ("users", "roles"):
        found[what] = member.request("GET", f"/v2/auth/{what}").json()
    if (answer := _call(member, "kv/range", _EVERYTHING)) is not None:
        found["v3"] = answer.get("kvs")
        leases = _call(member, "lease/leases", {}) or {}
        found["v3 leases"] = sorted(leases.get("leases", []), key=lambda lease: lease["ID"])
        for what in ("user", "role"):
            found[f"v3 {what}s"] = (_call(member, f"auth/{what}/list", {}) or {}).get(f"{what}s")
        found["v3 role"] = (_call(member, "auth/role/get", {"role": "reader"}) or {}).get("perm")
    return json.loads(json.dumps(found))


def _call(member: Member, method: str, fields: dict[str, Any]) -> dict[str, Any] | None:
    """Return the answer of the v3 API; None if the release has none."""
    answer = member.request("POST", f"/v3/{method}", body=fields)
    return answer.json() if answer.status == 200 else None


def check_ends(v2: V2State, v3: V3State) -> None:
    """Check that keys and leases with a TTL are removed when it has passed, and not earlier."""
    ends = {
        node.path: node.expiration.time for node in v2.store.nodes() if node.expiration is not None
    }
    assert ends, "the release has recorded no key with a TTL"
    v2.expire(min(ends.values()) - 1, LIMIT)
    assert ends.keys() <= {node.path for node in v2.store.nodes()}
    v2.expire(max(ends.values()), LIMIT)
    assert not ends.keys() & {node.path for node in v2.store.nodes()}
    leases = list(v3.store.leases)
    if not leases:
        return
    key_count, lost = v3.store.key_count, sum(len(lease.keys) for lease in leases)
    assert lost > 0, "the release has recorded no key with a lease"
    v3.expire(min(lease.expiration for lease in leases) - 1, LIMIT)
    assert len(v3.store.leases) == len(leases)
    v3.expire(max(lease.expiration for lease in leases), LIMIT)
    assert len(v3.store.leases) == 0
    assert v3.store.key_count == key_count - lost


def _write(member: Member, part: str) -> None:
    """Write keys of all kinds, with other names in each part."""
    member.request("PUT", f"/v2/keys/{part}/empty", form={"dir": "true"})
    for number in range(25):
        assert member.put(f"{part}/dir{number % 3}/key{number}", f"value {number} ü").status == 201
    member.put(f"{part}/ttl", "x", ttl=LONG)
    member.request("PUT", f"/v2/keys/{part}/expires", form={"dir": "true", "ttl": LONG})
    member.put(f"{part}/expires/below", "")
    for job in ("first", "second"):
        member.request("POST", f"/v2/keys/{part}/queue", form={"value": job})
    member.put(f"{part}/dir0/key0", "swapped", prevValue="value 0 ü")
    member.request("DELETE", f"/v2/keys/{part}/dir1/key1")
    role = {"role": f"{part}s", "permissions": {"kv": {"read": [f"/{part}/*"], "write": []}}}
    member.request("PUT", f"/v2/auth/roles/{part}s", body=role)
    for user in ("root", part):
        body = {
            "user": user,
            "password": f"{user}pw",
            "roles": [f"{part}s"] if user == part else None,
        }
        member.request("PUT", f"/v2/auth/users/{user}", body=body)
    _write_v3(member, part)


def _write_v3(member: Member, part: str) -> None:
    if _call(member, "kv/range", _EVERYTHING) is None:
        return
    lease = {"ID": str(len(part)), "TTL": str(LONG)}
    _call(member, "lease/grant", lease)
    for number in range(25):
        put = {"key": _text(f"{part}/{number}"), "value": _text(f"{number}" * 20)}
        _call(member, "kv/put", put | ({"lease": lease["ID"]} if number == 3 else {}))
    _call(member, "kv/deleterange", {"key": _text(f"{part}/4")})
    _call(member, "kv/compaction", {"revision": "9"})
    for user in ("root", part):
        _call(member, "auth/user/add", {"name": user, "password": f"{user}pw"})
    _call(member, "auth/role/add", {"name": "reader"})
    _call(member, "auth/role/grant", {"name": "reader", "perm": {"key": _text(part)}})
    _call(member, "auth/user/grant", {"user": part, "role": "reader"})


def _text(value: str) -> str:
    return base64.b64encode(value.encode()).decode()


def record(python: list[str], name: str, size: int) -> None:
    """Run a cluster with the release that `python` imports, kill it, and archive its data."""
    with tempfile.TemporaryDirectory() as temporary:
        directory, is_restored = Path(temporary), name.endswith(RESTORED)
        ctl = [*python, "-m", "pyetcd.ctl"]
        flags = () if name.endswith(LONG_LOG) else FLAGS
        cluster = Cluster(directory, size=size, flags=flags, command=[*python, "-m", "pyetcd"])
        place(cluster)
        if is_restored:
            (directory / "backups").mkdir()
            for member in cluster.members:
                member.flags.append(f"--backup-dir={directory / 'backups'}")
        with cluster:
            writer = cluster.members[-1]
            _write(writer, "early")
            if is_restored:
                _restore(cluster, ctl)
            if name.endswith(LONG_LOG):
                asyncio.run(_lengthen_log(writer))
            save = ["--endpoint", writer.client_url, "snapshot", "save", "saved"]
            subprocess.run([*ctl, *save], cwd=directory, check=True)
            cluster.wait_agreed()
            before = contents(writer)
            _write(writer, "later")
            cluster.wait_agreed()
            expected = {"saved": before, "last": contents(writer)}
            # No member has marked this entry as committed.
            assert writer.put("last", "write", ttl=LONG).status == 201
            cluster.wait_agreed()
            expected["last"]["keys"] = json.loads(json.dumps(writer.contents()[1]))
            if is_restored:
                cluster.leader().wait_backed_up()
            for member in cluster.members:
                member.kill()
        (directory / "expected.json").write_text(json.dumps(expected))
        with tarfile.open(ARCHIVES / f"{name}.tar.xz", "x:xz") as packed:
            for pattern in ("*.etcd", "saved", "backups", "expected.json"):
                for path in sorted(directory.glob(pattern)):
                    packed.add(path, path.name)


async def _lengthen_log(member: Member) -> None:
    """Add small entries that change nothing, but leave room for the remaining writes."""
    async with AsyncClient(member.client_url) as client:
        while member.raft_index() < LONGEST_LOG_ENTRIES - 1000:
            await asyncio.gather(*(client.delete("missing") for _ in range(500)))


def _restore(cluster: Cluster, ctl: list[str]) -> None:
    """Replace all members' data with their backups, and start them again."""
    cluster.leader().wait_backed_up()
    urls = ",".join(f"{member.name}={member.peer_url}" for member in cluster.members)
    for member in cluster.members:
        member.kill()
    for member in cluster.members:
        shutil.rmtree(member.data_dir)
        flags = ["--name", member.name, "--data-dir", str(member.data_dir)]
        command = [*ctl, "snapshot", "restore", "backups", "--initial-cluster", urls, *flags]
        subprocess.run(command, cwd=cluster.directory, check=True)
    # This member's log keeps the entry that has raised the revision.
    cluster.members[0].flags.append("--snapshot-count=100000")
    cluster.start()


def main() -> None:
    """Write the archives of the latest release."""
    sources = extract(RELEASES[PREVIOUS])
    if sources is None:
        sys.exit(f"git does not have release {PREVIOUS}; run git fetch --unshallow")
    for suffix, size in (("", 1), ("-cluster", 3), (RESTORED, 3), (LONG_LOG, 1)):
        record(interpreter(sources), PREVIOUS + suffix, size)


if __name__ == "__main__":
    main()
