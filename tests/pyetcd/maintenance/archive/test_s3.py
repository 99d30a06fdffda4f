"""Backups in a real S3 server, behind a link that can fail or stall."""

import asyncio
import sys
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from pyetcd.config import ConfigError, parse
from pyetcd.ctl.main import run
from pyetcd.maintenance.archive.location import Location, open_location, write_file
from pyetcd.maintenance.archive.replay import read_archive
from pyetcd.parsers.backup_location import S3Url
from pyetcd.testing import Server
from pyetcd.testing.relay import Link, Relay, copy, read, write
from tests.cluster.processes import free_port
from tests.pyetcd.maintenance.archive.test_members import metric, until, wait_until_shipped
from tests.s3_server import BUCKET, isolate_aws, needs_s3, s3_server

pytestmark = pytest.mark.timeout(150)


class BadLink(Relay):
    """Can drop connections, or hold back the bodies of uploads."""

    is_down = False
    is_stalling = False
    has_stalled = False

    async def directions(self, link: Link):
        return self._requests(link), copy(link.answers, link.client)

    async def _requests(self, link: Link) -> None:
        while True:
            data = await read(link.requests)
            while self.is_stalling and data.startswith(b"PUT "):
                self.has_stalled = True
                await asyncio.sleep(0.01)
            if self.is_down:
                raise EOFError
            await write(link.server, data)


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
    return open_location(S3Url(BUCKET, f"a b/{request.node.name}"))


@pytest.mark.slow
@needs_s3
def test_listings_are_complete_across_pages(
    bucket: Location, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyetcd.maintenance.archive.s3._PAGE_KEYS", 2)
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
    with Server(f"--backup-dir={bucket}", "--backup-changes-interval=100ms") as server:
        wait_until_shipped(server)
        link.is_down = True
        server.client.put("during the outage", "v")
        until(lambda: metric(server, "failures_total"))
        link.is_down, link.is_stalling = False, True
        until(lambda: link.has_stalled)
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


def test_missing_extra_is_named(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    isolate_aws(monkeypatch, f"http://127.0.0.1:{free_port()}")
    monkeypatch.setitem(sys.modules, "boto3", None)
    monkeypatch.delitem(sys.modules, "pyetcd.maintenance.archive.s3", raising=False)
    with pytest.raises(ConfigError, match=r"pyetcd-server\[s3\]"):
        parse(["--backup-dir=s3://bucket"], {})
    assert run(["snapshot", "restore", "s3://bucket", "--data-dir", str(tmp_path)]) == 1
    assert "pyetcd-server[s3]" in capsys.readouterr().err
    assert run(["snapshot", "save", "s3://bucket/file"]) != 0
    assert "writes a local file" in capsys.readouterr().err
