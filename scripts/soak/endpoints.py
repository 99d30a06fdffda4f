"""Where clients connect, and how they log in."""

import asyncio
import base64
import ssl
from dataclasses import dataclass

from scripts.harness.credentials import Credentials
from scripts.soak.names import PASSWORD, PORT, USER


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A member or a balancer."""

    host: str
    port: int = PORT
    # The certificate for mutual TLS, which also logs in to the v3 API
    credentials: Credentials | None = None
    # Root's password, which the v2 API needs even with a certificate
    password: str = PASSWORD

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def url(self) -> str:
        return f"{'https' if self.credentials else 'http'}://{self.address}"

    @property
    def tls(self) -> ssl.SSLContext | None:
        return self.credentials.tls if self.credentials else None

    @property
    def authorization(self) -> str:
        """The value of the HTTP header for the v2 API."""
        return "Basic " + base64.b64encode(f"{USER}:{self.password}".encode()).decode()

    async def connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Open a connection. Raises OSError."""
        return await asyncio.open_connection(self.host, self.port, ssl=self.tls)
