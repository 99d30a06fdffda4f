"""Adds slow requests to the web recipes, records their job's runs, and calls them steadily."""

import importlib
import itertools
import os
import sys
import threading
import time
from pathlib import Path

from pyetcd.client.v3.schedule import Schedule

# Longer than a worker keeps serving after it has left the registry
SLOW_SECONDS = 1.5


def record(name, *words):
    with open(name, "a") as file:
        file.write(" ".join(map(str, words)) + "\n")


def serve_slowly(name):
    """Take a while, and then for as long as a file of this name exists."""
    record("served", name, os.environ["ADDRESS"])
    time.sleep(SLOW_SECONDS)
    while Path(name).exists():
        time.sleep(0.05)
    return {"greeting": "Hello"}


def record_runs():
    """Record two times between which each run was claimed, however busy the machine is."""
    claim_run = Schedule._claim_run

    async def recorded(*arguments):
        earliest = time.monotonic()
        if starts := await claim_run(*arguments):
            record("runs", earliest, time.monotonic(), os.environ["ADDRESS"])
        return starts

    Schedule._claim_run = recorded


def fastapi():
    record_runs()
    app = importlib.import_module("fastapi_app").app
    app.get("/slow/{name}")(serve_slowly)
    return app


def django():
    from django.http import JsonResponse
    from django.urls import path

    record_runs()
    module = importlib.import_module("django_app")
    module.urlpatterns += [path("slow/<name>", lambda _, name: JsonResponse(serve_slowly(name)))]
    return module.application


def call_steadily():
    """Record the outcome of each call, until standard input is closed."""
    get, stopped = importlib.import_module("caller").get, threading.Event()

    def call(pattern):
        for number in itertools.count():
            try:
                outcome = get(pattern.format(number)).json()["greeting"]
            except Exception as error:
                outcome = repr(error)
            record("calls", outcome)
            if stopped.wait(0.05):
                return

    for pattern in "/", "/", "/slow/call-{}":
        threading.Thread(target=call, args=[pattern]).start()
    sys.stdin.read()
    stopped.set()


if __name__ == "__main__":
    call_steadily()
