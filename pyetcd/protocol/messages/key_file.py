"""Messages that let the web UI parse a file of keys and values. etcd has no such messages."""

from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.rare import RareMessage, field


class ParseFileRequest(RareMessage):
    """Asks for the keys in a file, without writing them."""

    content: bytes = field(1, bytes)
    # `strip_prefix` is removed from each name, and then `prefix` is added.
    prefix: bytes = field(2, bytes)
    strip_prefix: bytes = field(3, bytes)
    # The file's name, which may identify its format
    name: str = field(4, str)


class ParseFileResponse(RareMessage):
    """The keys, in the order in which they appear in the file."""

    kvs: list[KeyValue] = field(1, [KeyValue])
    # Warnings about content that may not have been parsed as its author intended
    warnings: list[str] = field(2, [str])
    # The full key of each list that is not inside another one. The list replaces that key and the
    # keys in the folder of that name.
    lists: list[bytes] = field(3, [bytes])
    # Whether the file names whole keys, as an export does, rather than only nested settings
    has_paths: bool = field(4, bool)
