"""Stands in for `systemctl` on a machine of `tests/docs/machines.py`.

`enable --now` runs the unit's command with its user, directory and environment, lets it write only
where the unit allows, and waits for READY=1. The unit's other restrictions are not applied.
"""

import os
import re
import shutil
import socket
import subprocess
import sys
from pathlib import Path

UNIT = Path("/etc/systemd/system/pyetcd.service")
PID_FILE = Path("/var/pyetcd.pid")


def assignments(*paths: Path) -> dict[str, str]:
    text = "".join(path.read_text() for path in paths)
    return dict(re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE))


def start() -> None:
    unit = assignments(UNIT, *Path(f"{UNIT}.d").glob("*.conf"))
    user, state = unit["User"], Path("/var/lib", unit["StateDirectory"])
    state.mkdir(exist_ok=True)
    shutil.chown(state, user, user)
    writable = [state, *(path.lstrip("-") for path in unit.get("ReadWritePaths", "").split())]
    script = "".join(f"mount --bind {path} {path}\n" for path in writable)
    script += "mount -o remount,bind,ro /var\nmount -o remount,bind,ro /etc\n"
    # The checkout may be in a private home directory. Other tests check who can read the keys.
    reads_all = "--inh-caps +dac_read_search --ambient-caps +dac_read_search"
    script += f"cd {unit['WorkingDirectory']}\numask {unit['UMask']}\n"
    script += f"exec setpriv --reuid {user} --regid {user} --clear-groups {reads_all} "
    variables = {"PATH": os.environ["PATH"], "NOTIFY_SOCKET": "@notify"}
    variables |= assignments(Path(unit["EnvironmentFile"]))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notices, open("log", "a") as log:
        notices.bind("\0notify")
        notices.settimeout(60)
        process = subprocess.Popen(
            ["unshare", "--mount", "sh", "-ec", script + unit["ExecStart"]],
            env=variables,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        )
        PID_FILE.write_text(str(process.pid))
        while notices.recv(100) != b"READY=1":
            pass


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["enable", "--now", "pyetcd"]:
            if not PID_FILE.exists():
                start()
        case ["daemon-reload"]:
            pass
        case other:
            sys.exit(f"there is no stand-in for systemctl {other}")
