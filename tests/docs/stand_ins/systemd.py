"""Runs the service on a machine of `stand_in_machines.py`, until it receives SIGTERM.

The unit's command runs with its user, directory and environment, can write only where the unit
allows, and is restarted if it fails. The unit's other restrictions are not applied. The stand-in
for `systemctl` starts this program, and reads the service's properties from the files in STATE.
"""

import os
import re
import select
import shlex
import shutil
import signal
import socket
import subprocess
import threading
from pathlib import Path

STATE = Path("/run/service")
JOURNAL = Path("/var/log/journal.txt")


def assignments(path: Path) -> list[tuple[str, str]]:
    return re.findall(r"^(\w+)=(.*)$", path.read_text(), re.MULTILINE)


def publish(**properties: object) -> None:
    for name, value in properties.items():
        (STATE / "new").write_text(f"{value}\n")
        (STATE / "new").replace(STATE / name)


def environment(unit: dict[str, str]) -> dict[str, str]:
    variables = {"PATH": os.environ["PATH"], "NOTIFY_SOCKET": "@notify"}
    for name, text in assignments(Path(unit["EnvironmentFile"])):
        variables[name] = " ".join(shlex.split(text))
    return variables


def precheck(unit: dict[str, str]) -> int:
    """Run the unit's `ExecStartPre=+` command, if it has one, and return its exit status."""
    command = shlex.split(unit.get("ExecStartPre", "true").lstrip("+").replace("$$", "$"))
    with JOURNAL.open("a") as log:
        return subprocess.call(command, env=environment(unit), stdout=log, stderr=log)


def launch(lines: list[tuple[str, str]]) -> subprocess.Popen[bytes]:
    unit = dict(lines)
    user, state = unit["User"], Path("/var/lib", unit["StateDirectory"])
    state.mkdir(exist_ok=True)
    shutil.chown(state, user, user)
    listed = shlex.split(" ".join(text for name, text in lines if name == "ReadWritePaths"))
    writable = [str(state), *(path.lstrip("-").replace("%%", "%") for path in listed)]
    script = "".join(f"mount --bind {path} {path}\n" for path in map(shlex.quote, writable))
    script += "mount -o remount,bind,ro /var\nmount -o remount,bind,ro /etc\n"
    # The checkout may be in a private home directory. Other tests check who can read the keys.
    reads_all = "--inh-caps +dac_read_search --ambient-caps +dac_read_search"
    script += f"cd {unit['WorkingDirectory']}\numask {unit['UMask']}\n"
    script += f"exec setpriv --reuid {user} --regid {user} --clear-groups {reads_all} "
    start = unit["ExecStart"]
    with JOURNAL.open("a") as log:
        command = ["unshare", "--mount", "--propagation=slave", "sh", "-ec", script + start]
        return subprocess.Popen(command, env=environment(unit), stdout=log, stderr=log)


def exit_pipe(process: subprocess.Popen[bytes]) -> int:
    """Return a descriptor that becomes readable at the exit. Some builds lack `os.pidfd_open`."""
    reading, writing = os.pipe()

    def wait() -> None:
        process.wait()
        os.close(writing)

    threading.Thread(target=wait).start()
    return reading


def run_once(lines: list[tuple[str, str]], stops: int) -> int:
    """Run the unit's command until it exits, and return its exit status."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notices:
        notices.bind("\0notify")
        process = launch(lines)
        exits = exit_pipe(process)
        publish(InvocationID=os.urandom(16).hex(), MainPID=process.pid)
        while select.select([notices, exits, stops], [], [])[0] == [notices]:
            notice = dict(re.findall(r"(\w+)=(.*)", notices.recv(4096).decode()))
            if "STATUS" in notice:
                publish(StatusText=notice["STATUS"])
            if "READY" in notice:
                publish(ActiveState="active")
        os.close(exits)
        process.terminate()
        return process.wait()


def main() -> None:
    stops, signals = os.pipe2(os.O_NONBLOCK)
    signal.set_wakeup_fd(signals)
    signal.signal(signal.SIGTERM, lambda *_: None)
    publish(ActiveState="activating", supervisor=os.getpid())
    while True:
        lines = assignments(STATE / "unit")
        unit = dict(lines)
        final = f"0 {unit.get('SuccessExitStatus', '')} {unit.get('RestartPreventExitStatus', '')}"
        status = precheck(unit) or run_once(lines, stops)
        publish(MainPID=0, ActiveState="activating")
        if (
            str(status) in final.split()
            or select.select([stops], [], [], int(unit["RestartSec"]))[0]
        ):
            break
        publish(NRestarts=int((STATE / "NRestarts").read_text()) + 1)
    publish(ActiveState="inactive")


if __name__ == "__main__":
    main()
