"""Where the root password of a new cluster comes from, and how it is read."""

from pathlib import Path

import pytest

from pyetcd.config import ConfigError, parse

FLAG = "--initial-root-password-file"
PASSWORD = " pä$s 'word' "


def read(argv: list[str], **environ: str) -> bytes | None:
    password = parse(argv, environ).root_password
    return password and password.read()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("line_end", ["", "\n", "\r\n", "\n \n"])
def test_only_line_endings_and_byte_order_marks_are_stripped(
    tmp_path: Path, encoding: str, line_end: str
) -> None:
    (tmp_path / "file").write_bytes((PASSWORD + line_end).encode(encoding))
    assert read([FLAG, str(tmp_path / "file")]) == PASSWORD.encode()
    assert read([], ETCD_ROOT_PASSWORD=PASSWORD + line_end) == PASSWORD.encode()


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        (b"", "is empty"),
        (b"\xef\xbb\xbf \r\n", "is empty"),
        (b"secret\nsecret", "several lines"),
        ("secret".encode("utf-16"), "save it as UTF-8"),
        ("secret".encode("utf-16-le"), "control characters"),
        (b"secret\xe4", "not valid UTF-8"),
        (1000 * b"secret", "longer than"),
        (None, "no such file"),
    ],
    ids=lambda value: repr(value)[:20],
)
def test_unusable_file_fails_only_when_read_and_is_never_quoted(
    tmp_path: Path, content: bytes | None, problem: str
) -> None:
    if content is not None:
        (tmp_path / "file").write_bytes(content)
    password = parse([FLAG, str(tmp_path / "file")], {}).root_password
    assert password is not None
    with pytest.raises(ConfigError, match=f"^{FLAG} .*{problem}") as raised:
        password.read()
    assert "secret" not in str(raised.value)


def test_password_file_is_read_only_once(tmp_path: Path) -> None:
    """It may be a pipe."""
    path = tmp_path / "file"
    path.write_text("secret")
    password = parse([FLAG, str(path)], {}).root_password
    assert password is not None
    password.read()
    path.unlink()
    assert password.read() == b"secret"


def test_password_that_is_overridden_causes_a_warning() -> None:
    notes = parse([f"{FLAG}=file"], {"ETCD_ROOT_PASSWORD": "secret"}).notes
    assert f"ETCD_ROOT_PASSWORD has no effect together with {FLAG} file" in repr(notes)


def test_files_take_precedence_and_empty_variables_are_ignored(tmp_path: Path) -> None:
    own, bitnami = tmp_path / "own", tmp_path / "bitnami"
    own.write_text("own")
    bitnami.write_text("bitnami")
    environ = {"ETCD_ROOT_PASSWORD": "value", "ETCD_ROOT_PASSWORD_FILE": str(bitnami)}
    assert read([], **environ) == b"bitnami"
    assert read([], **environ, ETCD_INITIAL_ROOT_PASSWORD_FILE=str(own)) == b"own"
    assert read([], ETCD_ROOT_PASSWORD="", ALLOW_NONE_AUTHENTICATION="yes") is None


def test_configuration_neither_shows_nor_complains_about_the_password() -> None:
    config = parse([], {"ETCD_ROOT_PASSWORD": "secret"})
    assert "secret" not in repr(config)
    assert "unrecognized" not in repr(config.notes)


def test_configuration_file_never_drops_the_password(tmp_path: Path) -> None:
    path = tmp_path / "etcd.yaml"
    path.write_text("name: a\n")
    assert read([f"--config-file={path}"], ETCD_ROOT_PASSWORD="value") == b"value"
    with pytest.raises(ConfigError, match="would be open"):
        read([f"--config-file={path}", f"{FLAG}=file"])
    with pytest.raises(ConfigError, match="would be open"):
        read([f"--config-file={path}"], ETCD_INITIAL_ROOT_PASSWORD_FILE="file")
    (tmp_path / "own").write_text("own")
    path.write_text(f"initial-root-password-file: {tmp_path / 'own'}\n")
    assert read([f"--config-file={path}", f"{FLAG}=file"]) == b"own"


@pytest.mark.parametrize("value", ["", '""', "null"])
def test_empty_flag_or_setting_is_an_empty_password(tmp_path: Path, value: str) -> None:
    path = tmp_path / "etcd.yaml"
    path.write_text(f"initial-root-password-file: {value}\n")
    for argv in ([f"{FLAG}="], [f"--config-file={path}"]):
        password = parse(argv, {}).root_password  # An existing cluster never reads it.
        assert password is not None
        with pytest.raises(ConfigError, match=f"^{FLAG}: the password is empty"):
            password.read()
        assert read(argv, ETCD_ROOT_PASSWORD="value") == b"value"


@pytest.mark.parametrize("value", ["", '""'])
def test_empty_variable_of_the_flag_is_an_empty_password(value: str) -> None:
    variable = "ETCD_INITIAL_ROOT_PASSWORD_FILE"
    password = parse([], {variable: value}).root_password  # An existing cluster never reads it.
    assert password is not None
    with pytest.raises(ConfigError, match="the password is empty"):
        password.read()
    assert read([], ETCD_ROOT_PASSWORD="value", **{variable: value}) == b"value"


@pytest.mark.parametrize("variable", ["ETCD_ROOT_PASSWORD", "ETCD_ROOT_PASSWORD_FILE"])
def test_empty_bitnami_variable_creates_no_cluster_unless_that_is_allowed(variable: str) -> None:
    for allowed in ("", "no"):
        with pytest.raises(ConfigError, match=f"{variable}: the password is empty"):
            read([], **{variable: ""}, ALLOW_NONE_AUTHENTICATION=allowed)
    for allowed in ("yes", "True", "1"):
        assert read([], **{variable: ""}, ALLOW_NONE_AUTHENTICATION=allowed) is None
    assert not parse([], {variable: ""}).expects_auth  # An existing open cluster keeps serving.
    assert parse([f"{FLAG}=file"], {variable: "", "ALLOW_NONE_AUTHENTICATION": "1"}).expects_auth
