"""The requests, output and exit code of each command, with prepared answers."""

import re
from itertools import compress, product
from pathlib import Path

import pytest
import pytest_asyncio

from pyetcd.client.v2 import Client
from tests.pyetcd.client.v2.fake_member import FakeMember, event, member
from tests.pyetcd.ctl.commands import Ctl

pytestmark = pytest.mark.asyncio

# Nothing listens on port 1 of the loopback.
DOWN = "http://127.0.0.1:1"


@pytest_asyncio.fixture
async def ctl(server: FakeMember, capsys: pytest.CaptureFixture[str]) -> Ctl:
    return Ctl(capsys, server.url)


async def test_set_sends_its_flags_and_prints_the_value(server: FakeMember, ctl: Ctl) -> None:
    server.tell(event(value="v"))
    outcome = await ctl(
        "set", "k", "-ttl", "5", "v", "--swap-with-value=x", "--swap-with-index", "0x10"
    )
    assert (outcome.code, outcome.out, outcome.err) == (0, "v\n", "")
    assert server.targets == ["PUT /v2/keys/k?prevIndex=16&prevValue=x"]
    assert server.asked[0].body == "value=v&ttl=5"


@pytest.mark.slow
async def test_request_has_exactly_the_conditions_and_the_ttl_of_its_flags(
    server, ctl: Ctl
) -> None:
    ttl, quorum = {"--ttl=1": "ttl=1"}, {"--quorum": "quorum=true"}
    conditions = {"--with-value=x": "prevValue=x", "--with-index=7": "prevIndex=7"}
    swaps = {flag.replace("--", "--swap-"): field for flag, field in conditions.items()}
    for line, always, flags in (
        ("get k", "GET", quorum),
        ("ls k", "GET", quorum),
        ("rm k", "DELETE", conditions | {"--dir": "dir=true", "--recursive": "recursive=true"}),
        ("rmdir k", "DELETE dir=true", {}),
        ("set k v", "PUT value=v", swaps | ttl),
        ("mk k v", "PUT value=v prevExist=false", ttl),
        ("mk k v --in-order", "POST value=v", ttl),
        ("update k v", "PUT value=v prevExist=true", ttl),
        ("mkdir k", "PUT dir=true prevExist=false", ttl),
        ("setdir k", "PUT dir=true", ttl),
        ("updatedir k", "PUT dir=true prevExist=true", ttl),
    ):
        for choice in product((False, True), repeat=len(flags)):
            chosen = [*compress(flags, choice)]
            server.asked.clear()
            server.tell(event())
            assert (await ctl(*line.split(), *chosen)).code == 0
            sent = {*re.split("[ ?&]", f"{server.targets[0]} {server.asked[0].body}")}
            sent -= {"", "quorum=false", "recursive=false", "sorted=false"}
            assert sent == {"/v2/keys/k", *always.split(), *map(flags.get, chosen)}, line


@pytest.mark.parametrize("command", ["get", "set", "mk", "update", "rm", "rmdir", "mkdir", "watch"])
async def test_command_without_key_is_refused(ctl: Ctl, command: str) -> None:
    outcome = await ctl(command)
    assert (outcome.code, outcome.out, outcome.err) == (1, "", "Error:  key required\n")


async def test_store_error_is_printed_with_its_code(server: FakeMember, ctl: Ctl) -> None:
    server.tell({"errorCode": 105, "message": "x", "cause": "/k", "index": 7}, status=412)
    outcome = await ctl("mk", "k", "v")
    assert (outcome.code, outcome.out) == (4, "")
    assert outcome.err == "Error:  105: Key already exists (/k) [7]\n"
    assert server.targets == ["PUT /v2/keys/k?prevExist=false"]


async def test_get_prints_each_output_format(server: FakeMember, ctl: Ctl) -> None:
    found = event(value="<1>")
    found["node"]["ttl"] = 9
    found["prevNode"] = {"key": "/a", "value": "0"}
    server.always("GET", "/v2/keys/a", found)
    assert (await ctl("get", "a")).out == "<1>\n"
    assert (await ctl("-o", "extended", "get", "a")).out == (
        "Key: /a\nCreated-Index: 5\nModified-Index: 5\nPrevNode.Value: 0\nTTL: 9\nIndex: 0\n\n<1>\n"
    )
    assert (await ctl("-o", "json", "get", "a")).out == (
        '{"action":"get","node":{"key":"/a","value":"\\u003c1\\u003e","nodes":null,'
        '"createdIndex":5,"modifiedIndex":5,"ttl":9},'
        '"prevNode":{"key":"/a","value":"0","nodes":null,"createdIndex":0,"modifiedIndex":0}}\n'
    )
    other = await ctl("-o", "yaml", "get", "a")
    assert (other.code, other.err) == (0, "Unsupported output format: yaml\n")


async def test_get_of_directory_is_refused(server: FakeMember, ctl: Ctl) -> None:
    server.tell({"action": "get", "node": {"key": "/d", "dir": True}})
    outcome = await ctl("get", "d")
    assert (outcome.code, outcome.err) == (1, "/d: is a directory\n")


async def test_rm_prints_the_deleted_value(server: FakeMember, ctl: Ctl) -> None:
    gone = event(action="delete")
    gone["prevNode"] = {"key": "/a", "value": "old"}
    server.tell(gone)
    server.tell({"action": "delete", "node": {"key": "/d", "dir": True}})
    assert (await ctl("rm", "a", "--with-value", "old")).out == "PrevNode.Value: old\n"
    assert (await ctl("rm", "-recursive", "d")).out == ""
    assert server.targets == [
        "DELETE /v2/keys/a?prevValue=old",
        "DELETE /v2/keys/d?recursive=true",
    ]


async def test_ls_prints_directories_before_their_keys(server: FakeMember, ctl: Ctl) -> None:
    tree = {
        "key": "/d",
        "dir": True,
        "nodes": [{"key": "/d/e", "dir": True, "nodes": [{"key": "/d/e/f"}]}, {"key": "/d/g"}],
    }
    server.tell({"action": "get", "node": tree})
    server.tell(event())
    assert (await ctl("ls", "-p", "--recursive", "/d")).out == "/d/e/\n/d/e/f\n/d/g\n"
    assert (await ctl("ls", "a")).out == "/a\n"


async def test_ls_prints_json(server: FakeMember, ctl: Ctl) -> None:
    server.tell({"action": "get", "node": {"key": "/d", "dir": True}})
    assert (await ctl("-o", "json", "ls", "/d")).out == (
        '{"action":"get","node":{"key":"/d","dir":true,"value":"","nodes":null,'
        '"createdIndex":0,"modifiedIndex":0},"prevNode":null}\n'
    )


@pytest.mark.parametrize(
    ("command", "target"),
    [
        ("mkdir", "PUT /v2/keys/d?dir=true&prevExist=false"),
        ("setdir", "PUT /v2/keys/d?dir=true"),
        ("updatedir", "PUT /v2/keys/d?dir=true&prevExist=true"),
    ],
)
async def test_directory_commands_print_nothing(
    server: FakeMember, ctl: Ctl, command: str, target: str
) -> None:
    server.tell({"action": "set", "node": {"key": "/d", "dir": True}})
    outcome = await ctl(command, "d", "--ttl", "3")
    assert (outcome.code, outcome.out) == (0, "")
    assert server.targets == [target]
    assert server.asked[0].body == "ttl=3"


async def test_watch_forever_prints_changes_until_an_error(server: FakeMember, ctl: Ctl) -> None:
    server.tell({"action": "set", "node": {"key": "/d", "dir": True, "modifiedIndex": 1}})
    server.tell(event(key="/d/a", value="1", action="set"))
    server.tell(event(key="/d/a", value="2", action="update", index=6))
    server.tell({"errorCode": 401, "cause": "c", "index": 9}, status=400)
    outcome = await ctl("watch", "--forever", "--recursive", "--after-index", "3", "d")
    assert outcome.out == "[set] /d/a\n1\n[update] /d/a\n2\n"
    assert outcome.code == 4
    assert server.targets[0].endswith("waitIndex=4")


async def test_exec_watch_passes_the_event_to_the_program(
    server: FakeMember, ctl: Ctl, tmp_path: Path
) -> None:
    file = tmp_path / "seen"
    server.tell(event(key="/a", value="v 1", action="set"))
    server.tell({"errorCode": 400, "cause": "", "index": 9}, status=400)
    shell = f"env | grep ETCD_WATCH | sort > {file}"
    outcome = await ctl("exec-watch", "a", "--", "sh", "-c", shell)
    assert outcome.code == 4
    assert file.read_text() == (
        "ETCD_WATCH_ACTION=set\nETCD_WATCH_KEY=/a\n"
        "ETCD_WATCH_MODIFIED_INDEX=5\nETCD_WATCH_VALUE=v 1\n"
    )


async def test_exec_watch_reports_a_program_that_fails(server: FakeMember, ctl: Ctl) -> None:
    server.tell(event())
    server.tell({"errorCode": 400, "cause": "", "index": 9}, status=400)
    assert "sh: exit status 3\n" in (await ctl("exec-watch", "a", "--", "sh", "-c", "exit 3")).err


async def test_exec_watch_reports_a_missing_program(server: FakeMember, ctl: Ctl) -> None:
    server.tell(event())
    outcome = await ctl("exec-watch", "a", "--", "/no/such/program")
    assert outcome.code == 1
    assert "/no/such/program" in outcome.err
    assert (await ctl("exec-watch", "a")).err == "Error:  key and command to exec required\n"


async def test_member_list_shows_leader_and_unstarted_member(server: FakeMember, ctl: Ctl) -> None:
    server.tell({"members": [member("a", "http://h:1"), member("b", name="")]})
    server.tell(member("a"))
    assert (await ctl("member", "list")).out == (
        "a: name=infra0 peerURLs=http://127.0.0.1:2380 clientURLs=http://h:1 isLeader=true\n"
        "b[unstarted]: peerURLs=http://127.0.0.1:2380\n"
    )


async def test_member_add_prints_the_environment_of_the_member(
    server: FakeMember, ctl: Ctl
) -> None:
    server.tell(member("b", name=""), status=201)
    server.tell({"members": [member("a"), member("b", name="")]})
    assert (await ctl("member", "add", "infra1", "http://127.0.0.1:2380")).out == (
        "Added member named infra1 with ID b to cluster\n"
        '\nETCD_NAME="infra1"\n'
        'ETCD_INITIAL_CLUSTER="infra0=http://127.0.0.1:2380,infra1=http://127.0.0.1:2380"\n'
        'ETCD_INITIAL_CLUSTER_STATE="existing"\n'
    )


async def test_member_remove_and_update_print_their_result(server: FakeMember, ctl: Ctl) -> None:
    server.tell({"members": [member("ab"), member("a"), member("c", name="a")]})
    server.tell(status=204)
    server.tell(status=204)
    assert (await ctl("member", "remove", "a")).out == "Removed member a from cluster\n"
    assert server.targets[-1] == "DELETE /v2/members/a"
    outcome = await ctl("member", "update", "a", "http://h:2,http://h:1")
    assert outcome.out == "Updated member with ID a in cluster\n"
    assert server.asked[-1].body == '{"peerURLs":["http://h:1","http://h:2"]}'


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (["list", "x"], "No arguments accepted"),
        (["add", "x"], "Provide a name and a single member peerURL"),
        (["remove"], "Provide a single member ID"),
        (["update", "x"], "Provide an ID and a list of comma separated peerURL"),
        (["add", "x", "foo"], "URL scheme must be http or https: foo"),
    ],
)
async def test_invalid_member_command_is_explained(ctl: Ctl, args: list[str], message: str) -> None:
    outcome = await ctl("member", *args)
    assert outcome.code == 1
    assert outcome.err.startswith(message)


async def test_member_list_without_leader_fails(server: FakeMember, ctl: Ctl) -> None:
    server.tell({"members": [member("a")]})
    server.tell(status=503)
    outcome = await ctl("member", "list")
    assert (outcome.code, outcome.err[:24]) == (1, "Failed to get leader:  c")


async def test_cluster_with_one_healthy_member_is_healthy(server: FakeMember, ctl: Ctl) -> None:
    server.tell({"members": [member("a", DOWN, server.url), member("b"), member("c", DOWN)]})
    server.tell({"health": "true"})
    outcome = await ctl("cluster-health")
    refused = "dial tcp 127.0.0.1:1: connect: connection refused"
    assert outcome.code == 0
    assert outcome.out.splitlines() == [
        f"failed to check the health of member a on {DOWN}: {refused}",
        f"member a is healthy: got healthy result from {server.url}",
        "member b is unreachable: no available published client urls",
        f"failed to check the health of member c on {DOWN}: {refused}",
        f"member c is unreachable: [{DOWN}] are all unreachable",
        "cluster is healthy",
    ]


async def test_cluster_without_healthy_member_exits_with_5(server: FakeMember, ctl: Ctl) -> None:
    server.tell({"members": [member("a", server.url)]})
    server.tell({"health": "false"}, status=503)
    outcome = await ctl("cluster-health")
    assert outcome.code == 5
    assert outcome.out.endswith("cluster is unhealthy\n")
    assert "member a is unhealthy: got unhealthy result from" in outcome.out


async def test_cluster_health_works_without_the_v2_api(server: FakeMember, ctl: Ctl) -> None:
    server.tell(b"404 page not found\n", status=404)
    server.tell({"members": [{"ID": "171", "name": "a", "clientURLs": [server.url]}]})
    server.tell({"health": "true"})
    outcome = await ctl("cluster-health")
    assert outcome.code == 0
    assert outcome.out.startswith("member ab is healthy: got healthy result from")


@pytest.mark.slow
async def test_cluster_health_waits_until_all_members_are_healthy(
    server: FakeMember, ctl: Ctl
) -> None:
    unstarted, started = member("b", name=""), member("b", server.url)
    server.fail("close")
    for each, health in ((unstarted, ["true"]), (started, ["true", "false"])):
        server.tell({"members": [member("a", server.url), each]})
        for word in health:
            server.tell({"health": word})
    for _ in range(2):
        server.tell({"members": [member("a", server.url), started]})
        server.tell({"health": "true"})
        server.tell({"health": "true"})
    outcome = await ctl("cluster-health", "--wait")
    assert (outcome.code, outcome.out.splitlines()[-1]) == (0, "cluster is healthy")
    assert outcome.err.count("waiting for all members to be healthy\n") == 3
    assert "member b is unreachable: no available published client urls\n" in outcome.err


@pytest.mark.slow
async def test_waiting_cluster_health_retries_while_no_member_responds(
    server: FakeMember, ctl: Ctl
) -> None:
    server.fail("silent")
    for _ in range(2):
        server.tell({"members": [member("a", server.url)]})
        server.tell({"health": "true"})
    # The command must retry without waiting for this timeout.
    outcome = await ctl("--timeout", "1h", "cluster-health", "--wait")
    assert outcome.code == 0


async def test_cluster_health_without_cluster_exits_with_4(
    server: FakeMember, capsys: pytest.CaptureFixture[str]
) -> None:
    outcome = await Ctl(capsys, DOWN)("cluster-health")
    assert outcome.code == 4
    assert outcome.out == "cluster may be unhealthy: failed to list members\n"


USER_AND_ROLE = [
    (["user", "list"], {"users": [{"user": "a"}, {"user": "b"}]}, "a\nb\n"),
    (["user", "get", "u"], {"user": "u", "roles": ["r", "s"]}, "User: u\nRoles:   r s\n"),
    (["user", "remove", "u"], {}, "User u removed\n"),
    (
        ["user", "grant", "u", "-roles", "r"],
        {"user": "u", "role": "r", "permissions": {"kv": {}}},
        "User u updated\n",
    ),
    (["user", "revoke", "u", "-roles", "r", "-roles=s"], {"user": "u"}, "User u updated\n"),
    (["role", "list"], {"roles": [{"role": "root"}]}, "root\n"),
    (
        ["role", "get", "r"],
        {"role": "r", "permissions": {"kv": {"read": ["/a", "/b"], "write": None}}},
        "Role: r\nKV Read:\n\t/a\n\t/b\nKV Write:\n",
    ),
    (["role", "remove", "r"], {}, "Role r removed\n"),
    (
        ["role", "grant", "r", "-path", "/a", "-readwrite"],
        {"role": "r", "permissions": {"kv": {}}},
        "Role unchanged; already granted\nRole r updated\n",
    ),
    (["auth", "enable"], {}, "Authentication Enabled\n"),
    (["auth", "disable"], {}, "Authentication Disabled\n"),
]


@pytest.mark.parametrize(("args", "answer", "out"), USER_AND_ROLE)
async def test_user_and_role_command_output_matches_etcdctl(
    server: FakeMember, ctl: Ctl, args: list[str], answer: object, out: str
) -> None:
    server.tell(answer)
    server.tell(answer)
    outcome = await ctl(*args)
    assert (outcome.code, outcome.out, outcome.err) == (0, out, "")


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (["user", "add"], "Please provide a username\n"),
        (["user", "list", "x"], "No arguments accepted\n"),
        (["user", "grant", "u"], "No roles specified; please use `-roles`\n"),
        (["role", "add"], "Please provide a role name\n"),
        (["role", "list", "x"], "No arguments accepted\n"),
        (["role", "grant", "r"], "No path specified; please use `-path`\n"),
        (["role", "grant", "r", "-path", "x"], "Not canonical path; please use `-path=/x`\n"),
        (
            ["role", "revoke", "r", "-path", "/x", "-read", "-write"],
            "Please specify exactly one of -read, -write or -readwrite\n",
        ),
        (["auth", "enable", "x"], "No arguments accepted\n"),
        (["auth", "disable", "x"], "No arguments accepted\n"),
    ],
)
async def test_invalid_user_or_role_command_is_explained(
    ctl: Ctl, args: list[str], message: str
) -> None:
    outcome = await ctl(*args)
    assert (outcome.code, outcome.err) == (1, message)


async def test_user_add_keeps_an_existing_user(server: FakeMember, ctl: Ctl) -> None:
    server.tell({"message": "no such user"}, status=404)
    server.tell({"user": "u"}, status=201)
    server.tell({"user": "u"})
    assert (await ctl("user", "add", "u:hu:sh")).out == "User u created\n"
    assert server.targets == ["GET /v2/auth/users/u", "PUT /v2/auth/users/u"]
    assert '"password":"hu:sh"' in server.asked[1].body
    again = await ctl("user", "add", "u:other")
    assert (again.code, again.err) == (1, "User u already exists\n")
    assert len(server.asked) == 3


async def test_user_passwd_reads_the_new_password(
    server: FakeMember, ctl: Ctl, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    typed = tmp_path / "typed"
    typed.write_text("hush\n")
    server.tell({"user": "u"})
    server.tell({"user": "u"})
    server.tell({"message": "auth: User u does not exist."}, status=404)
    with typed.open() as stdin:
        monkeypatch.setattr("sys.stdin", stdin)
        # The time for typing is not limited.
        outcome = await ctl("--total-timeout=1ns", "user", "passwd", "u")
        assert outcome.out == "New password: \nPassword updated\n"
        again = await ctl("user", "passwd", "u")
    assert '"password":"hush"' in server.asked[1].body
    assert (again.code, again.err) == (1, "auth: User u does not exist.\n")


async def test_role_add_keeps_an_existing_role(server: FakeMember, ctl: Ctl) -> None:
    server.tell({"message": "no such role"}, status=404)
    server.tell({"role": "r"}, status=201)
    server.tell({"role": "r", "permissions": {"kv": {}}})
    assert (await ctl("role", "add", "r")).out == "Role r created\n"
    again = await ctl("role", "add", "r")
    assert (again.code, again.err) == (1, "Role r already exists\n")


@pytest.mark.slow
async def test_role_gains_and_loses_exactly_the_given_access(etcd, capsys) -> None:
    ctl = Ctl(capsys, etcd.url)
    async with Client([etcd.url]) as client:
        for verb, path, *choice in product(("grant", "revoke"), ("/a", "/*"), *[(0, 1)] * 3):
            await client.auth.add_role("r")
            if verb == "revoke":
                await client.auth.grant_role("r", read=[path], write=[path])
            flags = [*compress(("--read", "--write", "--readwrite"), choice)]
            assert (await ctl("role", verb, "r", "--path", path, *flags)).code == (len(flags) != 1)
            role = await client.auth.role("r")
            for access, paths in (("read", role.read), ("write", role.write)):
                is_changed = len(flags) == 1 and access in flags[0]
                assert [*paths] == ([path] if is_changed == (verb == "grant") else []), (
                    verb,
                    flags,
                )
            await ctl("role", "remove", "r")
            assert "r" not in await client.auth.roles()


@pytest.mark.slow
async def test_user_gains_and_loses_all_the_given_roles_or_none(etcd, capsys) -> None:
    ctl = Ctl(capsys, etcd.url)
    for line in ("user add u:p", "role add a", "role add b", "role add c"):
        await ctl(*line.split())
    async with Client([etcd.url]) as client:
        for verb, roles, left in (
            ("grant", "ax", ""),
            ("grant", "abc", "abc"),
            ("revoke", "ac", "b"),
        ):
            await ctl("user", verb, "u", *(f"--roles={role}" for role in roles))
            assert [*(await client.auth.user("u")).roles] == [*left]
        await ctl("user", "remove", "u")
        assert not await client.auth.users()


async def test_refused_change_of_access_or_membership_fails(server: FakeMember, ctl: Ctl) -> None:
    for line, responses in (
        ("user revoke u --roles=r", []),
        ("role revoke r --read --path=/", []),
        ("member remove a", []),
        ("member remove a", [{"members": [member("a")]}]),
    ):
        for response in responses:
            server.tell(response)
        server.tell({"message": "Insufficient credentials"}, status=401)
        outcome = await ctl(*line.split())
        assert (outcome.code, outcome.out) == (1, ""), line


async def test_update_tries_a_name_only_if_the_id_is_unknown(server: FakeMember, ctl: Ctl) -> None:
    server.tell({"message": "no such member"}, status=404)
    server.tell({"members": [member("a")]})
    assert "no such member" in (await ctl("member", "update", "db1", "http://h:1")).err
    for status in (404, 409):
        server.tell({"message": "refused"}, status=status)
        server.tell({"members": [member("a"), member("b", name="db1")]})
        server.tell(status=204)
        await ctl("member", "update", "db1", "http://h:1")
        assert server.targets[-1] == f"PUT /v2/members/{'b' if status == 404 else 'db1'}"
