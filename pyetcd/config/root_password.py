"""The root password of a new cluster, which comes from a file or an environment variable."""

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from pyetcd.config.command_line import ConfigError, Settings, unquoted
from pyetcd.config.flags import (
    FLAGS,
    ROOT_PASSWORD_FILE_VARIABLE,
    ROOT_PASSWORD_FLAG,
    ROOT_PASSWORD_VARIABLE,
)

_ALLOW_NONE: Final = "ALLOW_NONE_AUTHENTICATION"
_MAX_BYTES: Final = 4096
_CONTROL: Final = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")


@dataclass(slots=True)
class RootPassword:
    """A password that is read only when it is needed, so an existing cluster never requires it."""

    # The flag or variable that provides the password, for messages
    source: str
    path: Path | None = None
    # The variable's value, or the file's content once it has been read. A pipe can be read once.
    content: bytes | None = field(default=None, repr=False)

    @property
    def is_empty(self) -> bool:
        """Whether the setting has no value, which only keeps a cluster from being created."""
        return self.content == b""

    def read(self) -> bytes:
        """Return the password in UTF-8. Raises ConfigError, which never quotes the password."""
        try:
            content = self._read_file() if self.content is None else self.content
            password = _parse(content)
        except OSError as error:
            reason = (error.strerror or str(error)).lower()
            raise ConfigError(
                f"{self.source}: {reason}; check the path and its permissions"
            ) from None
        except ValueError as error:
            raise ConfigError(f"{self.source}: {error}") from None
        self.content = content
        return password

    def _read_file(self) -> bytes:
        assert self.path is not None, f"{self.source} has neither a value nor a file"
        with self.path.open("rb") as file:
            return file.read(_MAX_BYTES + 1)


def find_root_password(settings: Settings, environ: Mapping[str, str]) -> RootPassword | None:
    """Return the configured password, or None. The flag takes precedence over the variables."""
    found = []
    if path := settings.text(ROOT_PASSWORD_FLAG):
        found.append(RootPassword(f"--{ROOT_PASSWORD_FLAG} {path}", Path(path)))
    if path := unquoted(environ.get(ROOT_PASSWORD_FILE_VARIABLE, "")):
        found.append(RootPassword(f"{ROOT_PASSWORD_FILE_VARIABLE}={path}", Path(path)))
    if value := environ.get(ROOT_PASSWORD_VARIABLE):
        found.append(RootPassword(ROOT_PASSWORD_VARIABLE, content=os.fsencode(value)))
    for other in found[1:]:
        settings.warn(f"{other.source} has no effect together with {found[0].source}")
    if found:
        return found[0]
    # Bitnami's images have this switch for a cluster without a password.
    if unquoted(environ.get(_ALLOW_NONE, "")).lower() in ("1", "true", "yes"):
        return None
    # An empty setting usually comes from an unset variable in a script or template.
    if ROOT_PASSWORD_FLAG in settings.explicit:
        return RootPassword(f"--{ROOT_PASSWORD_FLAG}", content=b"")
    own_variable = FLAGS[ROOT_PASSWORD_FLAG].environment
    for variable in (own_variable, ROOT_PASSWORD_FILE_VARIABLE, ROOT_PASSWORD_VARIABLE):
        if variable in environ and not unquoted(environ[variable]):
            return RootPassword(variable, content=b"")
    return None


def _parse(content: bytes) -> bytes:
    """Strip byte order marks, line ends and blank lines. Raises ValueError if it is unusable."""
    if len(content) > _MAX_BYTES:
        raise ValueError(f"the password is longer than {_MAX_BYTES} bytes")
    try:
        text = content.decode("utf-8-sig")
    except UnicodeError:
        raise ValueError("the password is not valid UTF-8; save it as UTF-8 text") from None
    text = "\n".join(line for line in re.split("[\r\n]", text) if line.strip())
    if not text:
        raise ValueError(
            "the password is empty; provide one, or remove this setting to create a cluster that is"
            " open to everyone"
        )
    if _CONTROL.search(text):
        raise ValueError("the password has several lines or control characters; use a single line")
    return text.encode()
