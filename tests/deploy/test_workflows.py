"""The GitHub workflows agree with the Makefile and `.ci/run`, and publish only with an approval."""

import os
import re
import shutil
import subprocess

import pytest
import yaml

from pyetcd.version import VERSION
from scripts.harness.releases import ROOT

WORKFLOWS = {
    path.name: yaml.safe_load(path.read_bytes()) for path in ROOT.glob(".github/workflows/*.yml")
}

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not shutil.which("make"), reason="needs make")]


def targets(workflow):
    found = set()
    for job in WORKFLOWS[workflow]["jobs"].values():
        matrix = job.get("strategy", {}).get("matrix", {})
        commands = matrix.get("target", []) + [row["target"] for row in matrix.get("include", [])]
        commands += re.findall(r"\bmake ([a-z-]+)", str(job.get("steps")))
        found |= {command.split()[0] for command in commands}
    return found


def make(*arguments):
    return subprocess.run(["make", *arguments], cwd=ROOT, capture_output=True, text=True)


@pytest.mark.parametrize("workflow", ["push.yml", "nightly.yml", "release.yml"])
def test_workflow_names_only_existing_targets(workflow):
    done = make("--dry-run", "IMAGE=image", *targets(workflow))
    assert done.returncode == 0, done.stderr


def test_push_runs_every_step_of_ci():
    script = (ROOT / ".ci/run").read_text()
    lists = re.findall(r"<<END.*?\n(.*?)\nEND", script, re.DOTALL)
    steps = {line.split()[0] for lines in lists for line in lines.splitlines()}
    assert targets("push.yml") == steps


def test_release_check_installs_the_packages_that_the_workflows_need():
    action = (ROOT / ".github/actions/prepare/action.yml").read_text()
    (installation,) = re.findall(r"\.ci/install(?: [a-z0-9-]+)+", action)
    assert installation in make("--dry-run", "--always-make", "check-release").stdout


def test_only_approved_jobs_can_write():
    assert all(workflow["permissions"] == {"contents": "read"} for workflow in WORKFLOWS.values())
    writers = [
        job
        for workflow in WORKFLOWS.values()
        for job in workflow["jobs"].values()
        if "write" in job.get("permissions", {}).values()
    ]
    assert writers
    assert all(job["environment"] == "release" for job in writers)
    assert all({"tests", "approval"} <= set(job["needs"]) for job in writers)


@pytest.mark.parametrize("tag", [f"v{VERSION}", f"v{VERSION}1", VERSION, ""])
def test_tag_must_name_the_version(tag):
    assert (make("check-tag", f"TAG={tag}").returncode == 0) == (tag == f"v{VERSION}")


@pytest.mark.parametrize("script", ["exit 1", "echo wait_timer", "echo required_reviewers"])
def test_environment_must_have_reviewers(tmp_path, monkeypatch, script):
    imitation = tmp_path / "gh"
    imitation.write_text(f"#!/bin/sh\n{script}\n")
    imitation.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    assert (make("check-approval").returncode == 0) == ("reviewers" in script)
