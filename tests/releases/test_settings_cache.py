"""A service whose client is upgraded or rolled back during an outage starts from its cache."""

import shutil
from pathlib import Path

import pytest

from pyetcd.client import Client
from scripts.harness.processes import free_port
from scripts.harness.releases import PREVIOUS, RELEASES, ROOT, VERSIONS, extract, interpreter
from tests.releases.settings_cache import CACHES, RECORDED_URL, VALUES, load, save

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("release", VERSIONS[VERSIONS.index("1.9.0") :])
def test_client_starts_from_the_cache_of_a_release(release: str, tmp_path: Path) -> None:
    path = shutil.copy(CACHES / f"{release}.json", tmp_path)
    with Client(RECORDED_URL) as client:
        assert client.settings("app/", dict, cache_file=path).value == VALUES


def test_previous_release_starts_from_the_cache_of_this_one(tmp_path: Path) -> None:
    sources = extract(RELEASES[PREVIOUS]) or pytest.skip(f"git does not have release {PREVIOUS}")
    url, path = f"http://127.0.0.1:{free_port()}", tmp_path / "cache.json"
    save(interpreter(ROOT), url, path)
    assert load(interpreter(sources), url, path) == VALUES
