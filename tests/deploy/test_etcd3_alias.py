"""`import etcd3` provides `pyetcd.client.etcd3`, without changing it."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

ALIAS = Path(__file__).parents[2] / "deploy" / "etcd3"
PROGRAM = """
from etcd3.events import PutEvent
from etcd3.client import Endpoint, Etcd3Client, KVMetadata
import etcd3.exceptions, importlib
from pyetcd.client import etcd3 as original

assert PutEvent is original.events.PutEvent
for name in "etcdrpc exceptions leases locks members transactions utils watch".split():
    assert importlib.import_module(f"etcd3.{name}") is getattr(etcd3, name) is vars(original)[name]
assert type(etcd3.client()) is Etcd3Client is etcd3.Etcd3Client
for module in etcd3, original:
    print(
        module.__version__,
        module.client().reconnect_seconds,
        module.client(reconnect_seconds=None).reconnect_seconds,
        module.MultiEndpointEtcd3Client([Endpoint("a", 1, secure=False)]).reconnect_seconds,
    )
"""


@pytest.mark.slow
def test_alias_shares_the_submodules_and_limits_only_its_own_clients() -> None:
    environment = {**os.environ, "PYTHONPATH": str(ALIAS)}
    output = subprocess.check_output([sys.executable, "-c", PROGRAM], env=environment, text=True)
    assert output.splitlines() == ["0.12.0 10.0 None 10.0", "0.12.0 None None None"]
