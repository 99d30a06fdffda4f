"""The examples in the manuals of earlier releases still run, and print what those manuals show.

This covers the pages that programs and scripts are written from. A page is skipped while all of its
examples are also in today's manual, or in that of a later release.
"""

import re
import subprocess
from pathlib import Path

import pytest
import trustme

from scripts.harness.page import Reader, blocks
from scripts.harness.releases import MIXED, RELEASES
from tests.docs.manual import LOCAL_CLUSTER, ROOT, SERVER, WITH_SETTINGS, replace_once
from tests.raft.server.certificates import issue
from tests.releases.selection import case

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]

PAGES = (
    "pyetcdctl.md",
    "python-client.md",
    "python-client-v2.md",
    "locks.md",
    "api.md",
    "v2-api.md",
    "v3-api.md",
    "raft-library.md",
    "testing.md",
    "settings.md",
)
PYTEST = "python -m pytest -q -p no:asyncio -p pyetcd.pytest_plugin"
SINCE_1_6 = MIXED[MIXED.index("1.6.0") :]
# The pages that run in place of one, because they all use the cluster that the first one starts
CONTINUED = {
    ("1.5.0", "python-client.md"): ("python-client.md", "python-connections.md", "locks.md"),
    ("1.5.0", "locks.md"): (),
    **{(name, "python-client.md"): ("python-client.md", "locks.md") for name in SINCE_1_6},
    **{(name, "locks.md"): () for name in SINCE_1_6},
}
# The servers that a page expects to be running
PREAMBLES = {
    **{f"{name}:python-client.md": LOCAL_CLUSTER for name in SINCE_1_6},
    **{f"{name}:pyetcdctl.md": SERVER for name in SINCE_1_6},
    **{f"{name}:v2-api.md": SERVER for name in MIXED[MIXED.index("1.8.0") :]},
    **{f"{name}:settings.md": SERVER for name in SINCE_1_6},
}
# Old and new output: the changes that the changelog lists for scripts, and version numbers.
DOCUMENTED = {
    "2 PUT hello\n3 PUT goodbye\n4 DELETE\n5 PUT goodbye\n": (
        "2  …  PUT hello\n3  …  PUT goodbye\n4  …  DELETE\n5  …  PUT goodbye\n"
    ),
    '{"health": "true"}': '{"health":"true","reason":""}',
    '"etcdserver":"3.6.13","etcdcluster":"3.6.0"}': '"etcdserver":"3.…","etcdcluster":"3.…}',
    '"etcdserver":"3.6.14","etcdcluster":"3.6.0",': '"etcdserver":"3.…","etcdcluster":"3.…",',
}
# The last release whose tutorial built a service with aiohttp and `mapping`
GREETER_COMMIT = "32dfe6f2"
# The killed instance's registration expires, whereas SIGTERM removes both keys at once.
STOP_SUCCESSOR = """```sh
while pyetcdctl get greeter/instances/a | grep http; do sleep 1; done
kill $b; wait $b
keys=$(pyetcdctl get --prefix greeter/ --keys-only | xargs)
test "$keys" = "greeter/config/greeting greeter/report"
```
"""


def show(commit: str, path: str) -> str:
    """Return a file of a commit, or "" if git lacks either."""
    command = ["git", "-C", str(ROOT), "show", f"{commit}:{path}"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def show_page(commit: str, name: str) -> str:
    """Return a page of a commit's manual, or "" if it has none of that name."""
    paths = [f"{folder}/{name}" for folder in ("docs", "docs/use", "docs/reference")]
    if name == "raft-library.md":
        paths.append("raft/README.md")
    return next(filter(None, (show(commit, path) for path in paths)), "")


def on_local_cluster(page: str) -> str:
    """Adapt a page of release 1.5, as that release's own tests did."""
    # Without make, because it could install into the checkout's environment.
    page = page.replace("\nmake run\n", "\npyetcd playground\n")
    # The command that finds a lock's holder needs one.
    holder = 'import os, pyetcd.client\nwith pyetcd.client.Client().lock("reports"): os.system'
    page = re.sub(
        r"\n(pyetcdctl get --prefix reports/.*)", rf"""\npython -c '{holder}("\1")'""", page
    )
    return re.sub(r"(?ms)^## Connect to a secure cluster\n.*?(?=^## )", "", page)


def examples(page: str) -> set[str]:
    return {block.text for block in blocks(page)}


def find_pages() -> dict[str, str]:
    """Return the pages that have examples of their own, by release and name."""
    known: set[str] = set()
    found = {}
    for release, commit in reversed(RELEASES.items()):
        for name in PAGES:
            parts = CONTINUED.get((release, name), (name,))
            page = "".join(show_page(commit, part) for part in parts)
            if not examples(page) <= known:
                found[f"{release}:{name}"] = page
                known |= examples(page)
    return found


EARLIER = find_pages()


@pytest.mark.parametrize("place", [case(place.split(":")[0], place) for place in EARLIER])
def test_earlier_manual_examples_work(place: str, reader: Reader, tmp_path: Path) -> None:
    release, name = place.split(":")
    commit = RELEASES[release]
    page = re.sub(r"^(pip install|pytest) .*$", "true", EARLIER[place], flags=re.MULTILINE)
    for old, new in DOCUMENTED.items():
        page = page.replace(old, new)
    if release == "1.5.0":
        page = on_local_cluster(page)
    if name == "testing.md" and (section := WITH_SETTINGS.search(page)):
        application, options, tests = (block.text for block in blocks(section[0]))
        (shop := tmp_path / "shop").mkdir()
        (shop / "shop.py").write_text(application)
        (shop / "pytest.ini").write_text(options)
        (shop / "settings.toml").write_text('greeting = "Hello"\n')
        (shop / "checks.py").write_text(tests)
        reader.read(f"```sh\n(cd shop && {PYTEST} checks.py)\n```\n")
        page = page.replace(section[0], "")
    code = [block.text for block in blocks(page) if block.language == "python"]
    if name == "settings.md":
        # This block is an excerpt of a program that needs nginx.
        page = re.sub(r"(?s)```python\ndef apply\(.*?```\n", "", page)
    if name == "testing.md":
        # Later examples of the first release rely on the imports of earlier ones.
        imports = "".join(re.findall(r"^(?:import |from pyetcd).*\n", "".join(code), re.MULTILINE))
        for number, text in enumerate(code):
            (tmp_path / f"test_{number or 'config'}.py").write_text(imports + text)
        reader.read(f"```sh\n{PYTEST}\n```\n")
    elif name == "raft-library.md":
        issue(trustme.CA(), tmp_path)
        programs = show(commit, "examples").splitlines()[2:]
        sources = {program: show(commit, f"examples/{program}") for program in programs}
        (tmp_path / "examples").mkdir()
        for program, source in sources.items():
            (tmp_path / "examples" / program).write_text(source)
        quoted = "\n".join(sources.values())
        for text in code:
            if text.strip("\n") in quoted:
                page = page.replace(text, "")
        reader.read(re.sub(r"```text\n.*passed.*\n```\n", "", page))
    else:
        # The Python examples of the first release continue each other.
        reader.read(PREAMBLES.get(place, "") + page, alone=release != "1.0.0")


@pytest.mark.timeout(400)
def test_earlier_service_passes_its_tests_and_survives_the_documented_failures(
    laptop_reader: Reader, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("greeter.py", "test_greeter.py", "pytest.ini"):
        (tmp_path / name).write_text(show(GREETER_COMMIT, f"examples/service/{name}"))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    # Only the plugins that the reader has installed
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTEST_PLUGINS", "pyetcd.pytest_plugin,pytest_asyncio.plugin")
    page = show(GREETER_COMMIT, "docs/start/service-tutorial.md").partition("\n## Try it\n")[2]
    page = re.sub(r"^```python\n.*?^```\n", "", page, flags=re.MULTILINE | re.DOTALL)
    # On a busy machine, the report can warn about a slow disk.
    page = page.replace("HEALTHY: All", "…: All")
    # Unlike a person, the test can type the next command before these have taken effect.
    for command, effect in {
        "kill -9 $node1": "pyetcdctl health | grep '^WARNING: 2 of 3'",
        "greeting Bonjour": "grep 'has changed' b.log",
    }.items():
        wait = f"until {effect} >/dev/null; do sleep 0.2; done"
        page = replace_once(page, f"{command}\n", f"{command}\n{wait}\n")
    # The watch can show a report before node1 has responded to its writer, which would then resign.
    caught_up = "pyetcdctl --endpoints=https://127.0.0.1:2379 get greeter/report"
    page = replace_once(page, "\nkill -9 $node1\n", f"\n{caught_up}\nkill -9 $node1\n")
    failures, clean_up = page.split("\n### Clean up\n")
    laptop_reader.read(failures)
    laptop_reader.read(STOP_SUCCESSOR)
    laptop_reader.read(clean_up)
    # The role allows all that the service does, and `a` was not deposed along with the member.
    assert (tmp_path / "a.log").read_text().count("is elected") == 1
    for name in ("a.log", "b.log"):
        assert not re.search("denied|Traceback", (tmp_path / name).read_text())
