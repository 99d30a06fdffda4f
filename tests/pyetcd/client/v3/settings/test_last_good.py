"""Which value a process without a cluster uses, and how old it considers that value."""

import time

import pytest

from pyetcd.client import Unavailable
from pyetcd.client.v3.settings.cache import CacheFile
from pyetcd.client.v3.settings.last_good import LastGood
from pyetcd.client.v3.settings.snapshot import Snapshot


@pytest.mark.parametrize(("revision", "source", "hours"), [(4, "parent", 2), (6, "file", 1)])
def test_child_uses_the_newer_of_its_parents_value_and_the_file(tmp_path, revision, source, hours):
    good = LastGood("app/", dict, CacheFile(tmp_path / "cache.json", "app/", ["http://a"]))
    good.offer(Snapshot({"from": "parent"}, 5, 0, time.time() - 7200))
    good.mark_unconfirmed()
    good.fall_back(Snapshot({"from": "file"}, revision, 0, time.time() - 3600), Unavailable(()))
    assert good.value == {"from": source}
    assert round((time.monotonic() - good.stale_since) / 3600) == hours
