"""Each command sends exactly the requests that its arguments call for, or none if they conflict."""

import shlex
from itertools import product
from types import SimpleNamespace

import pytest

from pyetcd.client.errors import Refused
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.ctl.main import run
from pyetcd.protocol.messages import auth_service as auth
from pyetcd.protocol.messages import cluster, lease, maintenance, rpc
from pyetcd.protocol.messages.auth import UserAddOptions
from pyetcd.protocol.messages.history import (
    MAX_UNDONE_REVISIONS,
    RevertRequest,
)
from pyetcd.protocol.messages.maintenance import AlarmAction, AlarmType, DowngradeAction

URLS = ["https://a:1", "https://b:1"]
PEERS = f"--peer-urls={','.join(URLS)}"
ALARMS = [(1, AlarmType.NOSPACE), (2, AlarmType.CORRUPT)]
RESPONSES = {
    lease.LeaseGrantResponse: {"ID": 7},
    maintenance.AlarmResponse: {"alarms": [maintenance.AlarmMember(*alarm) for alarm in ALARMS]},
}
# What each line does as a command, and as a part of a transaction
OPERATIONS = {
    "get k": rpc.RangeRequest(b"k"),
    "get k --consistency=s": rpc.RangeRequest(b"k", serializable=True),
    "get k --consistency=l --rev=5": rpc.RangeRequest(b"k", revision=5),
    "put k v": rpc.PutRequest(b"k", b"v"),
    'put k ""': rpc.PutRequest(b"k"),
    "put k v --lease=10": rpc.PutRequest(b"k", b"v", lease=16),
    "put k v --ignore-lease": rpc.PutRequest(b"k", b"v", ignore_lease=True),
    "put k v --prev-kv": rpc.PutRequest(b"k", b"v", prev_kv=True),
    "put k --ignore-value --lease=10": rpc.PutRequest(b"k", lease=16, ignore_value=True),
    "del k": rpc.DeleteRangeRequest(b"k"),
    "del k --prev-kv": rpc.DeleteRangeRequest(b"k", prev_kv=True),
}
INVALID_OPERATIONS = [
    *("get k --consistency=linearizable", "put", "put --ignore-value", "put k", "put k v w"),
    *("put k v --ignore-value", "put k v --lease=x", "put k v --lease=", "del", "drop k"),
    *(f"put k v --ttl={ttl}" for ttl in ("", "0", "x", "1.5s", "5 --lease=1", "5 --ignore-lease")),
]
REQUESTS = {
    **{line: [request] for line, request in OPERATIONS.items()},
    "put k": [rpc.PutRequest(b"k", b"input")],
    "put k v --ttl=1": [lease.LeaseGrantRequest(1), rpc.PutRequest(b"k", b"v", lease=7)],
    "put k v --ttl=2m": [lease.LeaseGrantRequest(120), rpc.PutRequest(b"k", b"v", lease=7)],
    "compaction 10": [rpc.CompactionRequest(10)],
    "compaction 10 --physical": [rpc.CompactionRequest(10, physical=True)],
    "lease grant 10": [lease.LeaseGrantRequest(10)],
    "lease grant 2m": [lease.LeaseGrantRequest(120)],
    "lease revoke 10": [lease.LeaseRevokeRequest(16)],
    "member list": [cluster.MemberListRequest(linearizable=True)],
    "member list --consistency=s": [cluster.MemberListRequest()],
    f"member add m {PEERS}": [cluster.MemberAddRequest(URLS)],
    f"member add m {PEERS} --learner": [cluster.MemberAddRequest(URLS, isLearner=True)],
    f"member update 10 {PEERS}": [cluster.MemberUpdateRequest(16, URLS)],
    "member promote 10": [cluster.MemberPromoteRequest(16)],
    "member remove 10": [cluster.MemberRemoveRequest(16)],
    "move-leader 10": [maintenance.StatusRequest(), maintenance.MoveLeaderRequest(16)],
    "alarm list": [maintenance.AlarmRequest()],
    "alarm disarm": [
        maintenance.AlarmRequest(),
        *(maintenance.AlarmRequest(AlarmAction.DEACTIVATE, *alarm) for alarm in ALARMS),
    ],
    "downgrade validate 3.5": [maintenance.DowngradeRequest(DowngradeAction.VALIDATE, "3.5")],
    "auth enable": [auth.AuthEnableRequest()],
    "auth disable": [auth.AuthDisableRequest()],
    "user add u:p:q": [auth.AuthUserAddRequest("u", "p:q", UserAddOptions())],
    "user add u:v --new-user-password=p": [auth.AuthUserAddRequest("u:v", "p", UserAddOptions())],
    "user add u:v --no-password": [auth.AuthUserAddRequest("u:v", "", UserAddOptions(True))],
    "user delete u": [auth.AuthUserDeleteRequest("u")],
    "user grant-role u r": [auth.AuthUserGrantRoleRequest("u", "r")],
    "user revoke-role u r": [auth.AuthUserRevokeRoleRequest("u", "r")],
    "role delete r": [auth.AuthRoleDeleteRequest("r")],
    # Release 1.6 granted this range for these flags, so they must still revoke it.
    "role revoke-permission r k --prefix --from-key": [
        auth.AuthRoleRevokePermissionRequest("r", b"k", b"\0")
    ],
    "revert k/ --to=5": [RevertRequest(b"k/", revision=5)],
    "revert k/ --to=5 --prefix": [RevertRequest(b"k/", b"k0", revision=5)],
    "revert k/ --to=5 --dry-run": [RevertRequest(b"k/", revision=5, dry_run=True)],
    "revert k/ --to=5 --diff": [RevertRequest(b"k/", revision=5, dry_run=True)],
    "revert k/ --to=5 --without-lease": [RevertRequest(b"k/", revision=5, without_lease=True)],
    "revert k/ --to=5 --only=8-9,6": [RevertRequest(b"k/", only=[6, 8, 9])],
    f"revert k/ --only=1-{MAX_UNDONE_REVISIONS}": [
        RevertRequest(b"k/", only=[*range(1, MAX_UNDONE_REVISIONS + 1)])
    ],
    "revert k/ --only=6": [RevertRequest(b"k/", only=[6])],
}
INVALID = [
    *INVALID_OPERATIONS,
    *("compaction x", "lease grant x", "lease revoke x", "user add :p", "-w yaml del k"),
    *("lease revoke 1_0", "compaction 1_0", "lock --once-for=' ' job true", "elect job"),
    *("member add m", f"member add m n {PEERS}", "member update 10", "member remove 1 2"),
    *("revert k", "revert k --to=now", "revert k --to=5 --only=", "revert k --to=5 --only=6,5"),
    *("revert k --only=6,9-8", "revert k --only=1-999999999"),
]


@pytest.fixture
def sent(etcd, monkeypatch, tmp_path):
    """Return a function that returns whether a command succeeds, and its requests."""

    def send(line: str, typed: str = "", refusals=()):
        requests, errors = [], iter(refusals)

        async def call(_gateway, request, kind, **_):
            requests.append(request)
            if error := next(errors, ""):
                raise Refused(400, f"etcdserver: {error}")
            return kind(rpc.ResponseHeader(), **RESPONSES.get(kind, {}))

        (tmp_path / "typed").write_text(typed)
        with (tmp_path / "typed").open() as stdin, monkeypatch.context() as patch:
            patch.setattr(GatewayClient, "call", call)
            patch.setattr("sys.stdin", stdin)
            return run(["--endpoints", etcd.url, *shlex.split(line)]) == 0, requests

    return send


@pytest.mark.slow
@pytest.mark.every_build
def test_command_sends_its_requests(sent):
    for line, requests in REQUESTS.items():
        assert sent(line, "input") == (True, requests), line


@pytest.mark.sampled
@pytest.mark.every_build
def test_command_fails_at_whichever_request_is_refused(sent):
    for line, requests in REQUESTS.items():
        for count in range(len(requests)):
            refusals = [*[""] * count, "permission denied"]
            assert sent(line, "input", refusals) == (False, requests[: count + 1]), line


def test_last_value_of_a_switch_counts(sent):
    values = {"": True, "=1": True, "=True": True, "=0": False, "=F": False, "=false": False}
    for first, last in product(values, repeat=2):
        expected = rpc.DeleteRangeRequest(b"k/", b"k0" * values[last], prev_kv=True)
        assert sent(f"--prefix{first} del k/ --prev-kv --prefix{last}") == (True, [expected])


def test_invalid_command_sends_nothing(sent):
    for line in INVALID:
        assert sent(line) == (False, []), line


def test_transaction_has_all_its_operations_or_is_not_sent(sent):
    lines = "\n".join(OPERATIONS)
    _, (txn,) = sent("txn", f"\n{lines}\n\n{lines}\n\n")
    for branch in (txn.success, txn.failure):
        found = [op.request_range or op.request_put or op.request_delete_range for op in branch]
        assert found == [*OPERATIONS.values()]
    for line in (*INVALID_OPERATIONS, "put k v --ttl=5", "get k --at=5", "get k --ttl"):
        assert sent("txn", f"\ndel a\n{line}\n\n\n{'rest' * 9999}") == (False, []), line


def test_deletion_of_a_range_can_be_interrupted_unless_it_is_explicit(sent, monkeypatch, capsys):
    def interrupt(seconds):
        assert seconds >= 2
        assert "will be deleted" in capsys.readouterr().err
        raise KeyboardInterrupt

    monkeypatch.setattr("pyetcd.ctl.v3.keys.time", SimpleNamespace(sleep=interrupt))
    for line in ("del a b", "del a b --prev-kv"):
        assert sent(line) == (False, [])
    for line in ("del a b --range", "del a"):
        assert sent(line)[0]


@pytest.mark.parametrize("command", ["user add u", "user passwd u"])
def test_password_is_set_only_as_typed_and_confirmed(sent, command):
    for first, second in product(["", "\n", "p\n", " p \n"], repeat=2):
        typed = (first + second).splitlines()
        confirmed = typed[:1] if first == second and first.strip() else []
        for flag, expected in (("", confirmed), ("--interactive=false", typed[:1])):
            _, requests = sent(f"{command} {flag}", first + second)
            assert [request.password for request in requests] == expected


def test_enabling_authentication_supplies_a_missing_root_role_and_hides_no_other_error(sent):
    enable, grant = auth.AuthEnableRequest(), auth.AuthUserGrantRoleRequest("root", "root")
    steps = [enable, auth.AuthRoleAddRequest("root"), grant, enable]
    for role_error, count in product(("", "role name already exists"), range(5)):
        refusals = ["root user does not have root role", role_error, "", ""][:count]
        outcome = sent("auth enable", refusals=[*refusals, "permission denied"])
        assert outcome == (count == 4, steps[: count + 1])
