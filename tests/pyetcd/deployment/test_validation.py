"""The settings that `pyetcd init` and `pyetcd apply` refuse, and those that they leave alone."""

import shutil
import sys
from contextlib import nullcontext, suppress
from pathlib import Path

import pytest

from pyetcd.config import parse
from pyetcd.config.command_line import BOOLEANS
from pyetcd.config.flags import FLAGS, Kind, Support
from pyetcd.deployment import InitError, command, settings
from pyetcd.deployment.machines import parse_machines
from pyetcd.deployment.validation import validate

pytestmark = pytest.mark.usefixtures("empty_directory")

(MACHINE,) = parse_machines(["a=10.0.0.1"])
DEFAULTS = settings.own_variables(MACHINE) | settings.shared_variables([MACHINE], "t", "/backups")
SHARED = Path("cluster/admin/shared.env")
BAD_LOCATIONS = [
    *("nas:/exports/backups", "root@nas:backups", "//nas/backups", "nfs://nas/backups"),
    *("s3:/bucket", "s3:bucket", "s3//bucket", "/s3://bucket", "arn:aws:s3:::bucket"),
    *("bucket", "bucket/prefix", "s3://bucket.s3.amazonaws.com/a", "s3://bucket/$NAME"),
    *("~/backups", "~ann", "$HOME/backups", "/mnt/${HOST}", "mnt/backups", "=/mnt", "“/mnt”"),
    *("/", "/dev/sdb1", "/mnt/a,/mnt/b", "off", "C:\\backups", " /mnt", "/mnt/<name>"),
]
MISTAKES = """\
ETCD_DATA_DIR=~/data
ETCD_DATA_DIR=memory
ETCD_LISTEN_METRICS_URLS=http://0.0.0.0:2379
ETCD_LISTEN_METRICS_URLS=http://[::]:2380
ETCD_LISTEN_CLIENT_URLS=https://0.0.0.0:2379,https://127.0.0.1:2379
ETCD_DATA_DIR=var/lib/etcd
ETCD_DATA_DIR=s3://bucket
ETCD_WAL_DIR=nas:/wal
ETCD_WAL_DIR=false
ETCD_CERT_FILE=~/server.pem
ETCD_PEER_TRUSTED_CA_FILE=/etc/pyetcd/
ETCD_AUTH_TOKEN=jwt,sign-method=HS256,priv-key=~/key
ETCD_CONFIG_FILE=/etc/etcd.yaml
ETCD_LOG_OUTPUTS=stderr,journald
ETCD_LOG_OUTPUTS=syslog
ETCD_LOG_OUTPUTS=stdout stderr
ETCD_LOG_OUTPUTS=/var/log/
ETCD_AUDIT_LOG_OUTPUT=systemd-journal
ETCD_AUDIT_LOG_OUTPUT=true
ETCD_QUOTA_BACKEND_BYTES=8
ETCD_QUOTA_BACKEND_BYTES=8G
ETCD_QUOTA_CONNECTION_BYTES=512
ETCD_MAX_REQUEST_BYTES=10
ETCD_MAX_BACKUPS=-1
ETCD_BACKUP_INTERVAL=60
ETCD_LISTEN_METRICS_URLS=http://10.0.0:2381
ETCD_BACKUPS_DIR=/mnt
ECTD_BACKUP_DIR=/mnt
PYETCD_BACKUP_DIR=/mnt
BACKUPS_DIR=/mnt
ETCD_NOTHING_LIKE_IT=1
aws_default_region=us-east-1
AWS_SECRET_KEY=secret
AWS_ENDPOINT=https://s3.example.com
AWS_ENDPOINT_URL=s3.example.com:9000"""
UNLIKELY = """\
ETCD_AUTH_TOKEN_TTL=5
ETCD_QUOTA_BACKEND_BYTES=1048576
ETCD_QUOTA_BACKEND_BYTES=8KiB
ETCD_DATA_DIR=memory:
ETCD_DATA_DIR=/backups/
ETCD_WAL_DIR=/backups
ETCD_LOG_PACKAGE_LEVELS=rafft=DEBUG
ETCD_SNAPSHOT_COUNT=1
ETCD_MAX_LEARNERS=0
ETCD_MAX_DAILY_BACKUPS=604800
ETCD_LOG_PACKAGE_LEVELS=debug
ETCD_LOG_ROTATION_CONFIG_JSON={"maxsize":-1}
ETCD_QUOTA_BACKEND_BYTES=2MiB
ETCD_MAX_REQUEST_BYTES=10GiB
ETCD_MAX_TXN_OPS=0
ETCD_BCRYPT_COST=100
ETCD_HEARTBEAT_INTERVAL=1
ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL=10ms
ETCD_AUTO_COMPACTION_RETENTION=100000
ETCD_AUTO_COMPACTION_MODE=revision|ETCD_AUTO_COMPACTION_RETENTION=1h
ETCD_ADVERTISE_CLIENT_URLS=https://0.0.0.0:2379
ETCD_INITIAL_ADVERTISE_PEER_URLS=https://10.0.0.9:2380
ETCD_LISTEN_METRICS_URLS=http://localhost:0
ETCD_CORS=app.example.com
ETCD_HOST_WHITELIST=https://db.example.com
ETCD_BACKUP_DIR=|ETCD_PROXY=on
AWS_ACCESS_KEY_ID=key
AWS_ACCESS_KEY_ID=key|AWS_SECRET_ACCESS_KEY=$AWS_SECRET_ACCESS_KEY"""
ORDINARY = """\
ETCD_AUDIT_KEY_PREFIXES="/a/, /b/"|ETCD_AUDIT_WRITE_PREFIXES=*
ETCD_BACKUP_DIR="/mnt/ann's backups/"
ETCD_BACKUP_DIR=/var/lib/pyetcd/nas:/exports
ETCD_BACKUP_DIR=/mnt/données/share$
ETCD_BACKUP_DIR=//mnt/backups
ETCD_BACKUP_DIR=./backups
ETCD_BACKUP_DIR=/run/media/usb|ETCD_DATA_DIR=/tmpdisk/data|ETCD_WAL_DIR=/mnt/tmp/wal
ETCD_FORCE_NEW_CLUSTER=false|ETCD_PROXY=off|ETCD_MAX_BACKUPS=0|ETCD_MAX_DAILY_BACKUPS=365
ETCD_LOG_PACKAGE_LEVELS=*=warn, raft=DEBUG
ETCD_LISTEN_METRICS_URLS=http://127.0.0.9:2379
ETCD_BACKUP_DIR=|ETCD_IF_BACKUPS_EXIST=
ETCD_BACKUP_DIR=S3://my.bucket/a b/|ETCD_BACKUP_S3_KMS_KEY=arn:aws:kms:eu-west-1:1:key/a-1
ETCD_DATA_DIR=data/a.etcd|ETCD_WAL_DIR=wal|ETCD_AUDIT_LOG_OUTPUT=audit
ETCD_LOG_OUTPUTS=Journal, /dev/stdout,journal.log,logs/member
ETCD_LOG_OUTPUTS=log|ETCD_ENABLE_LOG_ROTATION=yes|ETCD_LOG_ROTATION_CONFIG_JSON='{"maxage":7}'
ETCD_QUOTA_BACKEND_BYTES='1.5 GB'
ETCD_QUOTA_BACKEND_BYTES=-1|ETCD_BACKUP_CHANGES_INTERVAL=0|ETCD_AUTO_COMPACTION_RETENTION=0
ETCD_HEARTBEAT_INTERVAL=10|ETCD_ELECTION_TIMEOUT=2s|ETCD_AUTO_COMPACTION_RETENTION=72
ETCD_LISTEN_METRICS_URLS=HTTP://0.0.0.0:2381/,unix://metrics.sock
ETCD_CORS=https://a.example, http://[::1]:8080/|ETCD_HOST_WHITELIST=db,10.0.0.1,::1
TZ=UTC|https_proxy=http://proxy:3128|NO_PROXY=db|SSL_CERT_FILE=/ca.pem|MALLOC_ARENA_MAX=2
AWS_ACCESS_KEY_ID=key|AWS_SECRET_ACCESS_KEY=a$(b)/c|AWS_REGION=auto|AWS_CONFIG_FILE=~/config
AWS_ENDPOINT_URL=http://minio:9000/|AWS_ENDPOINT_URL_STS=https://sts.example.com"""


def environment(lines: str) -> dict[str, str]:
    """Return the default settings with these changes, which are separated by bars."""
    return settings.values(DEFAULTS | settings.parse(lines.replace("|", "\n").encode(), "file"))


def append(path: Path, line: str) -> None:
    path.parent.mkdir(exist_ok=True)
    with path.open("a") as file:
        file.write(f"{line}\n")


@pytest.mark.parametrize("lines", MISTAKES.splitlines())
def test_invalid_value_is_refused_by_name(lines: str) -> None:
    with pytest.raises(InitError, match=lines.rpartition("|")[2].partition("=")[0]):
        validate(environment(lines))


@pytest.mark.parametrize(("word", "forces"), BOOLEANS.items())
def test_no_spelling_forces_a_new_cluster_even_if_it_is_in_use(word: str, forces: bool) -> None:
    variables = environment(f"ETCD_FORCE_NEW_CLUSTER=' {word.title()}'")
    with pytest.raises(InitError, match="would remove the other") if forces else nullcontext():
        validate(variables, variables.items())


@pytest.mark.parametrize("lines", UNLIKELY.splitlines())
def test_value_that_a_member_accepts_causes_only_a_warning(lines: str) -> None:
    assert lines.rpartition("|")[2].partition("=")[0] in "".join(validate(environment(lines)))


@pytest.mark.parametrize("name", ["ETCD_AUDIT_KEY_PREFIXES", "ETCD_AUDIT_WRITE_PREFIXES"])
@pytest.mark.parametrize("text", ['"/a/","/b/"', "'/a/','/b/'", "/a/ /b/", "“/a/”"])
def test_audit_prefix_with_quotes_or_spaces_causes_a_warning(name: str, text: str) -> None:
    (warning,) = validate(environment(f"{name}={text}"))
    assert "separate prefixes with commas" in warning


def test_new_listener_cannot_take_the_port_of_a_wildcard_address_in_use() -> None:
    before = environment("ETCD_LISTEN_CLIENT_URLS=https://0.0.0.0:2379")
    after = before | {"ETCD_LISTEN_METRICS_URLS": "http://localhost:2379"}
    with pytest.raises(InitError, match="also uses port 2379"):
        validate(after, before.items(), is_lenient=True)


@pytest.mark.slow
def test_misnamed_file_of_a_member_causes_a_warning_unless_an_editor_left_it(capsys) -> None:
    assert command.main(["a=db"]) == 0
    misnamed = ["A.env", "a", "a.env.txt", "b.env"]
    for name in (*misnamed, "a.env~", "#a.env#", "a.env.bak", ".a.env.swp"):
        append(SHARED.parent / "members" / name, "ETCD_LOG_LEVEL=debug")
    assert command.main(["renew"]) == 0
    warnings = [line for line in capsys.readouterr().out.splitlines() if "has no effect" in line]
    assert [Path(line.split()[1]).name for line in warnings] == misnamed
    assert all(line.endswith("shared.env, members/a.env.") for line in warnings)


@pytest.mark.parametrize("lines", ORDINARY.splitlines())
def test_ordinary_value_is_accepted_without_a_warning(lines: str) -> None:
    assert validate(environment(lines)) == []


@pytest.mark.parametrize(
    "line",
    [
        *(f"ETCD_BACKUP_DIR={path}" for path in ("/tmp", "//var/tmp/b/", "/run/b", "/dev/shm/b")),
        *("ETCD_DATA_DIR=/tmp/data", "ETCD_WAL_DIR=/dev/shm/wal"),
        *("ETCD_AUDIT_LOG_OUTPUT=/var/tmp/audit", "ETCD_LOG_OUTPUTS=stderr, /tmp/member.log"),
    ],
)
def test_temporary_directory_is_accepted_for_trials_with_a_warning(line: str) -> None:
    (warning,) = validate(environment(line))
    assert warning.startswith(f"{line}: a restart deletes this directory")


@pytest.mark.slow
@pytest.mark.every_build
def test_default_of_every_flag_is_accepted() -> None:
    for flag in FLAGS.values():
        if flag.environment and flag.environment not in DEFAULTS:
            assert validate(environment("") | {flag.environment: flag.default}) == []


def test_every_size_and_duration_has_a_plausible_range() -> None:
    for flag in FLAGS.values():
        has_unit = flag.unit or flag.kind is Kind.DURATION
        if has_unit and flag.support is Support.WORKS and not flag.name.startswith("proxy-"):
            with suppress(InitError):  # The member refuses some of them.
                assert validate(
                    environment(f"{flag.environment}={10**15}{'' if flag.unit else 's'}")
                )


def test_s3_needs_no_boto3_on_the_administrators_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "boto3", None)
    assert validate(environment("ETCD_BACKUP_DIR=s3://bucket")) == []


def test_relative_paths_start_at_the_members_home_wherever_the_command_runs() -> None:
    Path.cwd().rmdir()
    (warning,) = validate(environment("ETCD_BACKUP_DIR=./a.etcd/backups"))
    assert "both would be lost together" in warning


@pytest.mark.parametrize("location", BAD_LOCATIONS)
def test_flag_and_folder_refuse_the_same_locations(
    location: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert command.main(["a=db", f"--backup-dir={location}"]) == 1
    assert "invalid --backup-dir" in capsys.readouterr().err
    assert not SHARED.exists()
    with pytest.raises(InitError, match="ETCD_BACKUP_DIR"):
        validate(environment(f"ETCD_BACKUP_DIR='{location}'"))


@pytest.mark.slow
def test_flag_is_quoted_for_systemd() -> None:
    assert command.main(["a=db", "--backup-dir=/mnt/ann's #1"]) == 0
    assert """ETCD_BACKUP_DIR="/mnt/ann's #1"\n""" in SHARED.read_text()


@pytest.mark.slow
@pytest.mark.parametrize("file", [SHARED, SHARED.parent / "members/a.env"])
def test_mistake_reaches_no_members_folder_until_it_is_corrected(
    file: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert command.main(["a=db"]) == 0
    append(file, "ETCD_BACKUP_DIR=nas:/exports")
    assert command.main(["renew"]) == 1
    assert str(file) in capsys.readouterr().err
    assert "nas" not in Path("cluster/a/pyetcd.env").read_text()
    append(file, "ETCD_BACKUP_DIR=/mnt/nas")
    assert command.main(["renew"]) == 0
    assert "=/mnt/nas\n" in Path("cluster/a/pyetcd.env").read_text()


@pytest.mark.slow
@pytest.mark.parametrize("is_folder_deleted", [False, True])
@pytest.mark.parametrize("line", ["ETCD_BACKUP_DIR=backups", "ETCD_QUOTA_BACKEND_BYTES=1000"])
def test_unlikely_value_from_an_earlier_release_keeps_working_with_a_warning(
    line: str, is_folder_deleted: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    assert command.main(["a=db"]) == 0
    append(SHARED, line)
    assert command.main(["renew"]) == 1
    with pytest.MonkeyPatch.context() as earlier_release:
        earlier_release.setattr("pyetcd.deployment.overrides.validate", lambda *_: [])
        assert command.main(["renew"]) == 0
    if is_folder_deleted:
        shutil.rmtree("cluster/a")
    capsys.readouterr()
    assert command.main(["add", "b=db2"]) == 0
    assert f"Warning: {line}: " in capsys.readouterr().out
    append(SHARED, f"{line}0")
    assert command.main(["renew"]) == 1


@pytest.mark.slow
def test_mistake_from_an_earlier_release_does_not_prevent_a_renewal(capsys) -> None:
    assert command.main(["a=db"]) == 0
    append(SHARED, "ETCD_BACKUP_DIR=nas:/a")
    with pytest.MonkeyPatch.context() as earlier_release:
        earlier_release.setattr("pyetcd.deployment.overrides.validate", lambda *_: [])
        assert command.main(["renew"]) == 0
    assert command.main(["renew"]) == 0
    assert "Warning: ETCD_BACKUP_DIR=nas:/a" in capsys.readouterr().out
    append(SHARED, "ETCD_BACKUP_DIR=nas:/b")
    assert command.main(["renew"]) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        *("ETCD_ADVERTISE_CLIENT_URLS=https://lb:2379", "ETCD_NAME=b"),
        *("ETCD_UNSUPPORTED_ARCH=arm64", "ETCD_FORCE_NEW_CLUSTER=true"),
    ],
)
def test_setting_that_only_apply_refuses_does_not_prevent_a_revocation(line: str, capsys) -> None:
    assert command.main(["a=db", "b=db2"]) == 0
    append(SHARED, line)
    assert command.main(["revoke", "admin"]) == 0
    assert line.partition("=")[0] in capsys.readouterr().out


@pytest.mark.parametrize(
    ("location", "is_mistake"),
    [("nas:/b", True), ("s3:/b", True), ("s3://b", False), ("/a:b", False), ("C:\\b", False)],
)
def test_member_that_is_started_by_hand_warns_about_a_remote_path(
    location: str, is_mistake: bool
) -> None:
    notes = parse([f"--backup-dir={location}"], {}).notes
    assert any("a local directory with that name" in note.text for note in notes) is is_mistake
