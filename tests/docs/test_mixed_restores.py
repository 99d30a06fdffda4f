"""`apply --restore` works between release 1.8 and this one, whichever the machine runs."""

import shlex

import pytest

from scripts.harness.releases import RELEASES, extract, interpreter
from tests.docs.administrator import Administrator, release

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.timeout(900)]


@pytest.mark.parametrize("older", ["apply", "machine"])
def test_backups_and_snapshots_are_restored(admin: Administrator, older: str) -> None:
    sources = extract(RELEASES["1.8.0"]) or pytest.skip("git lacks release 1.8")
    pyetcd = f"{shlex.join(interpreter(sources))} -m pyetcd" if older == "apply" else "pyetcd"
    release(admin.home / "first.tar", f"PYTHONPATH={sources}" if older == "machine" else "")
    admin.run(
        f"{pyetcd} init a=10.0.0.1; {pyetcd} apply --yes --source first.tar; cd cluster/admin"
    )
    admin.run("pyetcdctl put color red; pyetcdctl snapshot save ../red.db")
    admin.run("pyetcdctl put color green")
    for source, expected in (("", "green"), ("../red.db", "red")):
        admin.run(f"{pyetcd} apply --yes --restore {source}")
        assert admin.run("pyetcdctl get color") == f"color\n{expected}\n"
