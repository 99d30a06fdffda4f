"""Requests to the API servers."""

import base64
import http.client
import ssl
import time
from collections.abc import Callable
from typing import Any, Final

import yaml

from scripts.harness.processes import NO_ANSWER, request
from tests.deploy.kubernetes.host import Host

# Enough for the controllers to elect new leaders, on a busy machine.
PATIENCE_SECONDS: Final = 240.0


class Api:
    """The API server of one host, which uses only the member on the same host."""

    def __init__(self, host: Host, first: Host) -> None:
        """`first` is the host on which `kubeadm init` has created the administrator."""
        config = yaml.safe_load((first.kubernetes_dir / "super-admin.conf").read_text())
        user = config["users"][0]["user"]
        pem = first.directory / "admin.pem"
        fields = ("client-certificate-data", "client-key-data")
        pem.write_bytes(b"".join(base64.b64decode(user[field]) for field in fields))
        self._tls = ssl.create_default_context(cafile=first.kubernetes_dir / "pki" / "ca.crt")
        self._tls.load_cert_chain(pem)
        self._url = f"https://{host.address}:6443"

    def attempt(self, method: str, path: str, body: object = None) -> Any:
        """Return the JSON of a successful response, or None."""
        try:
            response = request(self._url + path, method, body=body, tls=self._tls)
        except NO_ANSWER:
            return None
        return response.json() if response.status < http.client.MULTIPLE_CHOICES else None

    def get(self, path: str) -> Any:
        return wait_for(lambda: self.attempt("GET", path), f"GET {path}")

    def create(self, path: str, body: Any) -> None:
        """Retry until the object exists."""
        created = f"{path}/{body['metadata']['name']}"
        wait_for(lambda: self.attempt("POST", path, body) or self.attempt("GET", created), created)

    def versions(self, path: str, page_size: int = 0) -> dict[str, str]:
        """Return the resource version of each object in a collection."""
        versions, token = {}, ""
        while True:
            page = self.get(f"{path}?limit={page_size}&continue={token}")
            for item in page["items"]:
                versions[item["metadata"]["name"]] = item["metadata"]["resourceVersion"]
            if not (token := page["metadata"].get("continue")):
                return versions


def wait_for[T](question: Callable[[], T | None], what: str) -> T:
    """Ask once a second until the result is true, and return it."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (result := question()):
        assert time.monotonic() < deadline, f"waited {PATIENCE_SECONDS:.0f} s for {what}"
        time.sleep(1)
    return result
