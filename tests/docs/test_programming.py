"""The pages for programmers are true: their examples run, and print what the pages show."""

import ast
import inspect
import re
from contextlib import closing
from pathlib import Path

import pytest
import trustme

import raft
import raft.objects
import raft.testing
from pyetcd import pytest_plugin
from pyetcd.client import AsyncClient, Client
from scripts.harness import hosts
from scripts.harness.init_cluster import InitCluster
from scripts.harness.page import Reader, blocks, manual_page
from scripts.harness.processes import OTHER_SERVER
from tests.docs.manual import LOCAL_CLUSTER, ROOT, SECURE, SERVER, WITH_SETTINGS, shell
from tests.raft.server.certificates import issue

pytestmark = pytest.mark.timeout(240)

RAFT_LIBRARY = (ROOT / "raft" / "README.md").read_text()
CLIENT_REFERENCE = (ROOT / "docs" / "reference" / "client.md").read_text()


def split_page(name: str) -> tuple[str, str]:
    """Return the part of a page that runs on a local cluster, and the part for a secure one."""
    page = manual_page(name)
    return SECURE.sub("", page), "".join(SECURE.findall(page))


@pytest.mark.slow
@pytest.mark.parametrize("page", ["v2-api.md", "other-clients.md", "pyetcdctl.md"])
def test_each_code_block_prints_the_documented_output(reader: Reader, page: str) -> None:
    reader.read(SERVER + split_page(page)[0], alone=True)


@pytest.mark.slow
def test_python_examples_print_the_documented_output_on_the_local_cluster(reader: Reader) -> None:
    names = ("python-client.md", "python-etcd3.md", "embedding.md", "locks.md")
    pages = "".join(map(manual_page, names))
    reader.read(LOCAL_CLUSTER + pages, alone=True)


@pytest.mark.slow
def test_python_and_curl_connect_with_a_client_folder(tmp_path: Path) -> None:
    if reason := "needs pyetcd" if OTHER_SERVER else hosts.why_not():
        pytest.skip(reason)
    _, python = split_page("python-client.md")
    _, curl = split_page("other-clients.md")
    program, output = blocks(python)
    (tmp_path / "hello.py").write_text(program.text)
    with (
        InitCluster(tmp_path, size=1) as cluster,
        Client(cluster.endpoints, tls=cluster.admin.tls, timeout_seconds=30) as root,
        closing(Reader(cluster.hosts, tmp_path)) as reader,
    ):
        folder = cluster.deployment.add_client("app").folder
        root.user_add("app", "unused")
        root.role_add("app")
        root.role_grant_permission("app", "readwrite", "app/", prefix=True)
        root.user_grant_role("app", "app")
        reader.read(shell(f"PYETCDCTL_DIR={folder} python hello.py") + f"```text\n{output.text}```")
        curl = curl.replace("https://10.0.0.1:2379", cluster.endpoints[0])
        reader.read(f"```sh\ncd {folder}\n```\n{curl}")


def test_client_page_says_how_to_call_each_asyncio_method() -> None:
    page = CLIENT_REFERENCE
    rows = dict(re.findall(r"^\| (`async \w+`|no keyword) \| (.*) \|$", page, re.MULTILINE))
    listed = {name: usage for usage, row in rows.items() for name in re.findall(r"`(\w+)`", row)}
    expected = {}
    for name, method in inspect.getmembers(AsyncClient, inspect.isroutine):
        if name[0] != "_" and not inspect.iscoroutinefunction(method):
            result = str(inspect.signature(method).return_annotation)
            is_block = re.search("ContextManager|AsyncBlock", result)
            if is_block or inspect.isasyncgenfunction(inspect.unwrap(method)):
                expected[name] = "`async with`"
            else:
                expected[name] = "`async for`" if "Iterator" in result else "no keyword"
    assert listed == expected


def test_testing_page_lists_all_fixtures() -> None:
    listed = re.findall(r"^\| `(\w+)[`(]", manual_page("testing.md"), re.MULTILINE)
    fixtures = [
        name for name, value in vars(pytest_plugin).items() if hasattr(value, "_fixture_function")
    ]
    assert sorted(listed) == sorted(fixtures)


def test_client_pages_name_all_methods() -> None:
    pages = manual_page("python-client.md") + manual_page("locks.md") + CLIENT_REFERENCE
    named = set(re.findall(r"[`.](\w+)", pages))
    assert {name for name in dir(Client) if name[0] != "_"} - named == set()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "output"),
    [
        ("discount = 0", ["3 passed*"]),
        ("discuont = 0.1", ["E *InvalidSettings: *discuont*", "1 failed, 2 passed*"]),
        ('discount = "none"', ["E *InvalidSettings: *discount*", "1 error*"]),
    ],
)
def test_testing_page_checks_a_settings_file(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, line: str, output: list[str]
) -> None:
    (section,) = WITH_SETTINGS.findall(manual_page("testing.md"))
    application, options, tests = (block.text for block in blocks(section))
    pytester.makepyfile(shop=application, test_shop=tests)
    pytester.makefile(".ini", pytest=options)
    pytester.makefile(".toml", settings=f'greeting = "Hello"\n{line}')
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    result = pytester.runpytest_subprocess("-q", "-Werror", "-p", "pyetcd.pytest_plugin")
    result.stdout.fnmatch_lines(output)


@pytest.mark.slow
def test_examples_of_testing_page_pass(reader: Reader, tmp_path: Path) -> None:
    page = WITH_SETTINGS.sub("", manual_page("testing.md"))
    code = [block.text for block in blocks(page) if block.language == "python"]
    for number, text in enumerate(code):
        (tmp_path / f"test_{number or 'config'}.py").write_text(text)
    # An installation loads the plugin itself.
    pytest_ = "python -m pytest -W error -p no:asyncio -p pyetcd.pytest_plugin"
    passed = f"{sum(text.count('def test_') for text in code)} passed…"
    reader.read(f"```sh\n{pytest_} -q\n```\n\n```text\n{passed}\n```\n")
    # For --etcd-url
    reader.read("```sh\n# terminal server\npyetcd -data-dir memory:\n```\n")
    page = re.sub(r"^```python\n.*?^```\n", "", page, flags=re.MULTILINE | re.DOTALL)
    assert page.count("\npytest --etcd-") == 2
    page = page.replace("\npytest ", f"\n{pytest_} ").replace("/usr/bin/etcd", "pyetcd")
    reader.read(page, alone=True)


@pytest.mark.slow
def test_raft_library_examples_print_the_documented_output(reader: Reader, tmp_path: Path) -> None:
    issue(trustme.CA(), tmp_path)
    page = RAFT_LIBRARY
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
    page = page.replace("\npython examples/", f"\npython {ROOT}/examples/")
    reader.read(page.replace("\npytest ", f"\n{alone}"))


@pytest.mark.slow
@raft.testing.virtual_time
async def test_each_row_of_the_pysyncobj_migration_table_runs() -> None:
    page = RAFT_LIBRARY
    table = page.partition("## Migrate from PySyncObj")[2].partition("\n## ")[0]
    lines = re.findall(r"^\| `.*` \| `(.*?)`(?:, see .*)? \|$", table, re.MULTILINE)
    assert len(lines) == table.count("\n|") - 2
    async with raft.testing.Cluster(raft.objects.Objects) as cluster:
        names = vars(raft.objects) | {"raft": raft, "server": cluster.servers[1]}
        names["urls"] = {founder: cluster.url(founder) for founder in cluster.servers}
        for server_id in (4, 5):
            await cluster.start(server_id)
        for line in lines:
            code = compile(line, "raft/README.md", "eval", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
            result = eval(code, names)
            if inspect.isawaitable(result):
                await result
        assert cluster.applications[5].state["counter"] == {"total": 5}
