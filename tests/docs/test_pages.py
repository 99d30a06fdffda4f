"""The pages for users are true: their commands run, and print what the pages show."""

import ast
import inspect
import logging
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import trustme
from prometheus_client.parser import text_string_to_metric_families

import pyetcd.client
import raft
import raft.objects
import raft.testing
from pyetcd import pytest_plugin
from pyetcd.client import Client, Put
from pyetcd.config import parse
from pyetcd.errors import BY_CODE
from pyetcd.http.budget import ConnectionBudget
from pyetcd.server.memory.budget import StateBudget
from pyetcd.system.log_outputs import JOURNAL
from pyetcd.testing import ClientLink, Cluster, Server
from pyetcd.v3 import errors
from pyetcd.v3.services.cluster import _REFUSALS
from scripts.harness.page import Reader, blocks, missing_lines
from scripts.harness.real_etcd import ETCD
from tests.docs.manual import CLUSTER, PROXIES, README, ROOT
from tests.raft.runtime.certificates import issue

API = (ROOT / "docs" / "v2-api.md").read_text()
ERRORS = (ROOT / "docs" / "errors.md").read_text()
LIMITS = (ROOT / "docs" / "limits.md").read_text()
MONITORING = (ROOT / "docs" / "monitoring.md").read_text()
RECOVERY = (ROOT / "docs" / "recovery.md").read_text()
RESTORE = (ROOT / "docs" / "restore.md").read_text()
UNIT = ROOT / "deploy" / "pyetcd.service"

pytestmark = pytest.mark.timeout(240)


@pytest.mark.slow
def test_readme_commands_print_the_documented_output(reader: Reader) -> None:
    # Without make, because it could install into the checkout's environment.
    script = f"{sys.executable} {ROOT / 'scripts' / 'local_cluster.py'}"
    page, members = README.partition("## Quick start")[2].split("## Start three members")
    page = page.replace("\nmake run\n", f"\n{script}\n").replace(". .venv/bin/activate\n", "")
    page = re.sub(r"\nmake (kill|start) MEMBER=", rf"\n{script} \1 ", page)
    reader.read(page)
    reader.read(f"```sh\n# In terminal 1: press Ctrl-C\n```\n{members}")
    reader.read("```sh\nkill $(jobs -p); wait\n```\n")


def test_readme_example_test_passes(etcd: Server) -> None:
    names: dict[str, Callable[[Server], None]] = {}
    exec(next(block.text for block in blocks(README) if block.language == "python"), names)
    names["test_session_expires"](etcd)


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


@pytest.mark.slow
def test_audit_page_prints_the_documented_record(reader: Reader) -> None:
    reader.read((ROOT / "docs" / "audit.md").read_text())


@pytest.mark.slow
def test_commands_of_every_page_are_covered_by_a_test() -> None:
    tests = "\n".join(path.read_text() for path in (ROOT / "tests").rglob("*.py"))
    for path in (ROOT / "docs").glob("*.md"):
        if any(block.language in ("sh", "python") for block in blocks(path.read_text())):
            assert f'"{path.name}"' in tests, f"no test runs the commands of {path.name}"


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


@contextmanager
def unnoticed(
    reader: Reader, scheme: str = "http", directory: str = "", *, members: int = 3
) -> Iterator[None]:
    """Fail if a program notices what the reader does with the members; see `program.py`."""
    urls = ",".join(f"{scheme}://127.0.0.{number}:2379" for number in range(1, members + 1))
    place = f"# terminal {scheme}{directory}"
    command = f"python {ROOT}/tests/docs/program.py {urls} {directory}"
    reader.read(f"```sh\n{place}\n{command}\n```\n\n```text\n{place}\nrunning\n```\n")
    yield
    reader.read(f"```sh\n{place}: press Ctrl-C\n```\n")
    reader.read(f"```text\n{place}\nnoticed nothing in … writes\n```\n")


@pytest.mark.slow
@pytest.mark.parametrize("page", ["upgrades.md", "members.md"])
def test_documented_cluster_changes_are_transparent_to_clients(reader: Reader, page: str) -> None:
    reader.read(CLUSTER, alone=True)
    with unnoticed(reader):
        reader.read((ROOT / "docs" / page).read_text(), alone=True)


@pytest.mark.slow
def test_enabling_authentication_is_transparent_to_clients_with_credentials(reader: Reader) -> None:
    start, users = (ROOT / "docs" / "users.md").read_text().split("\n## Create users", 1)
    reader.read(f"{start}\n```sh\npyetcdctl cluster-health --wait\n```\n")
    with unnoticed(reader, members=1):
        reader.read(users, alone=True)


@pytest.mark.slow
def test_documented_procedure_resets_a_lost_root_password(reader: Reader) -> None:
    page = (ROOT / "docs" / "users.md").read_text().partition("### Reset a lost root password")[2]
    commands = re.findall(r"^    (.*)$", page.partition("\n## ")[0], re.MULTILINE)
    tls = (ROOT / "docs" / "tls.md").read_text()
    reader.read(CLUSTER, alone=True)
    reader.read(f"""```sh
{blocks(tls)[0].text}pyetcdctl user add root:forgotten
pyetcdctl auth enable
cat >> infra0.env <<END
{blocks(page)[0].text}END
```
```sh
# In terminal infra0, after Ctrl-C:
env $(cat infra0.env) pyetcd
```
```sh
until curl -f http://127.0.0.1:2379/readyz; do sleep 0.2; done
{commands[0]}
echo new | {commands[1]} --interactive=false
pyetcdctl --endpoints=127.0.0.2:2379 --user root:new put k v
```
""")


@pytest.mark.slow
def test_recovery_page_commands_restore_the_data(reader: Reader) -> None:
    reader.read(CLUSTER, alone=True)
    reader.read((ROOT / "docs" / "recovery.md").read_text(), alone=True)


@pytest.mark.slow
def test_systemd_recovery_procedures_restore_the_data(reader: Reader) -> None:
    """The members' terminals stand in for systemd, and the reader's directory for its paths."""
    restore, force = (
        block.text for block in blocks(RESTORE + RECOVERY) if "/etc/pyetcd.env" in block.text
    )
    stop = "```sh\n# In terminals infra0, infra1, infra2: press Ctrl-C\n```\n"
    check = "```sh\npyetcdctl cluster-health --wait\npyetcdctl get message\n```\n"
    check += "```text\nhello\n```\n"

    def run(commands: str, name: str) -> None:
        commands = commands.replace("/etc/pyetcd.env", f"./{name}.env")
        commands = commands.replace("/var/lib/pyetcd", ".").replace("/backup", "copies")
        reader.read(f"```sh\n{commands.replace('runuser -u pyetcd -- ', '')}```\n", alone=True)

    def start(name: str) -> str:
        return f"```sh\n# In terminal {name}:\nenv $(cat {name}.env) pyetcd\n```\n"

    names = ("infra0", "infra1", "infra2")
    settings, first_start = CLUSTER.split("\nStart each member")
    separate = "".join(
        f"mkdir -p backup/{name}; echo ETCD_BACKUP_DIR=backup/{name} >> {name}.env\n"
        for name in names
    )
    reader.read(f"{settings}```sh\n{separate}```\n{first_start}", alone=True)
    reader.read(
        "```sh\nuntil grep -rq hello backup --exclude='*.unfinished'; do sleep 0.2; done\n```\n"
    )
    # Only one location is certain to have the key, so the machines' own would not suffice.
    reader.read(f"{stop}```sh\ncp -r backup copies\n```\n")
    for name in names:
        run(restore, name)
    reader.read("".join(map(start, names)) + check + stop, alone=True)
    before, after = force.split("systemctl restart pyetcd\n")
    run(before, "infra0")
    reader.read(start("infra0") + check)
    run(f"{after}[ $(grep -c FORCE infra0.env) = 0 ]\n", "infra0")


@pytest.mark.slow
def test_documented_certificate_rotation_is_transparent_to_clients(
    reader: Reader, tmp_path: Path
) -> None:
    reader.read(CLUSTER, alone=True)
    page = (ROOT / "docs" / "tls.md").read_text()
    start, members, _, peers, authority = re.split("\n### (?=Step|Rotate)", page)
    peers, rest = peers.split("\n## ", 1)
    authority = authority.partition("\n## ")[0]

    def change_each(steps: str) -> None:
        for number in range(3):
            name, url = f"infra{number}", f"127.0.0.{number + 1}:2380"
            reader.read(steps.replace("infra0", name).replace("127.0.0.1:2380", url))

    def copy_to_program() -> None:
        """Bring the files to the other machine, where the program runs, in one step."""
        copy = Path(tempfile.mkdtemp(dir=tmp_path))
        shutil.copytree(tmp_path / "tls", copy, dirs_exist_ok=True)
        (tmp_path / "link").symlink_to(copy)
        (tmp_path / "link").replace(tmp_path / "copy")

    with unnoticed(reader):
        reader.read(start)
        change_each(members)
    copy_to_program()
    with unnoticed(reader, "https", "copy"):
        change_each(peers)
        reader.read(rest)
        for step in re.split(r"^\d\. ", authority, flags=re.MULTILINE)[1:]:
            reader.read(step)
            # Members look for new files each second.
            time.sleep(1.5)
            if "clients" in step:
                copy_to_program()
            time.sleep(0.5)
        # Wait until the connections with the old certificates are closed, including the watch's.
        time.sleep(2)
    new = next(block.text for block in blocks(page) if block.language == "ini")
    assert (tmp_path / "infra0.env").read_text() == new


@pytest.mark.slow
def test_openssl_recipes_pass_strict_verification(reader: Reader) -> None:
    """Python verifies strictly by default since 3.13."""
    sections = re.split("\n#{2,3} ", (ROOT / "docs" / "tls.md").read_text())
    verify = "openssl verify -x509_strict -CAfile tls/ca.pem tls/member.pem tls/client.pem"
    for title in ("Create certificates", "Rotate the CA"):
        recipe = next(section for section in sections if section.startswith(title))
        reader.read(f"{recipe}\n```sh\n{verify}\n```\n")


@pytest.mark.slow
def test_only_the_revoked_client_is_refused(reader: Reader, tmp_path: Path) -> None:
    page = (ROOT / "docs" / "tls.md").read_text()
    parts = {part.partition("\n")[0]: part for part in page.split("\n## ")}
    create, revoke = parts["Revoke certificates"].split("\nIf a certificate is compromised,")
    reader.read(parts["Create certificates"])
    reader.read(f"{create}\n```sh\nsh tls/sign.sh ca program\n```\n")
    shutil.copytree(tmp_path / "tls", tmp_path / "copy")
    for name in ("program.pem", "program-key.pem"):
        (tmp_path / "copy" / name).replace(tmp_path / "copy" / name.replace("program", "client"))
    url = "https://127.0.0.1:2379"
    flags = "-cert-file tls/member.pem -key-file tls/member-key.pem -trusted-ca-file tls/ca.pem"
    urls = f"-listen-client-urls {url} -advertise-client-urls {url}"
    reader.read(
        f"```sh\n# terminal member\npyetcd {urls} {flags} -client-crl-file tls/revoked.pem\n```"
    )
    ctl = "pyetcdctl --cacert tls/ca.pem --cert tls/client.pem --key tls/client-key.pem"
    reader.read(f"```sh\n{ctl} --endpoints {url} cluster-health --wait\n```\n")
    with unnoticed(reader, "https", "copy", members=1):
        reader.read(revoke)
        # Members look for new files each second.
        time.sleep(1.5)
        reader.read(
            f"```sh\n{ctl} --endpoints {url} get k || echo refused\n```\n\n```text\nrefused\n```\n"
        )


@pytest.mark.slow
def test_proxy_and_members_expose_the_documented_metrics(reader: Reader, tmp_path: Path) -> None:
    reader.read(CLUSTER, alone=True)
    reader.read(PROXIES, alone=True)
    urls = "http://127.0.0.1:2379/metrics http://127.0.0.6:2379/metrics"
    reader.read(f"```sh\ncurl -s {urls} > metrics\n```\n")
    shown = {
        name
        for family in text_string_to_metric_families((tmp_path / "metrics").read_text())
        for name in [family.name, *(sample.name for sample in family.samples)]
    }
    named = set(re.findall(r"\b(?:pyetcd|etcd|process)_[a-z_]+[a-z]\b", MONITORING))
    assert len(named) >= 3
    # These require --backup-dir or a CRL.
    assert named - shown <= {
        "pyetcd_backup_paused",
        "pyetcd_backup_restore_ambiguous",
        "pyetcd_backup_shortened_to_timestamp_seconds",
        "pyetcd_crl_file_unusable",
        "pyetcd_crl_revoked_certificates",
    }


@pytest.mark.slow
@pytest.mark.parametrize("etcd", [shutil.which("etcd") or "", str(ETCD)], ids=["3.4", "3.5"])
def test_documented_migration_steps_move_the_keys(reader: Reader, etcd: str) -> None:
    if not Path(etcd).is_file():
        pytest.skip("this version of etcd is not installed")
    url = "http://127.0.0.1:2379"
    urls = f"--listen-client-urls {url} --advertise-client-urls {url}"
    reader.read(f"```sh\n# terminal old\n{etcd} {urls}\n```\n")
    reader.read("```sh\nuntil pyetcdctl put greeting hello; do sleep 0.2; done\n```\n")
    flags = "--listen-peer-urls http://127.0.0.2:2380 " + urls.replace("127.0.0.1", "127.0.0.2")
    new = "pyetcdctl --endpoints http://127.0.0.2:2379"
    reader.read(f"```sh\n# terminal new\npyetcd --name new {flags}\n```\n")
    reader.read(f"```sh\n{new} cluster-health --wait\n```\n")
    reader.read((ROOT / "docs" / "migration.md").read_text(), alone=True)
    # The last mirror of the page copies changes back.
    reader.read(
        f"```sh\n{new} get greeting\n"
        f"{new} put greeting moved\n"
        "until pyetcdctl get greeting | grep moved; do sleep 0.2; done\n```\n"
        "```text\nhello\nmoved\n```\n"
    )


def unit() -> dict[str, list[str]]:
    """Return the settings of the systemd unit in `deploy`."""
    text = UNIT.read_text()
    found: dict[str, list[str]] = {}
    for name, value in re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE):
        found.setdefault(name, []).append(value)
    return found


def test_systemd_restarts_the_member_until_its_address_exists() -> None:
    settings = unit()
    assert settings["Restart"] == ["on-failure"]
    assert int(settings["RestartSec"][0]) >= 5
    # No limit for the number of starts
    assert settings["StartLimitIntervalSec"] == ["0"]


def test_systemd_does_not_restart_a_removed_member() -> None:
    """It exits with 0 before `READY=1`, which is a failure for `Type=notify`."""
    assert unit()["RestartPreventExitStatus"] == ["0"]


def test_systemd_unit_starts_the_member_without_warnings(tmp_path: Path) -> None:
    script = next(block.text for block in blocks(CLUSTER) if block.language == "sh")
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True)
    lines = (tmp_path / "infra0.env").read_text().splitlines() + unit()["Environment"]
    config = parse([], dict(line.split("=", 1) for line in lines))
    assert [note.text for note in config.notes if note.level >= logging.WARNING] == []
    # Otherwise each line has the priority "info".
    assert config.log_outputs == (JOURNAL,)


def test_container_examples_open_no_port_to_other_machines() -> None:
    page = (ROOT / "docs" / "containers.md").read_text() + (ROOT / "Containerfile").read_text()
    ports = re.findall(r"-p (\S+?:\d+) ", page)
    assert ports
    assert {port.rpartition(":")[0] for port in ports} == {"127.0.0.1:2379"}
    assert "--restart always" in page


def test_image_user_is_numeric() -> None:
    """Kubernetes refuses a name with `runAsNonRoot`."""
    text = (ROOT / "Containerfile").read_text()
    user, group = re.findall(r"^USER (\d+):(\d+)$", text, re.MULTILINE)[0]
    assert f"--uid {user} --gid {group} pyetcd" in text


def test_image_has_the_public_cas() -> None:
    """Debian's slim image has none, and TLS without a CA file depends on them."""
    last_stage = (ROOT / "Containerfile").read_text().rpartition("\nFROM ")[2]
    assert re.search(r"apt-get install [^&]* ca-certificates ", last_stage)


def test_only_upgrade_instructions_mention_earlier_releases() -> None:
    release = re.compile(r"(?:[Rr]eleases?|pyetcd|newer than|older than)\s+[01]\.\d")
    for path in (ROOT / "docs").glob("*.md"):
        for section in re.split(r"^#+ ", path.read_text(), flags=re.MULTILINE):
            if path.name != "upgrades.md" and not section.startswith("Upgrade"):
                assert not release.search(section), path.name


def test_index_links_to_every_page() -> None:
    index = (ROOT / "docs" / "index.md").read_text()
    pages = {path.name for path in (ROOT / "docs").glob("*.md")}
    assert {page for page in pages if f"({page})" not in index} == {"index.md"}


@pytest.mark.slow
def test_api_page_lists_all_errors_that_the_server_raises() -> None:
    rows = re.findall(r"^\| (\d+) \| (\d+) \| `(\w+)` \| ([^|]+) \|", API, re.MULTILINE)
    listed = {int(code): (int(status), name, message) for code, status, name, message in rows}
    source = "\n".join(path.read_text() for path in (ROOT / "pyetcd").rglob("*.py"))
    assert listed == {
        code: (error.status, error.__name__, error.message)
        for code, error in BY_CODE.items()
        if re.search(rf"\b{error.__name__}\(", source.replace(f"class {error.__name__}(", ""))
    }


@pytest.mark.slow
def test_messages_quoted_in_tables_exist() -> None:
    files = [*(ROOT / "pyetcd").rglob("*.py"), *(ROOT / "raft").rglob("*.py")]
    source = "\n".join(path.read_text() for path in files)
    # Join the texts that are split over several lines.
    source = re.sub(r'"\n\s*f?"', "", source).replace("\\'", "'")
    # tests/cluster/test_outage_logs.py compares that section with real logs.
    before, _, after = ERRORS.partition("\n## The log during an outage")
    tables = before + after.partition("\n## ")[2] + RECOVERY + LIMITS
    first_cells = re.findall(r"^\| (`[^|]+`) \|", tables, re.MULTILINE)
    messages = [message for cell in first_cells for message in re.findall(r"`([^`]+)`", cell)]
    assert len(messages) > 80
    # This one comes from the operating system.
    messages.remove("listen tcp …: bind: address already in use")
    for message in messages:
        parts = re.split(r"…|\b[NM]\b", message)
        # A pattern that starts with `.*` would take seconds.
        assert re.search(".*".join(map(re.escape, filter(None, parts))), source), message


def test_limits_page_has_a_remedy_for_each_cause_of_a_refusal() -> None:
    causes = {*StateBudget(0, [], time.monotonic).refused_writes, *ConnectionBudget().refusals}
    assert set(re.findall(r"^\| `[^|]+` \| `(\w+)` \|", LIMITS, re.MULTILINE)) == causes


def test_errors_page_lists_all_v3_api_errors() -> None:
    texts = [value[1] for value in vars(errors).values() if isinstance(value, tuple)]
    texts += [text for _, text in _REFUSALS.values()]
    assert len(texts) > 50
    for text in texts:
        # A message can end with advice, which the page does not repeat.
        start = re.split(r"[;:] (?!.*etcdserver)", text.removeprefix("etcdserver: "))[0]
        assert start in ERRORS, text


def test_missing_line_of_output_is_found() -> None:
    printed = '{"time":"2026-12-17T18:07:50.327907394Z"}\none 1 line\ntwo\n'
    assert missing_lines('{"time":"2025-01-01T01:01:01Z"}\none … line\ntwo\n', printed) == []
    assert missing_lines("one\n…two\nthree\n", printed) == ["one", "three"]


def test_first_line_of_block_names_its_terminal() -> None:
    page = "\n".join(
        (
            "```sh",
            "# terminal a, after Ctrl-C",
            "x",
            "```",
            "",
            "```sh",
            "# terminals b, c: press Ctrl-C",
            "```",
            "",
            "```sh",
            "y",
            "```",
            "```text",
            "z",
            "```",
            "",
        )
    )
    found = [(block.language, block.terminal, block.ctrl_c, block.text) for block in blocks(page)]
    assert found == [
        ("sh", "a", True, "x\n"),
        ("sh", "b", True, ""),
        ("sh", "c", True, ""),
        ("sh", "", False, "y\n"),
        ("text", "", False, "z\n"),
    ]
