"""An application's settings, registration and scheduled job, for any framework."""

import os
from contextlib import ExitStack

from pydantic import BaseModel

from pyetcd.client import Client, Lock


class Database(BaseModel, frozen=True):
    host: str = "localhost"
    pool_size: int = 5


class Config(BaseModel, frozen=True):
    greeting: str
    discount: float = 0
    blocked_users: list[str] = []
    database: Database = Database()


client = Client.from_environment()
config = client.settings(
    "app/config/", Config.model_validate, nested=True, report=True, cache_file="~/.cache/app.json"
)
running = ExitStack()


def report(leadership: Lock) -> None:
    print("reporting", flush=True)


def start() -> ExitStack:
    address = os.environ.get("ADDRESS", "127.0.0.1:8000")
    running.enter_context(client.run_every("app/jobs/report", 60, report))
    running.enter_context(client.register_service("app/hosts/", address))
    return running
