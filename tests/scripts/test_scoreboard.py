"""The scoreboard measures the checkout that it is given, and reports rows that got worse."""

import json
import sys
from dataclasses import asdict, replace

import pytest

from scripts.scoreboard import __main__ as scoreboard
from scripts.scoreboard.meter import ROOT, run
from scripts.scoreboard.score import Score

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the scoreboard reads /proc")

BASELINE = Score(100, [], {"put": 1000})


@pytest.mark.parametrize(
    ("changes", "regression"),
    [
        ({"peak_mb": 114, "delays_ms": {"put": 1750, "list": 9000}}, None),
        ({"peak_mb": 115}, "115 MB instead of 100"),
        ({"errors": ["refused"]}, "1 errors instead of 0"),
        ({"delays_ms": {"put": 1751}}, "put 1751 ms instead of 1000"),
        ({"delays_ms": {"put": 1301}, "is_virtual": True}, "put 1301 ms instead of 1000"),
        ({"delays_ms": {}}, "no put was measured"),
    ],
)
def test_only_a_figure_beyond_its_tolerance_fails(
    tmp_path, monkeypatch, capsys, changes, regression
):
    monkeypatch.chdir(tmp_path)
    for name, score in ("old", BASELINE), ("new", replace(BASELINE, **changes)):
        (tmp_path / name).write_text(json.dumps({"row": asdict(score)}))
    monkeypatch.setattr(sys, "argv", ["scoreboard", "--baseline=old", "--scores=new"])
    assert scoreboard.main() == bool(regression)
    assert (f"WORSE: {regression}\n" in capsys.readouterr().out) == bool(regression)


def test_repetition_discards_noise_but_not_errors(monkeypatch):
    runs = iter([replace(BASELINE, peak_mb=200), replace(BASELINE, errors=["refused"])])
    monkeypatch.setattr(scoreboard, "run", lambda *_: next(runs))
    assert scoreboard.measure("late readers", ROOT, BASELINE) == replace(
        BASELINE, errors=["refused"]
    )


def test_member_of_a_broken_checkout_counts_as_an_error(tmp_path):
    (tmp_path / "pyetcd").mkdir()
    (tmp_path / "pyetcd/__init__.py").write_text("raise SystemExit(42)")
    (error,) = run(scoreboard.ROWS["late readers"], tmp_path).errors
    assert "ended with 42" in error


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize("row", ["simulation, default budget", "order of watch responses"])
def test_row_measures_memory_and_delays(row):
    score = run(scoreboard.ROWS[row], ROOT)
    assert score.errors == []
    assert score.peak_mb > 0
    assert max(score.delays_ms.values()) > 0
