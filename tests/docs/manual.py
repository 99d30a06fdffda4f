"""The pages that several test modules read, and a client that runs meanwhile."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from scripts.harness.page import Reader, blocks, manual_page, missing_lines

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text()
# Configures and starts three members by hand, in the terminals 1 to 3
CLUSTER = manual_page("by-hand.md").partition("\n## Run as a systemd service")[0]
# Starts the single server on which many examples run
SERVER = "```sh\n# In terminal member:\npyetcd\n```\n```sh\npyetcdctl health --wait\n```\n"
# The section of testing.md whose examples need an application and a pytest.ini
WITH_SETTINGS = re.compile(r"(?ms)^## Test an application with settings.*?(?=^## )")
# The section of a page whose examples need certificates
SECURE = re.compile(r"^### Connect to a secure cluster\n.*?(?=^#+ |\Z)", re.MULTILINE | re.DOTALL)


def sections(page: str) -> dict[str, str]:
    """Return the sections of a page by their headings, without their subsections."""
    parts = re.split(r"\n###? ", manual_page(page))
    return {part.partition("\n")[0]: part for part in parts}


def commands(text: str) -> str:
    """Return all shell commands in a part of a page."""
    return "".join(block.text for block in blocks(text) if block.language == "sh").strip()


def check_samples(text: str, printed: str) -> None:
    """Fail unless the commands have printed all sample output in a part of a page."""
    samples = "".join(block.text for block in blocks(text) if block.language == "output")
    assert samples
    # The terminal echoes the answer.
    printed = printed.replace("[y/N] ", "[y/N] y\n")
    assert missing_lines(samples, printed, is_sample=True) == []


@contextmanager
def unnoticed(
    reader: Reader, scheme: str = "http", directory: str = "", *, members: int = 3
) -> Iterator[None]:
    """Fail if a program notices what the reader does with the members; see `program.py`."""
    urls = ",".join(f"{scheme}://127.0.0.1:{number + 1}379" for number in range(1, members + 1))
    place = f"# terminal {scheme}{directory}"
    command = f"python {ROOT}/tests/docs/program.py {urls} {directory}"
    reader.read(f"```sh\n{place}\n{command}\n```\n\n```text\n{place}\nrunning\n```\n")
    yield
    reader.read(f"```sh\n{place}: press Ctrl-C\n```\n")
    reader.read(f"```text\n{place}\nnoticed nothing in … writes\n```\n")


def replace_once(page: str, old: str, new: str) -> str:
    assert page.count(old) == 1, old
    return page.replace(old, new)


def shell(commands: str) -> str:
    """Return a block that runs these commands."""
    return f"```sh\n{commands}\n```\n"


# Without make, because it could install into the checkout's environment.
LOCAL_CLUSTER = (
    shell("# In terminal 1:\npyetcd playground")
    + "```text\n# Output in terminal 1:\nThe cluster is ready…\n```\n"
)
