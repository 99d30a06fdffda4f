"""Environment files are read as systemd reads them, or refused."""

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from pyetcd.deployment import InitError, settings
from pyetcd.deployment.machines import parse_machines

_PIECES = ("A=", "B = ", "export ", "x", "#", ";", "=", " ", "\t", "'", '"', "\\", "\n", "\r", "\0")
_TEXTS = st.lists(st.sampled_from((*_PIECES, "\n", "\nA=", "\xa0", "\x85", "\ufeff"))).map("".join)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("\ufeffA=1\r\n", "1"),
        ("  export A = 1 ", "1"),
        ("; A=0\n\n# A=0 \\\nA=1", "1"),
        ("A=0\rA=1", "1"),
        ("A=1,\\\n2\n", "1,2"),
        ("A=1\\\\\nB=2", "1\\\\"),
        ("A=it's#1", "it's#1"),
        ('A="1 \\" # 2"', '"1 \\" # 2"'),
        ("A=#1", "#1"),
        ("A=", ""),
    ],
)
def test_value_is_read_as_written(text: str, value: str) -> None:
    assert settings.parse(text.encode(), "file")["A"] == value


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("secret", "expected NAME=VALUE"),
        ("A: secret", "expected NAME=VALUE"),
        ('A="secret\\"', "quotes closed"),
        ("A='a' 'secret", "quotes closed"),
        ("A=secret\0", "expected NAME=VALUE"),
        ("A=secret # Why", "a comment would become part of A"),
        ("A='secret' # Why", "a comment would become part of A"),
    ],
)
def test_misleading_line_is_refused_without_being_quoted(line: str, error: str) -> None:
    with pytest.raises(InitError, match=f"file, line 3: .*{error}") as caught:
        settings.parse(f"B=1\\\n2\n{line}\n".encode(), "file")
    assert "secret" not in str(caught.value)


def test_other_encodings_are_refused() -> None:
    with pytest.raises(InitError, match="file is not valid UTF-8"):
        settings.parse("A=1".encode("utf-16"), "file")


@pytest.mark.slow
@seed(1)
@given(_TEXTS)
def test_rewriting_a_file_changes_only_what_was_asked(text: str) -> None:
    try:
        found = settings.parse(text.encode(), "file")
    except InitError:
        return
    assert settings.parse(settings.render(found), "file") == found
    decoded = settings.decode(text.encode(), "file")
    changed = settings.with_variables(decoded, {"A": "new"})
    assert settings.parse(changed, "file") == found | {"A": "new"}
    assert {*settings.comments(decoded)} <= {*settings.comments(changed.decode())}


def test_member_list_on_several_lines_is_replaced_as_a_whole() -> None:
    text = "# ETCD_INITIAL_CLUSTER=x\nETCD_INITIAL_CLUSTER=a=a,\\\n  b=b\nA=1\n"
    assert settings.with_member_list(text, parse_machines(["c=c"])) == (
        b"# ETCD_INITIAL_CLUSTER=x\nETCD_INITIAL_CLUSTER=c=https://c:2380\nA=1\n"
    )


def test_value_that_the_folder_wants_too_is_not_an_edit() -> None:
    machines = parse_machines(["a=a"])
    wanted = settings.own_variables(machines[0]) | settings.shared_variables(machines, "t", "/mnt")
    for generated in (None, wanted | {settings.BACKUP_DIR: "/old"}):
        assert settings.edits(wanted, generated, wanted, "file") == {}


@pytest.mark.parametrize(
    "name", ["A_KEY", "a_token", "A_PASS", "CREDENTIALS", "ETCD_ROOT_PASSWORD"]
)
def test_secret_is_hidden_in_a_plan_but_the_name_of_its_file_is_not(name: str) -> None:
    for variable, shown in ((name, "(secret) -> (secret)"), (f"{name}_FILE", "a -> b")):
        found = settings.describe_change(variable, {variable: "a"}, {variable: "b"}, ())
        assert found == f"{variable}: {shown}"


@pytest.mark.parametrize("urls", ["http://a,https://b", "https://b,http://a"])
def test_member_is_asked_over_tls_if_it_offers_that(urls: str) -> None:
    assert settings.client_url({"ETCD_ADVERTISE_CLIENT_URLS": urls}) == "https://b"
