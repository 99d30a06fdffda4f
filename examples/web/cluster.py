"""An application's settings, registration and scheduled job, for any framework."""

import os
import socket
import time
from contextlib import ExitStack

from pydantic import BaseModel

from pyetcd.client import Client, Lock, Put


class Config(BaseModel, frozen=True, hide_input_in_errors=True):
    greeting: str
    discount: float = 0


client = Client.from_environment()
config = client.settings("app/config/", Config.model_validate, cache_file="~/.cache/app.json")
running = ExitStack()


def report(leadership: Lock) -> None:
    stored = client.get("app/report-due")
    due = float(stored.value) if stored else 0
    while not client.wait_lost(leadership, wait_seconds=due - time.time()):
        due = time.time() + 60
        print("reporting", flush=True)
        client.txn([leadership.condition], [Put("app/report-due", str(due))])


def start() -> ExitStack:
    address = f"{socket.gethostname()}:8000"
    key = f"app/hosts/{address}/{os.getpid()}"
    running.enter_context(client.run_as_leader("app/reporter", report))
    running.enter_context(client.register(key, address, required=False))
    return running
