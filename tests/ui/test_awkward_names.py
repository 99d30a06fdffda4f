"""Names never become code in the web UI's commands and downloads."""

import re

import pytest

from pyetcd.ctl.shell import quote
from tests.support.awkward_names import TEXT_NAMES

pytestmark = pytest.mark.slow


def test_names_are_harmless_in_commands_and_file_names(etcd, page):
    page.goto(f"{etcd.url}/ui/")
    words, files = page.evaluate(
        """async (names) => {
          const { quote } = await import("./shell.js");
          const { fromText, toFileName } = await import("./keys/names.js");
          return [names.map(quote), names.map((name) => toFileName(fromText(name)))];
        }""",
        [*TEXT_NAMES],
    )
    # The tests of pyetcdctl pass these words to real shells.
    assert words == [quote(name) for name in TEXT_NAMES]
    assert all(re.fullmatch(r"(\w[\w.-]*)?", file) for file in files), files
