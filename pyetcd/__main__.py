"""Entry point of `pyetcd` and `python -m pyetcd`."""

import gc
import sys

from pyetcd.base.system.first_process import leave_first_process
from pyetcd.base.system.process import end_on_signals


def main() -> None:
    # Imports are faster without garbage collection. `pyetcd.cli.run` re-enables it.
    gc.disable()
    if sys.argv[1:2] in (["run"], ["init"], ["apply"]):
        leave_first_process()
    # Exit quietly on signals. Otherwise, Ctrl-C during an import would print a traceback.
    end_on_signals()
    try:
        import pyetcd.base.system.installation  # noqa: F401 (checks it)
        from pyetcd import cli
    except ImportError as error:
        is_pythons = error.name in sys.stdlib_module_names
        advice = "; this Python was built without it, so use another one" if is_pythons else ""
        sys.exit(f"pyetcd: {error}{advice}")
    cli.main()


def run_as_process() -> None:
    """Run `main` in a process that exits afterwards, and skip Python's last garbage collection.

    That collection would visit every key. It flushes nothing, because a member closes its files
    when it stops, and the exit handlers still run.
    """
    try:
        main()
    finally:
        gc.freeze()


if __name__ == "__main__":
    run_as_process()
