"""The addresses and TLS files that `MultiEndpointEtcd3Client` takes."""

from typing import NamedTuple

from pyetcd.client.etcd3.connection import File


class SecureCredentials(NamedTuple):
    """The result of `get_secure_creds`."""

    ca_cert: File
    cert_key: File = None
    cert_cert: File = None


class Endpoint:
    """The address of one member. `time_retry` and `opts` are ignored."""

    def __init__(
        self,
        host: str,
        port: int | str,
        secure: bool = True,
        creds: SecureCredentials | None = None,
        time_retry: float = 300.0,
        opts: object = None,
    ) -> None:
        if secure and not isinstance(creds, SecureCredentials):
            raise ValueError(
                f"creds must be the result of Etcd3Client.get_secure_creds(), not {creds!r};"
                " pass secure=False to connect without TLS"
            )
        self.host = host
        self.port = port
        self.netloc = f"{host}:{port}"
        self.secure = secure
        self.protocol = "https" if secure else "http"
        self.credentials = creds
        self.time_retry = time_retry

    def __str__(self) -> str:
        return f"Endpoint({self.protocol}://{self.netloc})"
