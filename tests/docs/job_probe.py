"""Wraps the job of a web recipe, and records in the file `turns` when it starts and stops."""

import fcntl
import importlib
import os
import time
from contextlib import contextmanager


@contextmanager
def turn():
    with open("turns", "a", buffering=1) as turns:
        try:
            fcntl.flock(turns, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            turns.write(f"overlap {os.getpid()}\n")
        turns.write(f"start {os.getpid()}\n")
        try:
            yield
        finally:
            turns.write(f"stop {os.getpid()}\n")


def probe():
    module = importlib.import_module("cluster")
    report = module.report

    def probed(*arguments):
        with turn():
            report(*arguments)
            time.sleep(0.3)  # A worker that resigned before its job has returned would overlap.

    module.report = probed


def fastapi():
    probe()
    return importlib.import_module("fastapi_app").app


def django():
    probe()
    return importlib.import_module("django_app").application
