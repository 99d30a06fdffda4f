"""An application's settings, registration and scheduled job, for any framework."""

import os
import socket
from contextlib import ExitStack

from pydantic import BaseModel

from pyetcd.client import Client, Lock


class Config(BaseModel, frozen=True, hide_input_in_errors=True):
    greeting: str
    discount: float = 0


client = Client.from_environment()
config = client.settings("app/config/", Config.model_validate, cache_file="~/.cache/app.json")
running = ExitStack()


def report(leadership: Lock) -> None:
    print("reporting", flush=True)


def start() -> ExitStack:
    address = f"{socket.gethostname()}:8000"
    key = f"app/hosts/{address}/{os.getpid()}"
    running.enter_context(client.run_every("app/reporter", 60, report))
    running.enter_context(client.register(key, address, required=False))
    return running
