"""The pages for programmers are true: their examples run, and print what the pages show."""

import ast
import inspect
import re
import threading
from collections.abc import Callable
from pathlib import Path

import pytest
import trustme

import pyetcd.client
import raft
import raft.objects
import raft.testing
from pyetcd import pytest_plugin
from pyetcd.client import Client, Put
from pyetcd.testing import ClientLink, Cluster, Server
from scripts.harness.page import Reader, blocks
from tests.docs.manual import ROOT
from tests.raft.runtime.certificates import issue

pytestmark = pytest.mark.timeout(240)


@pytest.mark.slow
@pytest.mark.parametrize(
    "page",
    [
        "v2-api.md",
        "v3-api.md",
        "python-client.md",
        "locks.md",
        "pyetcdctl.md",
    ],
)
def test_each_code_block_prints_the_documented_output(reader: Reader, page: str) -> None:
    reader.read((ROOT / "docs" / page).read_text(), alone=True)


def test_testing_page_lists_all_fixtures_attributes_and_methods() -> None:
    reference = (ROOT / "docs" / "testing.md").read_text().partition("## Reference")[2]
    named = set(re.findall(r"`(\w+)", reference))
    for kind in (Server, Cluster, ClientLink):
        assert {name for name in dir(kind) if name[0] != "_"} - {"close"} <= named
    fixtures = {
        name for name, value in vars(pytest_plugin).items() if hasattr(value, "_fixture_function")
    }
    assert len(fixtures) == 5
    assert fixtures <= named


def test_client_page_lists_all_methods_with_their_defaults() -> None:
    rows = (ROOT / "docs" / "python-client.md").read_text()
    for name, method in inspect.getmembers(Client, inspect.isfunction):
        if name[0] != "_" or name == "__init__":
            assert f"`{signature_of(name, method)}`" in rows


def signature_of(name: str, method: Callable[..., object]) -> str:
    """Return a method as the pages write it: without `self` and types."""
    signature = inspect.signature(method)
    _, *parameters = [
        parameter.replace(annotation=inspect.Parameter.empty)
        for parameter in signature.parameters.values()
    ]
    shown = signature.replace(parameters=parameters, return_annotation=inspect.Signature.empty)
    return f"{'Client' if name == '__init__' else name}{shown}".replace("'", '"')


@pytest.mark.slow
def test_examples_of_testing_page_pass(reader: Reader, tmp_path: Path) -> None:
    page = (ROOT / "docs" / "testing.md").read_text()
    code = [block.text for block in blocks(page) if block.language == "python"]
    for number, text in enumerate(code):
        (tmp_path / f"test_{number or 'config'}.py").write_text(text)
    # An installation loads the plugin itself.
    pytest_ = "python -m pytest -q -W error -p no:asyncio -p pyetcd.pytest_plugin"
    passed = f"{sum(text.count('def test_') for text in code)} passed…"
    reader.read(f"```sh\n{pytest_}\n```\n\n```text\n{passed}\n```\n")
    # For --etcd-url
    reader.read("```sh\n# terminal server\npyetcd -data-dir memory:\n```\n")
    page = re.sub(r"^```python\n.*?^```\n", "", page, flags=re.MULTILINE | re.DOTALL)
    assert page.count("\npytest --etcd-") == 2
    page = page.replace("\npytest ", f"\n{pytest_} ").replace("/usr/bin/etcd", "pyetcd")
    reader.read(page, alone=True)


@pytest.mark.slow
def test_raft_library_examples_print_the_documented_output(reader: Reader, tmp_path: Path) -> None:
    issue(trustme.CA(), tmp_path)
    page = (ROOT / "docs" / "raft-library.md").read_text()
    # tests/scripts/test_distributions.py installs `raft`.
    page = re.sub(r"^pip install .*\n", "", page, flags=re.MULTILINE)
    examples = "\n".join(path.read_text() for path in (ROOT / "examples").glob("*.py"))
    code = [block.text for block in blocks(page) if block.language == "python"]
    quotes = [text for text in code if text.strip("\n") in examples]
    # The tests of the examples run these.
    assert len(quotes) == 6
    for quote in quotes:
        page = page.replace(quote, "")
    # The reader has no plugins of pytest.
    alone = f"PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 pytest {ROOT}/"
    assert page.count("\npytest ") == 1
    reader.read(page.replace("\npytest ", f"\n{alone}"))


@pytest.mark.slow
@raft.testing.virtual_time
async def test_each_row_of_the_pysyncobj_migration_table_runs() -> None:
    page = (ROOT / "docs" / "raft-library.md").read_text()
    table = page.partition("## Migrate from PySyncObj")[2].partition("\n## ")[0]
    lines = re.findall(r"^\| `.*` \| `(.*?)`(?:, see .*)? \|$", table, re.MULTILINE)
    assert len(lines) == table.count("\n|") - 2
    async with raft.testing.Cluster(raft.objects.Objects) as cluster:
        names = vars(raft.objects) | {"raft": raft, "server": cluster.servers[1]}
        names["urls"] = {founder: cluster.url(founder) for founder in cluster.servers}
        for server_id in (4, 5):
            await cluster.start(server_id)
        for line in lines:
            code = compile(line, "raft-library.md", "eval", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
            result = eval(code, names)
            if inspect.isawaitable(result):
                await result
        assert cluster.applications[5].state["counter"] == {"total": 5}


@pytest.mark.slow
def test_each_call_in_the_client_migration_tables_runs(
    etcd: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    page = (
        (ROOT / "docs" / "python-client.md")
        .read_text()
        .partition("\n## Migrate from other clients")[2]
    )
    lines = re.findall(r"^\| .*`.* \| `(.*)` \|$", page, re.MULTILINE)
    assert len(lines) == page.count("\n|") - 2 * page.count("\n|---|") > 0
    done = threading.Event()

    def write() -> None:
        while not done.wait(0.01):
            etcd.client.txn([], [Put("k", "v"), Put("/k", "v")])

    writer = threading.Thread(target=write)
    writer.start()
    try:
        for line in lines:
            exec(
                line,
                {name: getattr(pyetcd.client, name) for name in pyetcd.client.__all__}
                | {"client": etcd.client, "lease": etcd.client.lease_grant(60)},
            )
    finally:
        done.set()
        writer.join()
        etcd.client.close()  # Ends the mapping.
