"""Commands that take a member's ID also take its name."""

import pytest

from pyetcd.client.errors import BadSetting
from pyetcd.ctl.main import run
from pyetcd.ctl.member_names import id_of_name
from pyetcd.testing import Cluster, Server

NAMES = {"a1": "node1", "a2": "node10", "a3": "", "a4": "a1", "a5": "db1", "a6": "x", "a7": "x"}


@pytest.mark.parametrize(
    ("name", "member_id"),
    [("node1", "a1"), ("db1", "a5"), ("node", None), ("", None), ("a1", None)],
)
def test_name_must_be_complete_and_never_hides_an_id(name, member_id):
    assert id_of_name(name, NAMES) == member_id


@pytest.mark.parametrize("name", ["A1", "0a1"])
def test_other_spellings_of_an_id_take_precedence_too(name):
    assert id_of_name(name, {"a1": "node1", "a2": name}) is None


def test_ambiguous_name_is_rejected():
    with pytest.raises(BadSetting, match="pass the ID a6 or a7"):
        id_of_name("x", NAMES)


@pytest.fixture(params=["3", "2"])
def api_version(request, monkeypatch):
    monkeypatch.setenv("ETCDCTL_API", request.param)
    return request.param


@pytest.mark.slow
@pytest.mark.parametrize("name", ["node1", "db1"])
def test_name_has_the_same_output_as_the_id(api_version, name, capsys):
    url = "http://127.0.0.1:1"
    lines = [f"member update {{}} {url}"]
    if api_version == "3":
        lines = [f"member update {{}} --peer-urls={url}", "move-leader {}", "member promote {}"]
    with Server(f"--name={name}") as etcd:
        for line in lines:
            by_id, by_name, unknown = (
                (run(["--endpoints", etcd.url, *line.format(word).split()]), *capsys.readouterr())
                for word in (f"{etcd.member_id:x}", name, f"{name}0")
            )
            assert by_id == by_name != unknown
            assert by_name[0] == 0 or "promote" in line


@pytest.mark.slow
def test_member_is_removed_by_name(api_version, capsys):
    with Cluster(3, "--strict-reconfig-check=false") as cluster:
        command, removed = ["--endpoints", cluster.leader.url, "member"], cluster.followers[0]
        member_id = f"{removed.member_id:x}"
        removed.stop()
        assert run([*command, "remove", removed.name]) == 0
        assert member_id in capsys.readouterr().out
        assert run([*command, "list"]) == 0
        assert member_id not in capsys.readouterr().out


@pytest.mark.slow
def test_member_is_updated_by_name(api_version):
    url = "http://127.0.0.1:1"
    with Server("--name=node1") as etcd:
        argument = url if api_version == "2" else f"--peer-urls={url}"
        assert run(["--endpoints", etcd.url, "member", "update", "node1", argument]) == 0
        assert [member.peer_urls for member in etcd.client.member_list()] == [(url,)]
