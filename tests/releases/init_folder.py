"""Records a folder that `pyetcd init` of a release has written, which later releases must manage.

`python -m tests.releases.init_folder` runs `COMMAND_LINES` with the latest release in `RELEASES`,
and writes `init/NAME.tar.xz`. The keys and the password in it were made only for this archive.
"""

import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Final

from scripts.harness.releases import PREVIOUS, RELEASES, extract, interpreter
from tests.pyetcd.deployment.clusters import CLUSTER, MEMBERS

ARCHIVES: Final = Path(__file__).with_name("init")
COMMAND_LINES: Final = (" ".join(MEMBERS), "client app", "add node4=10.0.0.4", "renew")
_PROGRAM: Final = """
import sys
from pyetcd.deployment.command import main
sys.exit(any(main(line.split()) for line in sys.argv[1:]))
"""


def write_folder(sources: Path, directory: Path) -> str:
    """Run `COMMAND_LINES` in a directory with these sources, and return what they have printed."""
    # The command records its folders in the user's configuration.
    configuration = f"XDG_CONFIG_HOME={directory / 'config'}"
    command = ["env", configuration, *interpreter(sources), "-c", _PROGRAM, *COMMAND_LINES]
    return subprocess.check_output(command, cwd=directory, text=True)


def main() -> None:
    """Write the archive of the latest release."""
    sources = extract(RELEASES[PREVIOUS])
    if sources is None:
        sys.exit(f"git does not have release {PREVIOUS}; run git fetch --unshallow")
    with tempfile.TemporaryDirectory() as temporary:
        write_folder(sources, Path(temporary))
        with tarfile.open(ARCHIVES / f"{PREVIOUS}.tar.xz", "x:xz") as archive:
            archive.add(temporary / CLUSTER, CLUSTER.name)


if __name__ == "__main__":
    main()
