"""A real S3 server on the loopback interface: SeaweedFS, which `.ci/run` installs."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import Final

import pytest

from scripts.harness.processes import free_port

_INSTALLED: Final = Path(__file__).parents[2] / "build" / "seaweedfs" / "bin"
WEED: Final = shutil.which("weed", path=_INSTALLED) or shutil.which("weed")
BUCKET: Final = "backups"
_KEY, _SECRET = "example-key", "example-secret"
# Creates the bucket, and returns when the server can store data.
_PREPARE: Final = f"""
import time, boto3, botocore.config
config = botocore.config.Config(retries=dict(total_max_attempts=1))
s3, deadline = boto3.client("s3", config=config), time.monotonic() + 90
while True:
    try:
        if not s3.list_buckets()["Buckets"]:
            s3.create_bucket(Bucket="{BUCKET}")
        s3.put_object(Bucket="{BUCKET}", Key="ready", Body=bytes(100_000))
        break
    except Exception:
        if time.monotonic() > deadline:
            raise
        time.sleep(0.2)
"""

needs_s3 = pytest.mark.skipif(
    WEED is None or find_spec("boto3") is None,
    reason="SeaweedFS or boto3 is missing: run `make seaweedfs`",
)


def isolate_aws(patch: pytest.MonkeyPatch, endpoint: str) -> None:
    """Make sure that boto3 uses test credentials, and contacts nothing but this endpoint."""
    for name in [variable for variable in os.environ if variable.startswith("AWS_")]:
        patch.delenv(name)
    for name, value in {
        "AWS_ENDPOINT_URL": endpoint,
        "AWS_ACCESS_KEY_ID": _KEY,
        "AWS_SECRET_ACCESS_KEY": _SECRET,
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": "missing-aws-config",
        "AWS_SHARED_CREDENTIALS_FILE": "missing-aws-credentials",
        "NO_PROXY": "*",
        "no_proxy": "*",
    }.items():
        patch.setenv(name, value)


@contextmanager
def s3_server(
    directory: Path,
    port: int,
    enter: Callable[[list[str]], list[str]] = list,
    host: str = "127.0.0.1",
) -> Iterator[str]:
    """Run the server with an empty bucket, set the variables for it, and yield its URL.

    `enter` wraps a command so that it runs in a network namespace.
    """
    directory.mkdir(exist_ok=True)
    credentials = [{"accessKey": _KEY, "secretKey": _SECRET}]
    user = {
        "name": "test",
        "credentials": credentials,
        "actions": ["Admin", "Read", "Write", "List"],
    }
    (directory / "s3.json").write_text(json.dumps({"identities": [user]}))
    command = [str(WEED), "server", "-dir=.", f"-ip={host}", f"-ip.bind={host}"]
    command += ["-master.telemetry=false", "-master.peers=none", "-master.volumeSizeLimitMB=64"]
    command += ["-volume.max=20", "-volume.minFreeSpace=0", "-filer.localSocket=filer.sock"]
    command += ["-s3", "-s3.config=s3.json", "-s3.iam=false", "-s3.localSocket=s3.sock"]
    grpc_ports = {part: free_port() for part in ("master", "volume", "filer", "s3")}
    command += [f"-{part}.port.grpc={number}" for part, number in grpc_ports.items()]
    command += [f"-{part}.port={free_port()}" for part in ("master", "volume", "filer")]
    command += [f"-s3.port={port}", "-s3.port.iceberg=0"]
    url = f"http://{host}:{port}"
    with (
        pytest.MonkeyPatch.context() as patch,
        (directory / "log").open("wb") as log,
    ):
        isolate_aws(patch, url)
        with subprocess.Popen(enter(command), cwd=directory, stdout=log, stderr=log) as server:
            try:
                subprocess.run(enter([sys.executable, "-c", _PREPARE]), check=True)
                yield url
            finally:
                server.kill()
                for part, number in grpc_ports.items():
                    Path(f"/tmp/seaweedfs-{part}-grpc-{number}.sock").unlink(missing_ok=True)
