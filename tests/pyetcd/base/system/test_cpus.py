"""A process counts only the CPUs that its affinity and its cgroups let it use."""

import os

import pytest

from pyetcd.base.system.cpus import usable_cpus

VERSION_1 = "4:cpuset:/\n3:cpu,cpuacct:/docker/a\n0::/"


@pytest.mark.parametrize(
    ("membership", "files", "expected"),
    [
        ("0::/", {}, 8),
        ("0::/", {"cpu.max": "max 100000"}, 8),
        ("0::/", {"cpu.max": "25000 100000"}, 1),
        ("0::/", {"cpu.max": "125000 50000"}, 3),
        ("0::/", {"cpu.max": "1600000 100000"}, 8),
        ("0::/", {"cpu.max": "1 0"}, 8),
        ("0::/pod/a", {"pod/a/cpu.max": "400000 100000", "pod/cpu.max": "200000 100000"}, 2),
        (VERSION_1, {"cpu/cpu.cfs_quota_us": "200000", "cpu/cpu.cfs_period_us": "100000"}, 2),
        (VERSION_1, {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000"}, 8),
    ],
)
def test_lowest_limit_counts(tmp_path, monkeypatch, membership, files, expected):
    monkeypatch.setattr(os, "cpu_count", lambda: 64)
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(8)), raising=False)
    paths = {tmp_path / "sys/fs/cgroup" / name: text for name, text in files.items()}
    for path, text in {tmp_path / "proc/self/cgroup": membership, **paths}.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text + "\n")
    assert usable_cpus(tmp_path) == expected


@pytest.mark.parametrize(("count", "expected"), [(6, 6), (None, 1)])
def test_other_systems_count_all_cpus(tmp_path, monkeypatch, count, expected):
    monkeypatch.setattr(os, "cpu_count", lambda: count)
    monkeypatch.delattr(os, "sched_getaffinity", raising=False)
    assert usable_cpus(tmp_path) == expected
