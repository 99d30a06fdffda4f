"""Runs `pyetcd init rebuild-folder`, and checks that it leaves the machines alone."""

import shutil

from tests.pyetcd.deployment.apply.lab import Lab
from tests.pyetcd.deployment.clusters import CLUSTER, refusal

REBUILD = "rebuild-folder 10.0.0.1"


def rebuild(lab: Lab, line: str = REBUILD, *, has_folder: bool = False) -> str:
    if not has_folder:
        shutil.rmtree(CLUSTER, ignore_errors=True)
    before, output = lab.state().world, lab.init(line)
    assert (lab.world, lab.locks) == (before, {})
    return output


def refused(lab: Lab, line: str = REBUILD) -> str:
    before, message = lab.state(), refusal(*line.split())
    assert lab.state() == before
    return message
