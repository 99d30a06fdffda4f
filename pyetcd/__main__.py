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


if __name__ == "__main__":
    main()
