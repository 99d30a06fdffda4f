"""Looks for input that crashes a parser. `atheris` changes the input to reach new code.

    pip install atheris
    nice python -m tests.support.fuzz http1 180       # for 180 seconds

A crash ends the run with a stack trace and the name of a file with the input: add that to the
examples in `parsers.py`. The directory build/fuzz keeps the inputs that reached new code, and
the next run starts with them.
"""

import logging
import sys
from pathlib import Path
from typing import Final

import atheris

with atheris.instrument_imports(include=["raft", "pyetcd"]):
    from tests.support.parsers import TARGETS

CORPORA: Final = Path("build/fuzz")


def main(name: str, seconds: str) -> None:
    """Run one target."""
    logging.disable()
    corpus = CORPORA / name
    corpus.mkdir(parents=True, exist_ok=True)
    for number, example in enumerate(TARGETS[name].examples):
        (corpus / f"example-{number}").write_bytes(example)
    options = [f"-max_total_time={seconds}", f"-artifact_prefix={CORPORA}/{name}-", "-timeout=10"]
    atheris.Setup([sys.argv[0], str(corpus), *options], TARGETS[name].run)
    atheris.Fuzz()


if __name__ == "__main__":
    main(*sys.argv[1:])
