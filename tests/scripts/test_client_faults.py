"""The comparison of clients counts what they notice, judges it, and never hides a failed trial."""

import json
from contextlib import closing

import pytest

from scripts.bench import failover
from scripts.bench.client_faults import command
from scripts.bench.client_faults.libraries import Driver, DriverFailed, Library
from scripts.bench.client_faults.outcomes import Observation, Outcome, Report, outcome_of
from scripts.bench.client_faults.report import Cell, render
from scripts.bench.client_faults.trial import DISTURBED, Trial

PERIOD = Observation(began=10, ended=30)


def reports(text: str, client: int = 0) -> list[Report]:
    lines = map(str.split, text.split(","))
    return [Report(float(time), client, *words) for time, *words in lines]


@pytest.mark.parametrize(
    ("text", "pause", "failed"),
    [
        ("11 request put, 12 ok put, 22 request put, 24 ok put", 2, 0),
        ("1 request put, 11 ok put", 1, 0),
        ("11 request put, 12 failed put, 13 request put, 17 ok put", 6, 1),
        ("11 request put, 12 failed put, 12 request get, 13 ok get", 19, 1),
        ("25 request put, 31 ok put", 5, 0),
    ],
)
def test_pause_lasts_until_the_same_operation_succeeds(text, pause, failed):
    assert outcome_of(reports(text), PERIOD) == Outcome(pause, failed_requests=failed)


@pytest.mark.parametrize(
    ("text", "pause", "ended", "missed"),
    [
        ("9 event 2, 22 event 3, 31 event 4", 12, 0, 0),
        ("9 event 2, 11 event 3", 19, 1, 0),
        ("9 event 4, 11 watch-ended", 20, 1, 0),
        ("9 event 1, 20 event 4", 10, 0, 2),
        ("9 event 3, 20 event 3, 21 event 4", 10, 0, 1),
        ("9 event 2, 20 event 4, 21 event 3", 10, 0, 1),
    ],
)
def test_watch_must_deliver_each_version_once_and_in_order(text, pause, ended, missed):
    expected = Outcome(watch_pause=pause, ended_watches=ended, missed_events=missed)
    assert outcome_of(reports(text), PERIOD._replace(version=4)) == expected


@pytest.mark.parametrize(("version", "lost"), [(9, 0), (3, 0), (2, 1)])
def test_key_must_have_a_version_for_each_acknowledged_put_and_the_final_one(version, lost):
    text = (
        "1 event 1, 2 request put, 3 ok put, 4 request get, 5 ok get, 6 request put, 7 failed put"
    )
    lines = reports(text) + reports(f"{text}, 99 request put, 99 ok put", 1)
    assert outcome_of(lines, PERIOD._replace(version=version)).lost_writes == lost


def test_lease_is_lost_if_either_the_client_or_the_cluster_says_so():
    lines = (
        reports("11 lease-lost, 12 lease-lost") + reports("1 leased", 1) + reports("1 leased", 2)
    )
    assert outcome_of(lines, PERIOD._replace(expired={1})).lost_leases == 2


def test_library_has_the_pause_of_its_slowest_client():
    lines = reports("11 request put, 13 ok put") + reports("12 request put, 17 ok put", 1)
    assert outcome_of(lines, PERIOD).pause == 5


@pytest.mark.parametrize(
    ("name", "ours", "theirs", "is_worse"),
    [
        ("pause", [7, 7, 20], [1, 1, 6], False),
        ("pause", [0, 7.1, 7.1], [1, 1, 6], True),
        ("watch_pause", [3], [1], True),
        ("lost_leases", [0, 0, 1], [0, 0, 0], True),
        ("lost_leases", [0, 1, 2], [0, 0, 1], False),
        ("ended_watches", [1, 1, 2], [1, 1, 1], True),
        ("missed_events", [1], [0], True),
        ("failed_requests", [50], [3], False),
    ],
)
def test_cell_is_worse_only_beyond_the_spread_of_etcd(name, ours, theirs, is_worse):
    cell = Cell(*([Outcome(**{name: figure}) for figure in rounds] for rounds in (ours, theirs)))
    assert bool(cell.regressions()) == is_worse


def test_failed_requests_are_judged_for_a_patient_client():
    rounds = [Outcome(failed_requests=1)], [Outcome()]
    assert Cell(*rounds, is_patient=True).regressions() == ["failed requests [1], on etcd [0]"]


def test_watch_that_ends_on_both_servers_is_not_worse_in_a_longer_trial():
    ours, theirs = ([Outcome(watch_pause=seconds, ended_watches=1)] for seconds in (25, 22))
    assert not Cell(ours, theirs).regressions()


def test_table_marks_and_explains_worse_cells():
    worse = Cell([Outcome(0.1, lost_leases=1)] * 2, [Outcome(5.2, failed_requests=3)] * 2)
    cells = {("kill", "Go"): worse, ("kill", "Node"): Cell([Outcome()], [])}
    assert render(cells).splitlines() == [
        "| pyetcd / etcd | Wait in seconds | Lost leases | Worse on pyetcd |",
        "|---|---|---|---|",
        "| kill | 0 / not run | 2 / not run | Go |",
        "",
        "| pyetcd / etcd | Go | Node |",
        "|---|---|---|",
        "| kill | **0 L2 / 5 F6** | 0 / not run |",
        "",
        "- Worse: kill, Go: lost leases [1, 1], on etcd [0, 0]",
    ]


def test_driver_that_does_not_start_all_clients_is_an_error(tmp_path):
    driver = Driver(Library("broken", ["echo", "0 ready"]), [], {}, tmp_path)
    with closing(driver), pytest.raises(DriverFailed, match="broken has stopped"):
        driver.wait_for_all("ready")


def run_benchmark(monkeypatch, *options: str) -> None:
    arguments = ["--only", "cut link", "--libraries", "Go", *options]
    monkeypatch.setattr(failover, "parse", lambda parser: parser.parse_args(arguments))
    failover.main()


@pytest.fixture
def compare(monkeypatch, tmp_path):
    """Return a function that runs trials with given outcomes, and returns their servers."""
    monkeypatch.setattr(command, "_prepare", lambda libraries: None)
    monkeypatch.setattr(failover, "etcd_program", str)

    def compare(*options: str, **outcomes: dict) -> list[str]:
        servers = []

        def run(trial: Trial) -> tuple[int, str]:
            servers.append(trial.server)
            if trial.server in outcomes:
                trial.directory.mkdir(parents=True)
                saved = json.dumps({"Go": outcomes[trial.server]})
                (trial.directory / "outcomes.json").write_text(saved)
            return int(trial.server not in outcomes), ""

        monkeypatch.setattr(Trial, "run", run)
        run_benchmark(monkeypatch, "--clients", "--etcd=etcd", f"--results={tmp_path}", *options)
        return servers

    return compare


def test_failed_trial_fails_the_comparison_and_is_resumed(compare, capsys):
    with pytest.raises(SystemExit, match="1"):
        compare(etcd={})
    assert "Incomplete: 1 of 2 trials" in capsys.readouterr().out
    assert compare(pyetcd={}) == ["pyetcd"]
    assert compare() == compare("--report", "--again") == []
    assert compare("--secure", pyetcd={}, etcd={}) == ["pyetcd", "etcd"]


def test_worse_cell_is_only_reported(compare, capsys):
    compare(pyetcd={"lost_leases": 1, "pause": 9}, etcd={})
    assert capsys.readouterr().out.count("- Worse: ") == 2


@pytest.mark.parametrize("loss", ["missed_events", "lost_writes"])
def test_lost_event_or_write_fails_even_if_etcd_loses_more(compare, capsys, loss):
    with pytest.raises(SystemExit, match="1"):
        compare(pyetcd={loss: 1}, etcd={loss: 2})
    assert "- Wrong: " in capsys.readouterr().out
    assert compare("--again", "--servers", "pyetcd", pyetcd={}) == ["pyetcd"]


@pytest.mark.parametrize(
    ("statuses", "attempts"), [([1, 0], 1), ([DISTURBED, 0, 0], 2), ([DISTURBED] * 9, 4)]
)
@pytest.mark.usefixtures("compare")
def test_only_a_disturbed_trial_is_repeated(monkeypatch, statuses, attempts):
    left = list(statuses)
    monkeypatch.setattr(Trial, "run", lambda trial: (left.pop(0), ""))
    run_benchmark(monkeypatch)
    assert len(statuses) - len(left) == attempts


@pytest.mark.parametrize(
    ("obstacle", "reason"), [("needs root", "their setup needs root"), ("", "Go is not installed")]
)
def test_omitted_rows_are_explained(monkeypatch, capsys, obstacle, reason):
    monkeypatch.setattr(command, "why_not", lambda: obstacle)
    monkeypatch.setenv("PATH", "")
    run_benchmark(monkeypatch)
    assert capsys.readouterr().out.endswith(f"are omitted, because {reason}.\n")
