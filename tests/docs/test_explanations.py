"""The examples on the pages that explain pyetcd print what those pages show."""

import pytest

from scripts.harness.page import Reader
from scripts.harness.real_etcd import needs_etcd
from tests.docs.manual import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]

EMPTY_MEMBER = """```sh
# In terminal member:
pyetcd --data-dir memory:
```
```sh
pyetcdctl cluster-health --wait
```
"""


@needs_etcd
def test_examples_print_the_documented_output(reader: Reader) -> None:
    reader.read(EMPTY_MEMBER)
    # The first page shows the revisions of a new cluster.
    for page in ("data-model.md", "limits.md", "compatibility.md"):
        reader.read((ROOT / "docs" / page).read_text())
