"""etcd3gw, which takes only one endpoint, and leaves renewals and logging in to the program."""

import time
from threading import Event, Thread
from urllib.parse import urlsplit

import etcd3gw
from etcd3gw.watch import Watcher
from requests import Response

from scripts.bench.client_faults.drivers.protocol import (
    CA_FILE,
    INTERVAL_SECONDS,
    KEY,
    PASSWORD,
    TIMEOUT_SECONDS,
    TTL_SECONDS,
    URLS,
    report,
    reporting_errors,
    request,
    wait_for_start,
)


def connect(number: int) -> etcd3gw.Etcd3Client:
    url = urlsplit(URLS[number])
    client = etcd3gw.client(
        url.hostname, url.port, protocol=url.scheme, ca_cert=CA_FILE, timeout=TIMEOUT_SECONDS
    )

    def log_in() -> None:
        response = client.post(
            client.get_url("auth/authenticate"),
            json={"name": "root", "password": PASSWORD},
            headers={"Authorization": None},
        )
        client.session.headers["Authorization"] = response["token"]

    def replace_rejected_token(response: Response, **_options: object) -> None:
        if response.status_code == 401:
            log_in()

    if PASSWORD:
        log_in()
        client.session.hooks["response"].append(replace_rejected_token)
    return client


def keep_alive(number: int, lease: etcd3gw.Lease) -> None:
    while True:
        time.sleep(TTL_SECONDS / 3)
        with reporting_errors(number, "failed", "renew"):
            lease.refresh()


def run(number: int) -> None:
    client = connect(number)
    Watcher(client, KEY, lambda event: report(number, "event", event["kv"]["version"]))
    wait_for_start(number)
    lease = client.lease(TTL_SECONDS)
    client.put(f"{KEY}/{number}", "x", lease)
    Thread(target=keep_alive, args=(number, lease)).start()
    report(number, "leased")
    while True:
        with request(number, "put"):
            client.put(KEY, "x")
        with request(number, "get"):
            client.get(KEY)
        time.sleep(INTERVAL_SECONDS)


if __name__ == "__main__":
    for number in range(len(URLS)):
        Thread(target=run, args=(number,)).start()
    # The library's thread pools shut down with the main thread.
    Event().wait()
