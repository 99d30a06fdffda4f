"""Wraps the job of a web recipe, and records in the file `turns` when its leaders change."""

import asyncio
import fcntl
import importlib
import os
from contextlib import contextmanager

from pyetcd.client.v3.schedule import Schedule
from pyetcd.client.v3.settings import reporter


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
    # The tests count expired leases, which must be those of the job and the registrations.
    reporter.TTL_SECONDS = 3600
    lead = Schedule.lead

    async def probed(*arguments):
        with turn():
            await lead(*arguments)
            # A worker that resigned before its job has returned would overlap.
            await asyncio.sleep(0.3)

    Schedule.lead = probed


def fastapi():
    probe()
    return importlib.import_module("fastapi_app").app


def django():
    probe()
    return importlib.import_module("django_app").application
