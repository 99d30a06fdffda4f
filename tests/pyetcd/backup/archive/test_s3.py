"""Backups in a real S3 server, behind a link that can fail or stall."""

import errno
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest

from pyetcd.backup.archive import schedule
from pyetcd.backup.archive.catalog import Catalog
from pyetcd.backup.archive.choice.best_copy import read_archive
from pyetcd.backup.archive.location import Location, open_location, write_file
from pyetcd.backup.archive.markers import list_markers
from pyetcd.backup.newest import find_newest
from pyetcd.base.parsers.backup_location import S3Url
from pyetcd.config import ConfigError, parse
from pyetcd.ctl.main import run
from pyetcd.testing import Server
from scripts.harness.processes import free_port, wait_for
from scripts.harness.s3_server import BUCKET, isolate_aws, needs_s3, s3_server
from tests.pyetcd.backup.archive.bad_link import BadLink
from tests.pyetcd.backup.archive.machines import ctl
from tests.pyetcd.backup.archive.simulated import BackedUpCluster, Storage
from tests.pyetcd.backup.archive.waiting import metric, wait_until_shipped

pytestmark = pytest.mark.timeout(150)


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with s3_server(tmp_path_factory.mktemp("s3"), free_port()) as url:
        yield url


@pytest.fixture
def link(endpoint: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[BadLink]:
    relay = BadLink(endpoint)
    monkeypatch.setenv("AWS_ENDPOINT_URL", relay.url)
    yield relay
    relay.close()


@pytest.fixture
def bucket(link: BadLink, request: pytest.FixtureRequest) -> Location:
    return open_location(S3Url(BUCKET, f"a b/{request.node.name}"), backoff=False)


@pytest.mark.slow
@needs_s3
def test_listings_are_complete_across_pages(
    bucket: Location, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyetcd.backup.archive.s3._PAGE_KEYS", 2)
    names = list("abc")
    for name in names:
        for path in (f"files/{name}", f"folders/{name}/x"):
            write_file(bucket.upload(path, 1, 0), [b"x"])
    assert bucket.files("files") == dict.fromkeys(names, 1)
    assert list(bucket.files("files", after="a")) == names[1:]
    assert bucket.folders("folders") == names
    assert bucket.files() == {}
    bucket.delete("files/a")
    assert list(bucket.files("files")) == names[1:]


@pytest.mark.slow
@needs_s3
def test_large_file_is_invisible_until_its_last_part_has_arrived(
    bucket: Location, link: BadLink
) -> None:
    data = Random(1).randbytes(6 << 20)
    failed = bucket.upload("big", len(data), 0)
    failed.write(data)
    link.is_down = True
    with pytest.raises(OSError, match="big"):
        failed.commit()
    link.is_down = False
    failed.abort()
    assert bucket.files() == {}
    assert not bucket._client.list_multipart_uploads(Bucket=BUCKET).get("Uploads")

    write_file(bucket.upload("big", len(data), 0), [data[:100], data[100:]])
    with bucket.local_copy("big") as path:
        assert path.read_bytes() == data
    assert bucket.read("big", len(data) - 3, 10) == data[-3:]
    assert bucket.read("big", len(data) + 1, 10) == b""
    with pytest.raises(FileNotFoundError):
        bucket.read("missing", 0, 1)


@pytest.mark.slow
@needs_s3
def test_member_serves_during_outages_and_slow_uploads_and_loses_nothing(
    bucket: Location, link: BadLink, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    flags = f"--backup-dir={bucket}", "--backup-interval=87600h", "--backup-changes-interval=100ms"
    with Server(*flags) as server:
        wait_until_shipped(server)
        link.is_down = True
        server.client.put("during the outage", "v")
        wait_for(lambda: metric(server, "failures_total"))
        link.is_down, link.is_stalling = False, True
        wait_for(lambda: link.has_stalled)
        covered = metric(server, "changes_last_success_timestamp_seconds")
        for number in range(20):
            server.client.put(f"during the upload {number}", "v")
        assert metric(server, "changes_last_success_timestamp_seconds") == covered
        link.is_stalling = False
        wait_until_shipped(server)
    restored = read_archive(bucket)
    assert (restored.data[2].store.key_count, restored.problems) == (21, [])
    assert run(["snapshot", "status", str(bucket)]) == 0
    file = f"{bucket}/{restored.backup.name.file}"
    assert run(["snapshot", "restore", file, "--data-dir", str(tmp_path)]) == 0
    assert f"there are no keys in {file}" in capsys.readouterr().out


@pytest.mark.slow
@needs_s3
def test_stop_marker_in_a_bucket_allows_a_planned_move(
    bucket: Location, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(schedule, "_MARKER_SECONDS", 60)
    move = "snapshot", "restore", bucket, "--bump-revision=0", "--data-dir", tmp_path
    with Server(f"--backup-dir={bucket}", "--backup-changes-interval=100ms") as server:
        server.client.put("key", "v")
        wait_until_shipped(server)
        wait_for(lambda: list_markers(bucket))
        assert "still running" in ctl(*move).err
        server.stop()
        (marker,) = list_markers(bucket)
        assert marker.stop is not None
        moved = ctl(*move)
    assert (moved.status, "restored 1 key " in moved.out) == (0, True), moved.err


@pytest.mark.slow
@needs_s3
def test_wrong_bucket_prefix_or_credentials_get_a_clear_error(
    endpoint: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def error_of(url: str) -> str:
        assert run(["snapshot", "status", url]) == 1
        return capsys.readouterr().err

    assert "has no backups" in error_of(f"s3://{BUCKET}/nothing")
    assert "nosuchbucket" in error_of("s3://missing/a").lower()
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    assert "signaturedoesnotmatch" in error_of(f"s3://{BUCKET}/a").lower()


@pytest.mark.slow
@needs_s3
def test_bucket_with_object_lock_accepts_uploads_and_hides_deleted_files(link: BadLink) -> None:
    bucket = open_location(S3Url("locked", "a"))
    bucket._client.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
    bucket._client.put_object_lock_configuration(
        Bucket="locked", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
    )
    # SeaweedFS verifies this header, but unlike S3 does not insist on it.
    link.rejects = "PUT (?!.*Content-MD5)", 400, "InvalidRequest"
    sizes = {"small": 10, "multipart": 6 << 20}
    for name, size in sizes.items():
        write_file(bucket.upload(name, size, 0), [bytes(size)])
    assert bucket.files() == sizes
    bucket.delete("small")
    assert list(bucket.files()) == ["multipart"]
    with pytest.raises(FileNotFoundError):
        bucket.read("small", 0, 1)


@pytest.mark.slow
@needs_s3
def test_directory_bucket_gets_no_md5_header() -> None:
    bucket = open_location(S3Url("fast--use1-az4--x-s3", "a"))
    bucket._kept._client = Mock()
    write_file(bucket.upload("a", 1, 0), [b"x"])
    assert bucket._client.put_object.call_args.kwargs.keys() == {"Bucket", "Key", "Body"}


@pytest.mark.slow
@needs_s3
def test_member_backs_up_to_a_bucket_that_demands_encryption(
    bucket: Location, link: BadLink, caplog: pytest.LogCaptureFixture
) -> None:
    link.rejects = "PUT (?!.*x-amz-server-side-encryption: AES256)", 403, "AccessDenied"
    with pytest.raises(OSError, match="AccessDenied"):
        write_file(bucket.upload("a", 1, 0), [b"x"])
    flags = "--backup-s3-encryption=AES256", "--backup-changes-interval=100ms"
    with Server(f"--backup-dir={bucket}", *flags) as server:
        wait_until_shipped(server)
        server.client.put("secret", "v")
        wait_until_shipped(server)
        assert metric(server, "failures_total") == 0
    assert read_archive(bucket).data[2].store.key_count == 1
    assert "did not confirm" not in caplog.text


@pytest.mark.slow
@needs_s3
@pytest.mark.parametrize("confirmed", ["aws:kms", None])
def test_single_and_multipart_uploads_request_the_kms_key(
    confirmed: str | None, caplog: pytest.LogCaptureFixture
) -> None:
    backups = parse(["--backup-dir=s3://bucket", "--backup-s3-kms-key=alias/etcd"], {}).backups
    bucket = open_location(backups.directory, encryption=backups.encryption)
    bucket._kept._client = client = Mock()
    creations = client.put_object, client.create_multipart_upload
    for operation in (*creations, client.upload_part):
        operation.return_value = {"ServerSideEncryption": confirmed, "UploadId": "1", "ETag": "e"}
    for size in (1, 6 << 20):
        write_file(bucket.upload("a", size, 0), [bytes(size)])
    wanted = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "alias/etcd"}
    for operation in creations:
        assert wanted.items() <= operation.call_args.kwargs.items()
    # S3 rejects these headers on the parts.
    assert wanted.keys().isdisjoint(client.upload_part.call_args.kwargs)
    assert caplog.text.count("did not confirm aws:kms encryption") == (0 if confirmed else 1)
    assert bucket.is_unencrypted == (not confirmed)
    client.put_object.return_value = {"ServerSideEncryption": "aws:kms"}
    write_file(bucket.upload("a", 1, 0), [b"x"])
    assert not bucket.is_unencrypted


@pytest.mark.parametrize(
    ("flags", "error"),
    [
        ("--backup-dir=/b --backup-s3-kms-key=k", "cannot encrypt the directory /b"),
        ("--backup-dir=s3://b --backup-s3-kms-key=k --backup-s3-encryption=AES256", "no KMS key"),
    ],
)
def test_encryption_that_cannot_work_is_refused(flags: str, error: str) -> None:
    pytest.importorskip("boto3")
    with pytest.raises(ConfigError, match=error):
        parse(flags.split(), {})


@pytest.mark.slow
@needs_s3
def test_credentials_file_can_be_rotated_repeatedly_without_errors(
    bucket: Location, link: BadLink, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    key, secret = os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"]
    file = tmp_path / "credentials"
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(file))
    with pytest.raises(OSError, match="Unable to locate credentials"):
        bucket.files()
    file.write_text(f"[default]\naws_access_key_id={key}\naws_secret_access_key={secret}\n")
    write_file(bucket.upload("a", 1, 0), [b"x"])

    def download() -> bytes:
        with bucket.local_copy("a") as path:
            return path.read_bytes()

    def reject(code: str) -> None:
        """Reject the current client, and no later one."""
        file.write_text(f"{file.read_text()}# rotated\n")
        bucket._client.meta.events.register(
            "before-send", lambda request, **_: request.headers.update({"Outdated": "yes"})
        )
        link.rejects = "GET .*Outdated: yes", 403, code

    reject("ExpiredToken")
    assert bucket.files() == {"a": 1}
    reject("InvalidAccessKeyId")
    assert bucket.read("a", 0, 1) == b"x"
    reject("AccessDenied")
    assert download() == b"x"
    client = bucket._client
    bucket.delete("a")
    with pytest.raises(FileNotFoundError):
        download()
    assert bucket._client is client


@pytest.fixture(scope="module")
def saved() -> Storage:
    """Several full backups with changes, and 30 keys in the end."""
    with BackedUpCluster(1, interval=3) as cluster:
        cluster.write(6)
        cluster.run(2)
    return cluster.storage


@pytest.fixture
def backups(bucket: Location, saved: Storage) -> list[str]:
    """The names of the full backups, after copying all files to the bucket."""
    for name, data in saved.content.items():
        write_file(bucket.upload(name, len(data), 0), [data])
    return [backup.name.file for backup in saved.backups]


@pytest.mark.slow
@needs_s3
def test_inaccessible_old_backup_does_not_prevent_a_restore(
    bucket: Location, backups: list[str], link: BadLink
) -> None:
    errors = (403, "InvalidObjectState"), (403, "AccessDenied"), (400, "KMS.DisabledException")
    for status, code in errors:
        link.rejects = rf"GET [^ ?]*{backups[0]} ", status, code
        (reason,) = Catalog(bucket).read().unreadable.values()
        assert code in reason
        restored = read_archive(bucket)
        assert (restored.data[2].store.key_count, restored.problems) == (30, [])


@pytest.mark.slow
@needs_s3
def test_restore_never_silently_omits_archived_data(
    bucket: Location, backups: list[str], link: BadLink, saved: Storage
) -> None:
    link.rejects = rf"GET [^ ?]*({'|'.join(backups[1:])}) ", 403, "InvalidObjectState"
    assert find_newest(Catalog(bucket)).path.endswith(backups[-1])
    assert read_archive(bucket).data[2].store.key_count == 30
    for name in saved.changes:
        bucket.delete(name)
    assert any(backups[-1] in problem for problem in read_archive(bucket).problems)
    for name in saved.changes:
        write_file(bucket.upload(name, 0, 0), [saved.content[name]])
    link.rejects = rf"GET [^ ?]*({'|'.join(backups[1:])}|\.changes) ", 403, "InvalidObjectState"
    with pytest.raises(PermissionError, match="InvalidObjectState"):
        read_archive(bucket)
    link.rejects = None
    assert read_archive(bucket).problems == []


@pytest.mark.slow
@needs_s3
@pytest.mark.usefixtures("backups")
def test_policy_that_denies_all_reads_is_an_error(bucket: Location, link: BadLink) -> None:
    """Otherwise, members would find no backup, and save one after another without deleting any."""
    link.rejects = r"GET [^ ?]*\.db ", 403, "AccessDenied"
    with pytest.raises(OSError, match="AccessDenied") as raised:
        Catalog(bucket).read()
    assert raised.value.errno == errno.EIO


@pytest.mark.slow
@needs_s3
def test_single_backup_is_restored_without_permission_to_list(
    bucket: Location,
    backups: list[str],
    link: BadLink,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    link.rejects = r"GET [^ ]*list-type=2", 403, "AccessDenied"
    assert run(["snapshot", "restore", f"{bucket}/{backups[-1]}", f"--data-dir={tmp_path}"]) == 0
    assert "cannot read the other backups" in capsys.readouterr().err


def test_missing_optional_dependency_is_reported(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    isolate_aws(monkeypatch, f"http://127.0.0.1:{free_port()}")
    monkeypatch.setitem(sys.modules, "boto3", None)
    monkeypatch.delitem(sys.modules, "pyetcd.backup.archive.s3", raising=False)
    monkeypatch.delitem(sys.modules, "pyetcd.backup.archive.s3_client", raising=False)
    with pytest.raises(ConfigError, match="pip install boto3"):
        parse(["--backup-dir=s3://bucket"], {})
    assert run(["snapshot", "restore", "s3://bucket", "--data-dir", str(tmp_path)]) == 1
    assert "pipx inject pyetcd-server boto3" in capsys.readouterr().err
    assert run(["snapshot", "save", "s3://bucket/file"]) != 0
    assert "writes a local file" in capsys.readouterr().err
