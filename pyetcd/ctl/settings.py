"""Global flags, exit codes and terminal input, shared by the commands of both APIs."""

import enum
import os
import sys
from collections.abc import Callable, Iterable, Sequence
from functools import partial, wraps
from typing import TYPE_CHECKING, Concatenate, Final, NamedTuple, ParamSpec

import click

from pyetcd.ctl import client_folder

if TYPE_CHECKING:
    import ssl

_Arguments = ParamSpec("_Arguments")

# The output formats of the v3 commands
FORMATS: Final = ("simple", "json", "fields", "table", "protobuf")


class Exit(enum.IntEnum):
    """The exit codes of etcdctl 2."""

    BAD_ARGUMENTS = 1
    BAD_CONNECTION = 2
    UNKNOWN_COMMAND = 3
    SERVER_ERROR = 4
    NOT_HEALTHY = 5


class Failed(Exception):
    """Aborts a command with an exit code and a message, which is written to stderr verbatim."""

    def __init__(self, code: int, text: str = "") -> None:
        super().__init__(code, text)
        self.code = code
        self.text = text


class Settings(NamedTuple):
    """The values of the global flags, with environment variables as the fallback."""

    debug: bool = False
    no_sync: bool = False
    output: str = "simple"
    hex: bool = False
    discovery_srv: str = ""
    endpoints: str = ""
    cert: str = ""
    key: str = ""
    cacert: str = ""
    insecure_skip_tls_verify: bool = False
    insecure_transport: bool = True
    user: str = ""
    password: str = ""
    # Timeouts in seconds; 0 means no limit.
    dial_timeout: float = 0
    command_timeout: float = 0
    auth_jwt_token: str = ""
    discovery_srv_name: str = ""
    insecure_discovery: bool = False
    # These four flags are accepted but ignored. etcdctl uses them to configure gRPC.
    keepalive_time: float = 0
    keepalive_timeout: float = 0
    max_request_bytes: int = 0
    max_recv_bytes: int = 0

    async def find_endpoints(self, default: Sequence[str]) -> Sequence[str]:
        """Return the endpoints. Raises BadSetting if DNS discovery is enabled and fails."""
        if self.discovery_srv:
            from pyetcd.client.endpoints import Ranked
            from pyetcd.client.v2 import discover

            urls = await discover(self.discovery_srv, suffix=self.discovery_srv_name)
            if self.insecure_discovery:
                return urls
            for url in urls:
                if url.startswith("http:"):
                    click.echo(f'ignoring discovered insecure endpoint "{url}"', err=True)
            return Ranked(url for url in urls if url.startswith("https:"))
        # Tolerate a trailing comma left by a shell loop. A missing host defaults to 127.0.0.1.
        given = [text.strip() for text in self.endpoints.split(",")]
        found = [f"127.0.0.1{text}" if text.startswith(":") else text for text in given if text]
        return found or default

    def find_user(self) -> tuple[str, str]:
        """Return the user name and password, prompting for the password if it is missing."""
        if self.password and self.user:
            return self.user, self.password
        return split_user(self.user, "Password: ") if self.user else ("", "")

    @property
    def has_password(self) -> bool:
        """Whether `find_user` can return without prompting."""
        return bool(self.password or not self.user or ":" in self.user)

    @property
    def default_scheme(self) -> str:
        """The scheme for endpoints that don't specify one, as in etcdctl 3."""
        has_tls = self.cacert or self.cert or self.key or not self.insecure_transport
        return "https" if has_tls else "http"

    def find_tls(self, urls: Iterable[str], user: str) -> "ssl.SSLContext | None":
        """Return the TLS context if the TLS flags apply to any endpoint, or else None.

        As in etcdctl, an `http://` scheme overrides the TLS flags, unless a user name is given.
        """
        has_flags = self.default_scheme == "https"
        schemes = {
            url.partition("://")[0] if "://" in url else self.default_scheme
            for url in urls
            if not url.startswith("unix:")
        }
        if not has_flags and not (self.insecure_skip_tls_verify and "https" in schemes):
            return None
        context = self.create_tls_context()
        return context if "https" in schemes or (user and schemes) else None

    def create_tls_context(self) -> "ssl.SSLContext":
        """Build a TLS context from the flags. Raises BadSetting if the files are unusable."""
        import ssl

        from pyetcd.client.errors import BadSetting
        from pyetcd.client.tls import tls_context

        is_machines_key = self.key == os.path.join(client_folder.SYSTEM_FOLDER, client_folder.KEY)
        if is_machines_key and not os.access(self.key, os.R_OK):
            raise BadSetting(
                f"cannot read {self.key}, which logs in to this machine's cluster as root; use"
                " sudo, or pass --endpoints with your own --cacert, --cert and --key"
            )
        context = tls_context(ca_file=self.cacert, cert_file=self.cert, key_file=self.key)
        if self.insecure_skip_tls_verify:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        return context


def with_client_folder(settings: Settings, warn: Callable[[str], object]) -> Settings:
    """Add the endpoints and certificates of a client folder, unless the flags lead elsewhere."""
    if settings.cacert or settings.cert or settings.key or settings.insecure_skip_tls_verify:
        return settings
    if settings.discovery_srv:
        return settings
    try:
        folder = client_folder.find(settings.endpoints, warn)
    except client_folder.BadFolder as error:
        raise Failed(Exit.BAD_ARGUMENTS, f"Error: {error}\n") from None
    if folder is None:
        return settings
    return settings._replace(
        endpoints=settings.endpoints or ",".join(folder.endpoints),
        cacert=os.path.join(folder.path, client_folder.CA),
        cert=os.path.join(folder.path, client_folder.CERTIFICATE),
        key=os.path.join(folder.path, client_folder.KEY),
    )


def pass_settings(
    command: Callable[Concatenate[Settings, _Arguments], None],
) -> Callable[_Arguments, None]:
    """Pass the global flags to a command as its first argument."""

    @wraps(command)
    def with_settings(*args: _Arguments.args, **flags: _Arguments.kwargs) -> None:
        given = click.get_current_context().obj
        command(with_client_folder(given, partial(click.echo, err=True)), *args, **flags)

    return with_settings


def is_v2_selected() -> bool:
    return os.environ.get("ETCDCTL_API") == "2"


def split_user(text: str, prompt: str) -> tuple[str, str]:
    """Split `name[:password]`, prompting for the password if it is missing."""
    name, colon, password = text.partition(":")
    return name, password if colon else ask_password(prompt)


def ask_password(prompt: str) -> str:
    """Read a password without echo; if stdin is not a terminal, read its next line."""
    if sys.stdin.isatty():
        import getpass

        return getpass.getpass(prompt)
    click.echo(prompt, nl=False)
    line = read_line()
    click.echo()
    if not line:
        raise Failed(Exit.BAD_ARGUMENTS, "Error reading password: EOF\n")
    return line.rstrip("\r\n")


def read_line() -> str:
    """Read one line from stdin, leaving the rest for other programs. Return "" at EOF."""
    # Bypass sys.stdin, whose buffer would consume input beyond the first line.
    with open(sys.stdin.fileno(), "rb", buffering=0, closefd=False) as unbuffered:
        return unbuffered.readline().decode(errors="surrogateescape")


def read_value() -> bytes:
    if sys.stdin.isatty():
        click.echo("type the value, then press Ctrl-D", err=True)
    return sys.stdin.buffer.read()


def print_debug(line: str) -> None:
    click.echo(line, err=True)
