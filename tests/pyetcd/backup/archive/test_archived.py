"""`snapshot status` in a bucket whose lifecycle rule archives old objects."""

from pathlib import Path

import pytest

from pyetcd.backup.archive.location import open_location, write_file
from pyetcd.base.parsers.backup_location import S3Url
from scripts.harness.processes import free_port
from scripts.harness.s3_server import BUCKET, needs_s3, s3_server
from tests.pyetcd.backup.archive.bad_link import BadLink
from tests.pyetcd.backup.archive.machines import ctl
from tests.pyetcd.backup.archive.simulated import BackedUpCluster


@pytest.mark.slow
@pytest.mark.timeout(150)
@needs_s3
def test_status_fails_only_if_the_restore_needs_an_archived_object(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    with BackedUpCluster(1, interval=3) as cluster:
        cluster.write(7)
        cluster.run(1)
    oldest, second, *_ = (backup.name for backup in cluster.storage.backups)
    with s3_server(tmp_path, free_port()) as url, monkeypatch.context() as patch:
        link = BadLink(url)
        request.addfinalizer(link.close)
        patch.setenv("AWS_ENDPOINT_URL", link.url)
        bucket = open_location(S3Url(BUCKET, "production"))
        for name, data in cluster.storage.content.items():
            write_file(bucket.upload(name, len(data), 0), [data])
        for pattern, code, status in [
            (rf"{oldest.stem}[^ ?]*", "InvalidObjectState", 0),
            (rf"(?<!{oldest.stem})\.(db|changes)", "InvalidObjectState", 1),
            (oldest.file, "KMS.DisabledException", 1),
        ]:
            link.rejects = rf"GET [^ ?]*{pattern} ", 403, code
            outcome = ctl("snapshot", "status", bucket)
            assert outcome.status == status, outcome.err
            if status == 0:
                assert "not verified, because they are archived: " in outcome.err
                assert second.file in outcome.out
