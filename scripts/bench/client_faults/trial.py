"""Injects one fault into a new cluster while all libraries use it, and saves their outcomes.

A trial runs in its own process and namespaces, so the kernel removes all that it leaves behind.
"""

import json
import re
import shutil
import subprocess
import sys
import time
from base64 import b64encode
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final, NamedTuple

from scripts.bench.client_faults.faults import FAULTS
from scripts.bench.client_faults.libraries import LIBRARIES, ROOT, Driver
from scripts.bench.client_faults.outcomes import Observation, Outcome, outcome_of
from scripts.bench.client_faults.testbed import Disturbed, Testbed

# The load before the fault, by round. Five rounds cover the interval between two renewals evenly.
LEAD_SECONDS: Final = (3.7, 5.0, 2.3, 4.3, 3.0)
# With the fault, at least the longest TTL, so that a lease whose renewals have stopped is lost
RECOVERY_SECONDS: Final = 12.0
MAX_DELAY_SECONDS: Final = 2.0
LAST_EVENT_SECONDS: Final = 1.0
# The exit status of a trial that has missed its timing
DISTURBED: Final = 75
_ISOLATED: Final = [
    *("setpriv", "--pdeathsig", "KILL"),
    *("unshare", "--pid", "--mount-proc", "--kill-child"),
    # `nice` returns the drivers to the normal priority.
    *("nice", "-n", "-10"),
]


class Trial(NamedTuple):
    """One round of a fault on one server."""

    results: str
    server: str
    command: list[str]
    fault: str
    round: int
    is_secure: bool
    libraries: list[str]

    @property
    def directory(self) -> Path:
        """Where its outcomes and all logs are saved."""
        name = f"{self.server}.{re.sub(r'[^a-z0-9]+', '-', self.fault)}.{self.round}"
        return Path(self.results, "secure" if self.is_secure else "plain", name)

    def outcomes(self) -> dict[str, Outcome]:
        """Return the saved outcomes by library, or none unless all libraries have one."""
        try:
            saved = json.loads((self.directory / "outcomes.json").read_text())
            return {name: Outcome(**saved[name]) for name in self.libraries}
        except FileNotFoundError, KeyError, json.JSONDecodeError:
            return {}

    def discard(self) -> None:
        if self.directory.exists():
            shutil.rmtree(self.directory)

    def run(self) -> tuple[int, str]:
        """Run the trial in a new process, and return its exit status and output."""
        self.discard()
        self.directory.mkdir(parents=True)
        log_path = self.directory / "trial.log"
        with log_path.open("w") as log:
            command = [*_ISOLATED, sys.executable, "-u", "-m", __name__, json.dumps(self)]
            status = subprocess.call(command, cwd=ROOT, stdout=log, stderr=log)
        return status, log_path.read_text()


def main(trial: Trial) -> None:
    # In memory, so that trials do not wait for each other's flushes
    disk = trial.directory / "disk"
    disk.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", disk], check=True)
    testbed = Testbed(trial.command, disk)
    with ExitStack() as stack:
        for member in testbed.members:
            member.log_path.touch()
            stack.callback(shutil.copy, member.log_path, trial.directory)
        testbed.start(is_secure=trial.is_secure)
        urls = [member.client_url for member in testbed.members]
        drivers = []
        # One at a time, to leave the other cores to other trials
        for name in trial.libraries:
            driver = Driver(LIBRARIES[name], urls, testbed.variables, trial.directory)
            drivers.append(stack.enter_context(closing(driver)))
            driver.wait_for_all("ready")
        _start_load(drivers, LEAD_SECONDS[(trial.round - 1) % len(LEAD_SECONDS)])
        outcomes = _measure(trial.fault, testbed, drivers)
    saved = {name: outcome._asdict() for name, outcome in outcomes.items()}
    (trial.directory / "outcomes.json").write_text(json.dumps(saved, indent=1))


def _start_load(drivers: list[Driver], seconds: float) -> None:
    """Let all clients work for a while, and check that they do."""
    for driver in drivers:
        driver.start_load()
    due = time.monotonic() + seconds
    time.sleep(seconds)
    for driver in drivers:
        for kind in ("leased", "ok", "event") if driver.library.uses_key else ("leased",):
            driver.wait_for_all(kind)
        driver.check_no_errors()
    if (delay := time.monotonic() - due) > MAX_DELAY_SECONDS:
        raise Disturbed(f"the clients have started {delay:.1f} s late")


def _measure(fault_name: str, testbed: Testbed, drivers: list[Driver]) -> dict[str, Outcome]:
    (fault,) = (fault for fault in FAULTS if fault.name == fault_name)
    if not testbed.is_leader(testbed.members[0]):
        raise Disturbed("the leader has changed before the fault")
    began = time.monotonic()
    fault.inject(testbed, fault.seconds)
    print(f"the fault lasted from {began:.2f} to {time.monotonic():.2f}")
    print("clients 0, 1 and 2 started on", *(member.name for member in testbed.members))
    time.sleep(RECOVERY_SECONDS)
    period = Observation(began, time.monotonic())
    for member in testbed.members:
        assert member.running, f"{member.name} has exited\n{member.log_end()}"
    observations = {driver: _inspect(testbed, driver, period) for driver in drivers}
    time.sleep(LAST_EVENT_SECONDS)
    for driver in drivers:
        driver.check_running()
    return {
        driver.library.name: outcome_of(driver.reports, observation)
        for driver, observation in observations.items()
    }


def _inspect(testbed: Testbed, driver: Driver, period: Observation) -> Observation:
    """Cause one more event, and look for the leases, because clients can lose either unawares."""
    if not driver.library.uses_key:
        return period

    def call(method: str, key: str) -> dict:
        # No fault cuts off the last member.
        return testbed.call(testbed.members[-1], method, key=b64encode(key.encode()).decode())

    call("kv/put", driver.key)
    version = int(call("kv/range", driver.key)["kvs"][0]["version"])
    expired = frozenset(
        client
        for client in range(driver.library.clients)
        if not call("kv/range", f"{driver.key}/{client}").get("kvs")
    )
    return period._replace(version=version, expired=expired)


if __name__ == "__main__":
    try:
        main(Trial(*json.loads(sys.argv[1])))
    except Disturbed as error:
        print(f"{error}; the machine is too busy")
        sys.exit(DISTURBED)
