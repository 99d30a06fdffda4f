"""Keeps one S3 client for as long as its credentials are current.

A client reads static credentials only once, so new ones need a new client. But a client is slow to
create and full of reference cycles, so it must not be replaced merely because a request has failed.
"""

import gzip
import json
import os
import threading
import time
from functools import cache
from typing import Any, Final

import boto3
from botocore.config import Config
from botocore.exceptions import NoCredentialsError
from botocore.loaders import JSONFileLoader
from botocore.session import get_session

from pyetcd.base.certificates.files import FileState, file_state

# How often rejected credentials are looked up again if no file has changed. Sources such as
# `credential_process` give no other sign of a new key.
LOOKUP_SECONDS: Final = 60.0
# The endpoint prefixes of S3, and of the services that issue credentials
_SERVICES: Final = ("s3", "sts", "portal.sso", "oidc", "signin")
_FILES: Final = {
    "AWS_SHARED_CREDENTIALS_FILE": "~/.aws/credentials",
    "AWS_CONFIG_FILE": "~/.aws/config",
}


class KeptClient:
    """Methods can block, and propagate boto3's errors."""

    def __init__(self, config: Config) -> None:
        self._config = config
        # Unlike a client, a session is not thread-safe.
        self._lock = threading.Lock()
        self._session: Any = None
        self._client: Any = None
        self._files: list[FileState] = []
        self._looked_up_at = 0.0

    def get(self) -> Any:
        with self._lock:
            if self._client is None:
                if (files := _file_states()) != self._files:
                    self._session, self._files = _new_session(), files
                # A session repeats a lookup that found nothing, but a client does not.
                if self._session.get_credentials() is None:
                    raise NoCredentialsError
                self._client = self._session.client("s3", config=self._config)
                self._looked_up_at = time.monotonic()
            return self._client

    def renew(self) -> None:
        """Discard the client after a rejection, if there may be newer credentials."""
        with self._lock:
            if _file_states() != self._files:
                self._client = None
            elif time.monotonic() - self._looked_up_at >= LOOKUP_SECONDS:
                self._looked_up_at = time.monotonic()
                session = _new_session()
                if _key_of(session) != _key_of(self._session):
                    self._session, self._client = session, None


def _new_session() -> Any:
    core = get_session()
    session = boto3.session.Session(botocore_session=core)
    core.register_component("data_loader", _shared_loader())
    return session


@cache
def _shared_loader() -> Any:
    """Return the loader of the API descriptions, of which each session would keep 14 MB."""
    loader = get_session().get_component("data_loader")
    loader.file_loader = _CompactFiles()
    return loader


class _CompactFiles(JSONFileLoader):  # type: ignore[misc]
    """Loads the descriptions without the parts that we never use, which saves two thirds."""

    def load_file(self, file_path: str) -> Any:
        for suffix, open_file in (".json", open), (".json.gz", gzip.open):
            if os.path.isfile(file_path + suffix):
                with open_file(file_path + suffix, "rb") as file:
                    return json.load(file, object_hook=_without_unused)
        return super().load_file(file_path)


def _without_unused(fields: dict[str, Any]) -> dict[str, Any]:
    if isinstance(fields.get("documentation"), str):
        fields["documentation"] = ""
    if "partition" in fields and "services" in fields:
        services = fields["services"]
        fields["services"] = {name: services[name] for name in _SERVICES if name in services}
    return fields


def _key_of(session: Any) -> object:
    credentials = session.get_credentials()
    return credentials and credentials.get_frozen_credentials()


def _file_states() -> list[FileState]:
    paths = (os.environ.get(variable, default) for variable, default in _FILES.items())
    return [file_state(os.path.expanduser(os.path.expandvars(path))) for path in paths]
