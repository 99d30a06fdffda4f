"""`pyetcd apply` tries changed backup settings from the machines before it restarts a member."""

import json
import os
import pwd
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from pyetcd.deployment.apply import check_backups
from scripts.harness.processes import free_port
from scripts.harness.releases import PREVIOUS, RELEASES, ROOT, extract, interpreter
from scripts.harness.s3_server import BUCKET, needs_s3, s3_server
from tests.pyetcd.backup.archive.bad_link import BadLink
from tests.pyetcd.deployment.apply.lab import Lab

pytestmark = pytest.mark.slow

USER = pwd.getpwuid(os.getuid()).pw_name


def problem(new: dict[str, str], *old: str, process: int = 0, sources: Path = ROOT) -> str:
    command = [*interpreter(sources), check_backups.__file__, USER, str(process)]
    settings = json.dumps({"old": old, "new": new | {"AWS_EC2_METADATA_DISABLED": "true"}})
    done = subprocess.run(command, input=settings, capture_output=True, text=True)
    assert done.returncode == done.stderr.startswith("cannot save backups to"), done.stderr
    return done.stderr


@pytest.mark.parametrize("release", ["current", PREVIOUS])
def test_a_directory_must_exist_and_stays_empty(tmp_path: Path, release: str) -> None:
    sources = ROOT if release == "current" else extract(RELEASES[release])
    if sources is None:
        pytest.skip(f"git does not have release {release}")
    variables = {"ETCD_BACKUP_DIR": str(tmp_path / "backups")}
    assert "No such file" in problem(variables, sources=sources)
    (tmp_path / "backups").mkdir()
    assert (problem(variables, sources=sources), os.listdir(tmp_path / "backups")) == ("", [])


@pytest.fixture
def link(tmp_path: Path) -> Iterator[BadLink]:
    with s3_server(tmp_path, free_port()) as url, closing(BadLink(url)) as relay:
        yield relay


@needs_s3
@pytest.mark.timeout(150)
def test_a_bucket_must_allow_listing_and_writing_with_the_members_key(link: BadLink) -> None:
    variables = {"ETCD_BACKUP_DIR": f"s3://{BUCKET}/a", "AWS_ENDPOINT_URL": link.url}
    # This stands for a member that has its credentials from systemd.
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as member:
        for method in ("GET", "PUT", "DELETE"):
            link.rejects = method, 403, "AccessDenied"
            found = problem(variables, process=member.pid)
            assert found == "" if method == "DELETE" else "AccessDenied" in found
        deleted = "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"
        assert "credentials" in problem(variables, *deleted, process=member.pid)


@pytest.mark.parametrize(
    "line", ["ETCD_BACKUP_DIR=/mnt/b", "AWS_PROFILE=b", "https_proxy=http://proxy.test"]
)
def test_no_member_is_changed_until_all_machines_can_save_backups(lab: Lab, line: str) -> None:
    lab.deploy()
    lab.set("ETCD_BACKUP_DIR=s3://bucket")
    lab.apply()
    lab.set(line)
    lab.world.host(1).reaches_backups = False
    result = lab.fail("--allow-downtime --take-over")
    assert "before any member was changed" in result.output
    assert {event.split()[0] for event in result.events} == {"claim", "prepare", "try_backups"}
    lab.world.host(1).reaches_backups = True
    lab.apply()
    lab.check_converged()


@pytest.mark.parametrize(
    ("line", "flags"),
    [
        ("ETCD_MAX_BACKUPS=3", ""),
        ("AWS_PROFILE=b", ""),
        ("ETCD_BACKUP_DIR=\nETCD_IF_BACKUPS_EXIST=", ""),
        ("ETCD_BACKUP_DIR=/mnt/b", "--ignore-health"),
    ],
)
def test_a_broken_location_hinders_no_other_change(lab: Lab, line: str, flags: str) -> None:
    lab.deploy()
    lab.world.host(1).reaches_backups = False
    lab.set(line)
    lab.apply(flags)
