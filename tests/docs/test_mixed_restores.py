"""`apply --restore` works between an earlier release and this one, whichever the machine runs."""

import pytest

from scripts.harness.releases import PREVIOUS, RELEASES
from tests.docs.administrator import Administrator, command_of

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.timeout(900)]


# Release 1.8 is the last one without `pyetcd.ctl.apply_restore`.
@pytest.mark.parametrize("name", ["1.8.0", PREVIOUS])
@pytest.mark.parametrize("older", ["apply", "machine"])
def test_backups_and_snapshots_are_restored(admin: Administrator, older: str, name: str) -> None:
    pyetcd = command_of(RELEASES[name]) if older == "apply" else "pyetcd"
    source = admin.machines.program(RELEASES[name] if older == "machine" else "HEAD")
    admin.run(f"{pyetcd} init a=10.0.0.1; {pyetcd} apply --yes --source {source}; cd cluster/admin")
    admin.run("pyetcdctl put color red; pyetcdctl snapshot save ../red.db")
    admin.run("pyetcdctl put color green")
    for source, expected in (("", "green"), ("../red.db", "red")):
        admin.run(f"{pyetcd} apply --yes --restore {source}")
        assert admin.run("pyetcdctl get color") == f"color\n{expected}\n"
