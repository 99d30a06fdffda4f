"""The errors of the v2 API: one class per error code, and the JSON that clients receive.

The store raises them, the applier returns them as results, and the client raises them again.
"""

import json
from collections.abc import Iterator
from json.encoder import encode_basestring, encode_basestring_ascii
from typing import ClassVar, Final

from pyetcd.base.step_size import StepSize

# A translation table that maps the bytes Go may escape to 0xFF and leaves the rest unchanged.
_ESCAPED: Final = bytes(
    byte if 0x20 <= byte < 0x80 and byte not in b'"\\<>&' else 0xFF for byte in range(256)
)
# Responses above this size are rendered in pieces, because escaping can take 30 ns per character.
SMALL_CHARACTERS: Final[StepSize] = 256 << 10
_PIECE_CHARACTERS: Final[StepSize] = 64 << 10


def go_json(value: object) -> str:
    """Encode a value as JSON exactly as Go's encoder would."""
    return go_escapes(json.dumps(value, ensure_ascii=False, separators=(",", ":")))


def go_escapes(text: str) -> str:
    """Rewrite the output of Python's JSON encoder so that it is escaped the way Go would escape it.

    Uses `replace`, which takes milliseconds on large strings, whereas regular expressions take
    seconds. JSON never contains a raw NUL, so NUL can temporarily stand in for characters that a
    replacement must skip.
    """
    if text.isascii():
        data = text.encode()
    else:
        # Lone surrogates stand for invalid UTF-8 (surrogateescape). Replace them with U+FFFD.
        data = text.replace("?", "\0").encode("utf-8", "replace")
        data = data.replace(b"?", b"\\ufffd").replace(b"\0", b"?")
        for separator in ("\u2028", "\u2029"):
            data = data.replace(separator.encode(), separator.encode("ascii", "backslashreplace"))
    if b"\\b" in data or b"\\f" in data:
        # Go's encoder has no short form of these two escapes.
        data = data.replace(b"\\\\", b"\0").replace(b"\\b", b"\\u0008")
        data = data.replace(b"\\f", b"\\u000c").replace(b"\0", b"\\\\")
    for sign, code in ((b"<", b"\\u003c"), (b">", b"\\u003e"), (b"&", b"\\u0026")):
        data = data.replace(sign, code)
    return data.decode()


def escape(text: str) -> str:
    """Escape a string for JSON as Go's encoder does, without adding quotes.

    Returns `text` itself if there is nothing to escape. Every v2 response passes through here, so
    this avoids looping over characters.

    Keys and values are decoded from UTF-8 with `surrogateescape`, so invalid bytes remain distinct
    in comparisons. Such bytes are rendered as U+FFFD.
    """
    if text.isascii():
        # This check is four times faster than calling `encode_basestring`.
        plain = text.encode()
        if plain.translate(_ESCAPED) == plain:
            return text
    # For ASCII text without DEL, the two encoders agree, and the ASCII one is several times faster.
    is_plain = text.isascii() and "\x7f" not in text
    quoted = encode_basestring_ascii(text) if is_plain else encode_basestring(text)
    is_longer = len(quoted) != len(text) + 2
    is_gos = "<" in quoted or ">" in quoted or "&" in quoted
    if not is_gos and is_longer:
        is_gos = "\b" in text or "\f" in text
    if is_gos or (not text.isascii() and _has_rare(text)):
        return go_escapes(quoted)[1:-1]
    return quoted[1:-1] if is_longer else text


def _has_rare(text: str) -> bool:
    """Return whether a string has invalid UTF-8 or a non-ASCII character that Go escapes."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return True
    return "\u2028" in text or "\u2029" in text


def escape_in_pieces(text: str) -> Iterator[str]:
    """Yield the result of `escape` in pieces that take at most 2 ms each."""
    for start in range(0, len(text), _PIECE_CHARACTERS):
        yield escape(text[start : start + _PIECE_CHARACTERS])


class EtcdError(Exception):
    """An error with an etcd 2 error code.

    `index` is the store's index, or 0 if the request itself was malformed.
    """

    code: ClassVar[int] = 0
    message: ClassVar[str] = ""
    status: ClassVar[int] = 400

    def __init__(self, cause: str = "", index: int = 0) -> None:
        super().__init__(cause, index)
        self.cause = cause
        self.index = index
        # Whether the error can be rendered in one step. The cause can be large, because a failed
        # comparison quotes both values.
        self.is_small = len(cause) <= SMALL_CHARACTERS

    def __str__(self) -> str:
        """Return the message and its cause, as etcd logs them."""
        return f"{self.message} ({self.cause})"

    def chunks(self) -> Iterator[bytes]:
        """Yield the JSON in pieces."""
        yield f'{{"errorCode":{self.code},"message":"{escape(self.message)}","cause":"'.encode()
        yield from map(str.encode, escape_in_pieces(self.cause))
        yield f'","index":{self.index}}}\n'.encode()

    def body(self) -> bytes:
        """Return the JSON that etcd sends, including the trailing newline."""
        cause = f',"cause":"{escape(self.cause)}"' if self.cause else ""
        text = (
            f'{{"errorCode":{self.code},"message":"{escape(self.message)}"{cause},'
            f'"index":{self.index}}}\n'
        )
        return text.encode()


class KeyNotFound(EtcdError):
    """A path component does not exist. `cause` holds the first missing component."""

    code = 100
    message = "Key not found"
    status = 404


class CompareFailed(EtcdError):
    """prevValue or prevIndex did not match."""

    code = 101
    message = "Compare failed"
    status = 412


class NotFile(EtcdError):
    """The operation requires a key with a value, but the path refers to a directory."""

    code = 102
    message = "Not a file"
    status = 403


class NotDirectory(EtcdError):
    """A path component is a key instead of a directory. `cause` holds that component."""

    code = 104
    message = "Not a directory"


class KeyExists(EtcdError):
    """The key to be created already exists."""

    code = 105
    message = "Key already exists"
    status = 412


class RootReadOnly(EtcdError):
    """A request tried to change or delete the root."""

    code = 107
    message = "Root is read only"


class DirectoryNotEmpty(EtcdError):
    """A directory with children can only be deleted with `recursive`."""

    code = 108
    message = "Directory not empty"
    status = 403


class Unauthorized(EtcdError):
    """The user does not have the required permission."""

    code = 110
    message = "The request requires user authentication"
    status = 401


class PrevValueRequired(EtcdError):
    """prevValue is empty."""

    code = 201
    message = "PrevValue is Required in POST form"


class TTLNotANumber(EtcdError):
    """The TTL is not an unsigned decimal number."""

    code = 202
    message = "The given TTL in POST form is not a number"


class IndexNotANumber(EtcdError):
    """prevIndex or waitIndex is not an unsigned decimal number."""

    code = 203
    message = "The given index in POST form is not a number"


class InvalidField(EtcdError):
    """A field of the request has an invalid value."""

    code = 209
    message = "Invalid field"


class InvalidForm(EtcdError):
    """The form or the query has a syntax error."""

    code = 210
    message = "Invalid POST form"


class RefreshValue(EtcdError):
    """A refresh request includes a value, which is not allowed."""

    code = 211
    message = "Value provided on refresh"


class RefreshTTLRequired(EtcdError):
    """A refresh request lacks a TTL."""

    code = 212
    message = "A TTL must be provided on refresh"


class RaftInternal(EtcdError):
    """The cluster could not apply the request."""

    code = 300
    message = "Raft Internal Error"
    status = 500


class NotSent(RaftInternal):
    """This member cannot serve the request. Nothing was done, so it is safe to retry elsewhere."""


class LeaderElect(EtcdError):
    """The cluster has no leader at the moment."""

    code = 301
    message = "During Leader Election"
    status = 500


class WatcherCleared(EtcdError):
    """The watch was cancelled because a snapshot replaced the store."""

    code = 400
    message = "watcher is cleared due to etcd recovery"


class EventIndexCleared(EtcdError):
    """waitIndex is older than the oldest event in the history."""

    code = 401
    message = "The event in requested index is outdated and cleared"


BY_CODE: Final = {kind.code: kind for kind in EtcdError.__subclasses__()}


def _use_public_module(kind: type[Exception]) -> None:
    """Make pickles name the module in which every release has these errors."""
    kind.__module__ = "pyetcd.errors"
    for subclass in kind.__subclasses__():
        _use_public_module(subclass)


_use_public_module(EtcdError)
