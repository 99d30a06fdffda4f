"""Reading and deleting in an unreliable S3 store, and in directory buckets."""

import asyncio
import json
import ssl
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, nullcontext
from pathlib import Path
from random import Random
from unittest.mock import MagicMock, Mock

import pytest
import trustme

from pyetcd.backup.archive.branches import Branches
from pyetcd.backup.archive.catalog import Catalog, Name
from pyetcd.backup.archive.changes import ChangeFile, Position, read_ahead
from pyetcd.backup.archive.location import Location, open_location
from pyetcd.backup.archive.markers import Marker, list_markers, save_marker
from pyetcd.backup.auto_restore import AutoRestore
from pyetcd.backup.creating import SKIPPED_REVISIONS
from pyetcd.base.parsers.backup_location import S3Url
from pyetcd.config import parse
from scripts.harness.s3_server import isolate_aws
from tests.pyetcd.backup.archive.machines import ctl
from tests.pyetcd.backup.archive.s3_stand_in import Request, Response, StandIn, error
from tests.pyetcd.backup.archive.simulated import BackedUpCluster, Storage
from tests.pyetcd.backup.sample_member import IDENTITY

pytestmark = pytest.mark.slow

S3 = "pyetcd.backup.archive.s3"
URL = S3Url("bucket", "")
DATA = Random(1).randbytes(200_000)


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> Iterator[StandIn]:
    pytest.importorskip("boto3")
    with closing(StandIn()) as server:
        isolate_aws(monkeypatch, server.url)
        monkeypatch.setattr(f"{S3}_retries._FIRST_DELAY_SECONDS", 1e-5)
        monkeypatch.setattr(f"{S3}_retries._reached", set())
        server.objects["file"] = DATA
        yield server


@pytest.fixture(scope="module")
def saved() -> Storage:
    """Several full backups with changes, and 10 keys in the end."""
    with BackedUpCluster(1, interval=2) as cluster:
        cluster.write(2)
        cluster.run(1.5)
    return cluster.storage


def download(location: Location) -> bytes:
    with location.local_copy("file") as path:
        return path.read_bytes()


def test_commands_report_and_survive_failures_of_every_object(
    store: StandIn, saved: Storage, tmp_path: Path
) -> None:
    store.objects = saved.content
    counts: Counter[str] = Counter()

    def disturb(request: Request, response: Response) -> Response:
        counts[name := f"{request.key} {request.query}"] += 1
        broken = response._replace(cut_at=len(response.body) // 2)
        failures = [error(503, "SlowDown"), Response(0), broken]
        return failures[counts[name] - 1] if counts[name] <= len(failures) else response

    store.disturb = disturb
    restore = ctl("snapshot", "restore", URL, "--data-dir", tmp_path)
    assert (restore.status, "10 keys" in restore.out) == (0, True), restore
    counts.clear()
    status = ctl("snapshot", "status", URL)
    assert status.status == 0, status.err
    for outcome in (restore, status):
        assert outcome.err.startswith("Warning: s3://bucket: An error occurred (SlowDown)")
        assert "s (attempt 4 of 10)" in outcome.err
        assert "max retries" not in outcome.err


def test_download_resumes_for_as_long_as_it_makes_progress(
    store: StandIn, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "2")
    store.disturb = lambda _, response: response._replace(cut_at=70_000)
    bucket = open_location(URL)
    assert download(bucket) == DATA
    first, *resumed = store.requests
    spans = [request.headers["Range"] for request in resumed]
    assert spans == ["bytes=70000-", "bytes=140000-"]
    assert {request.headers["If-Match"] for request in resumed} == {store.get(first).etag}
    assert bucket.read("file", 5, 150_000) == DATA[5:150_005]


def test_stalled_download_is_resumed(store: StandIn, monkeypatch: pytest.MonkeyPatch) -> None:
    config = pytest.importorskip("botocore.config").Config(read_timeout=0.3)
    monkeypatch.setattr(f"{S3}._CONFIG", config)
    store.disturb = lambda _, response: response._replace(cut_at=150_000, stalls=True)
    assert download(open_location(URL)) == DATA
    assert "Range" in store.requests[-1].headers


@pytest.mark.parametrize(
    ("ignored", "replacement"),
    [("", DATA[::-1]), ("If-Match", DATA[::-1]), ("If-Match", b"short"), ("Range", DATA)],
    ids=["replaced", "condition ignored", "shortened", "range ignored"],
)
def test_download_starts_over_if_the_rest_would_not_match(
    store: StandIn, ignored: str, replacement: bytes
) -> None:
    def disturb(_: Request, response: Response) -> Response:
        store.objects["file"] = replacement
        return response._replace(cut_at=1000) if len(store.requests) == 1 else response

    store.disturb, store.ignored_headers = disturb, {ignored}
    assert download(open_location(URL)) == replacement


def test_listing_continues_at_the_page_that_failed(
    store: StandIn, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(f"{S3}._PAGE_KEYS", 1)
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "2")
    store.objects = dict.fromkeys("abcd", b"x")
    failure = error(500, "InternalError")
    store.disturb = lambda _, response: failure if len(store.requests) % 2 else response
    assert list(open_location(URL).files(after="a")) == list("bcd")


@pytest.mark.parametrize(
    ("failure", "variable", "backoff", "requests"),
    [
        (error(503, "SlowDown"), "", True, 10),
        (error(429, "TooManyRequests"), "12", True, 12),
        (error(400, "RequestTimeout"), "3", True, 3),
        (error(502, "BadGateway"), "1", True, 1),
        (error(404, "NoSuchBucket"), "", True, 1),
        (error(501, "NotImplemented"), "", True, 1),
        # The second request uses credentials that were read again.
        (error(403, "SignatureDoesNotMatch"), "", True, 1),
        (error(503, "SlowDown"), "12", False, 2),
    ],
)
def test_number_of_attempts_depends_on_the_error_and_the_settings(
    store: StandIn,
    monkeypatch: pytest.MonkeyPatch,
    failure: Response,
    variable: str,
    backoff: bool,
    requests: int,
) -> None:
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", variable)
    store.disturb = lambda *_: failure
    with pytest.raises(OSError, match="An error occurred"):
        open_location(URL, backoff=backoff).files()
    assert len(store.requests) == requests


def test_number_of_attempts_can_be_set_in_the_configuration_file(
    store: StandIn, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    (tmp_path / "config").write_text("[default]\nmax_attempts = 3\n")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    store.disturb = lambda *_: error(503, "SlowDown")
    with pytest.raises(OSError, match="SlowDown"):
        open_location(URL).files()
    assert len(store.requests) == 3


@pytest.mark.parametrize("failure", [error(503, "SlowDown"), None], ids=["error", "partial body"])
def test_endpoint_is_waited_for_once_it_has_sent_anything(
    store: StandIn, monkeypatch: pytest.MonkeyPatch, failure: Response | None
) -> None:
    def disturb(_: Request, response: Response) -> Response:
        failures = [failure or response._replace(cut_at=70_000), Response(0), Response(0)]
        return [*failures, response][len(store.requests) - 1]

    monkeypatch.setattr(f"{S3}_retries._UNREACHABLE_SECONDS", 0)
    store.disturb = disturb
    assert download(open_location(URL)) == DATA


@pytest.mark.usefixtures("store")
def test_invalid_number_of_attempts_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "0")
    with pytest.raises(OSError, match='invalid AWS_MAX_ATTEMPTS "0"'):
        open_location(URL).files()


def test_silent_endpoint_is_waited_for_only_if_it_has_responded_before(
    store: StandIn, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(f"{S3}_retries._UNREACHABLE_SECONDS", 0)
    store.disturb = lambda _, response: response if len(store.requests) in (3, 9) else Response(0)
    with pytest.raises(OSError, match="closed"):
        open_location(URL).files()
    assert len(store.requests) == 2
    for _ in range(2):
        assert list(open_location(URL).files()) == ["file"]


def test_status_stops_at_the_first_backup_for_which_the_store_stays_down(
    store: StandIn, saved: Storage
) -> None:
    store.objects = saved.content
    store.disturb = lambda request, response: error(503, "Down") if request.key else response
    assert ctl("snapshot", "status", URL).status == 1
    assert {request.key for request in store.requests} == {"", saved.backups[0].name.file}


def test_interruption_does_not_wait_for_prefetched_files() -> None:
    storage, released = Storage(), threading.Event()
    storage.read = lambda *_: released.wait(10) and b""
    with closing(read_ahead([(storage, ChangeFile(1, Position(1, 1), "a", 1))])) as contents:
        _, content = next(contents)
    assert not content.done()
    released.set()


def test_automatic_restore_retries_until_the_member_is_stopped(
    store: StandIn,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(f"{S3}_retries._FIRST_DELAY_SECONDS", 20)
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "2")
    store.disturb = lambda *_: error(503, "SlowDown")
    config = parse([f"--backup-dir={URL}", f"--data-dir={tmp_path}"], {})

    async def restore_and_stop() -> None:
        restore = asyncio.create_task(AutoRestore(config, config.backups).restore(IDENTITY))
        while "retrying" not in caplog.text:
            assert not restore.done()
            await asyncio.sleep(0.01)
        restore.cancel()

    asyncio.run(restore_and_stop())
    assert len(store.requests) == 1


def test_directory_bucket_is_listed_like_any_other(
    store: StandIn, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(f"{S3}._PAGE_KEYS", 2)
    store.objects = {f"p/{path}": b"x" for name in "abcd" for path in (name, f"f/{name}/x")}
    bucket = open_location(S3Url("fast--use1-az4--x-s3", "p"))
    assert list(bucket.files(after="a")) == list("bcd")
    assert bucket.folders("f") == list("abcd")


def test_prefix_above_the_backups_is_not_skipped_as_empty(
    store: StandIn, saved: Storage, tmp_path: Path
) -> None:
    prefixes = ("old", "site/new")
    store.objects = {
        f"{prefix}/{name}": data for prefix in prefixes for name, data in saved.content.items()
    }
    for command in (["status"], ["restore", "--data-dir", str(tmp_path / "new")]):
        failed = ctl("snapshot", *command, "s3://bucket/old", "s3://bucket/site")
        assert failed.status == 1
        assert "pass s3://bucket/site/new instead" in failed.err
        assert ctl("snapshot", *command, "s3://bucket/old", "s3://bucket/empty").status == 0


@pytest.mark.parametrize("piece", [1, 4, 5, 12])
def test_upload_has_parts_of_equal_size_and_no_empty_one(piece: int) -> None:
    bucket, data = MagicMock(), b"abcdefghijkl"
    upload = pytest.importorskip(S3)._Upload(bucket, "name", 4)
    for start in range(0, len(data), piece):
        upload.write(data[start : start + piece])
    upload.commit()
    parts = [call.kwargs["Body"] for call in bucket.mock_calls if "Body" in call.kwargs]
    assert parts == [b"abcd", b"efgh", b"ijkl"]


def test_clients_share_one_description_of_the_api_without_its_documentation(store: StandIn) -> None:
    first, second = (open_location(URL)._client.meta.service_model for _ in range(2))
    assert first.metadata is second.metadata
    assert first.operation_model("PutObject").documentation == ""


@pytest.mark.parametrize("region", ["us-east-1", "cn-north-1", "us-gov-west-1"])
def test_compact_descriptions_give_the_same_endpoints(
    store: StandIn, monkeypatch: pytest.MonkeyPatch, region: str
) -> None:
    monkeypatch.delenv("AWS_ENDPOINT_URL")  # Creating a client sends no request.
    ours = pytest.importorskip(f"{S3}_client")._new_session()
    usual = pytest.importorskip("boto3").Session()
    for service in "s3", "sts", "sso", "sso-oidc":
        urls = {session.client(service, region).meta.endpoint_url for session in (ours, usual)}
        assert len(urls) == 1
        assert ours.get_available_regions(service) == usual.get_available_regions(service)
    assert ours.get_available_regions("ec2") == []


def test_client_is_kept_until_a_credential_process_returns_another_key(
    store: StandIn, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def issue(key: str) -> None:
        fields = {"Version": 1, "AccessKeyId": key, "SecretAccessKey": "secret"}
        (tmp_path / "key").write_text(json.dumps(fields))

    (tmp_path / "config").write_text(f"[default]\ncredential_process=cat {tmp_path}/key\n")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.setattr(f"{S3}_client.LOOKUP_SECONDS", 0)
    store.disturb = lambda request, response: (
        error(403, "ExpiredToken") if "=old/" in request.headers["Authorization"] else response
    )
    bucket = open_location(URL)
    with pytest.raises(OSError, match="retrieving credentials"):
        bucket.files()
    issue("old")
    client = bucket._client
    with pytest.raises(OSError, match="ExpiredToken"):
        bucket.files()
    assert bucket._client is client
    issue("new")
    assert list(bucket.files()) == ["file"]


def test_marker_counts_as_saved_although_the_old_one_cannot_be_deleted(
    store: StandIn, saved: Storage
) -> None:
    store.objects, bucket = dict(saved.content), open_location(URL)
    store.disturb = lambda request, response: (
        error(403, "AccessDenied") if request.method == "DELETE" else response
    )
    for _ in range(2):
        assert save_marker(bucket, Marker(1, 2, 3, None), None)
    store.disturb = lambda _, response: response
    save_marker(bucket, Marker(1, 2, 3, None), None)
    assert [marker.cluster_id for marker in list_markers(bucket)].count(2) == 1


def test_only_a_prefix_with_objects_is_evidence_of_another_cluster(
    store: StandIn, saved: Storage, tmp_path: Path
) -> None:
    folder, bucket = Name.create(2_000_000_000, 0xABC, "pruned").folder, open_location(URL)
    store.objects = saved.content | {f"{folder}/": b""}
    branches = Branches(bucket, Catalog(bucket).read())
    assert branches.highest_revisions(0).revision < SKIPPED_REVISIONS
    restored = ctl("snapshot", "restore", "s3://bucket", f"--data-dir={tmp_path}/data")
    assert (restored.status, "pruned" in restored.err) == (0, False)
    store.objects[f"{folder}/changes"] = b"x"
    assert branches.highest_revisions(0).revision > 2 * SKIPPED_REVISIONS


@pytest.mark.parametrize("prefix", ["", "a", "a/b"])
def test_location_lists_and_deletes_only_its_own_objects(store: StandIn, prefix: str) -> None:
    keys = {place + name for place in ("", "a/", "ab/", "a/b/") for name in ("x", "x2", "f/x")}
    store.objects, bucket = dict.fromkeys(keys, b"x"), open_location(S3Url("bucket", prefix))
    assert (list(bucket.files()), list(bucket.files("f"))) == (["x", "x2"], ["x"])
    bucket.delete("x")
    bucket.delete_folder("f")
    bucket.delete_abandoned(2e9)
    assert keys - store.objects.keys() == {f"{prefix}/x".lstrip("/")}


def test_failed_deletion_is_an_error_unless_the_object_is_gone(store: StandIn) -> None:
    """Pruning must stop there, or it would leave a gap."""
    bucket = open_location(URL)
    for status, code in (
        (404, "NoSuchKey"),
        (404, "NoSuchBucket"),
        (403, "AccessDenied"),
        (500, "InternalError"),
    ):
        store.disturb = Mock(return_value=error(status, code))
        with nullcontext() if code == "NoSuchKey" else pytest.raises(OSError, match=code):
            bucket.delete("file")


@pytest.mark.usefixtures("store")
@pytest.mark.parametrize("flaw", ["", "other CA", "other host"])
def test_store_needs_a_trusted_certificate_for_its_host(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, flaw: str
) -> None:
    trusted, tls = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    issuer = trustme.CA() if flaw == "other CA" else trusted
    issuer.issue_cert("other.example" if flaw == "other host" else "127.0.0.1").configure_cert(tls)
    trusted.cert_pem.write_to_path(tmp_path / "ca.pem")
    with closing(StandIn(tls)) as secure:
        isolate_aws(monkeypatch, secure.url)
        monkeypatch.setenv("AWS_CA_BUNDLE", str(tmp_path / "ca.pem"))
        with pytest.raises(OSError, match="SSL validation failed") if flaw else nullcontext():
            open_location(URL).files()
        assert bool(secure.requests) == (not flaw)
