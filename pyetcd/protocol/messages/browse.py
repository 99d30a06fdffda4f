"""The JSON requests and responses that only the web UI uses.

Keys are shown as a tree, in which every prefix that ends in a slash is a folder.
"""

from pyetcd.protocol.messages.auth import Permission
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.message import INT64
from pyetcd.protocol.messages.rare import RareMessage, field
from pyetcd.protocol.messages.rpc import ResponseHeader


class ChildrenRequest(RareMessage):
    """Asks for the children of a folder, from `start` up to `end`."""

    folder: bytes = field(1, bytes)  # any prefix; empty for all keys
    start: bytes = field(2, bytes)
    end: bytes = field(3, bytes)  # empty to list the rest of the folder
    # Add each key's preview, time and user, and replace the subfolders with their keys if the whole
    # folder fits on one page.
    previews: bool = field(4, bool)


class Preview(RareMessage):
    """A short part of a value."""

    part: bytes = field(1, bytes)
    offset: int = field(2, INT64)  # where the part starts in the value
    size: int = field(3, INT64)  # the length of the whole value


class Child(RareMessage):
    """A key or a subfolder."""

    key: bytes = field(1, bytes)
    count: int = field(2, INT64)  # the number of keys in a folder; 0 for a key
    mod_revision: int = field(3, INT64)  # 0 for a folder
    size: int = field(4, INT64)  # bytes counted towards the quota; only set in `UsageResponse`
    # Only set for a key, and only if the request asks for previews
    preview: Preview | None = field(5, Preview)
    time: int = field(6, INT64)  # Unix time of the last change; 0 if unknown
    user: str = field(7, str)


class ChildrenResponse(RareMessage):
    """One page of children, in key order."""

    children: list[Child] = field(1, [Child])
    next: bytes = field(2, bytes)  # the `start` of the next page; empty on the last page


class OutlineResponse(RareMessage):
    """An index of a folder's pages, so that the scroll bar can jump to any child."""

    # The first child of each page, where a page is one `ChildrenResponse`
    starts: list[bytes] = field(1, [bytes])
    count: int = field(2, INT64)  # the total number of children


class UsageRequest(RareMessage):
    folder: bytes = field(1, bytes)  # any prefix; empty for all keys


class UsageResponse(RareMessage):
    """The sizes of a folder and of its largest children."""

    count: int = field(1, INT64)  # the number of keys
    size: int = field(2, INT64)
    largest: list[Child] = field(3, [Child])


class Writing(RareMessage):
    """When a revision was written, and by whom. Unknown values are empty."""

    revision: int = field(1, INT64)
    time: int = field(2, INT64)  # Unix time in seconds
    user: str = field(3, str)


class SearchResponse(RareMessage):
    """The matching keys and, for deleted keys, the revisions that deleted them."""

    header: ResponseHeader | None = field(1, ResponseHeader)
    kvs: list[KeyValue] = field(2, [KeyValue])
    deletions: list[Writing] = field(3, [Writing])


class SearchRequest(RareMessage):
    """Asks for the keys that contain `text`, ignoring case."""

    text: bytes = field(1, bytes)
    deleted: bool = field(2, bool)  # search deleted keys instead of existing ones
    values: bool = field(3, bool)  # also search values


class CallerRequest(RareMessage):
    """Asks who the sender of this request is."""


class CallerResponse(RareMessage):
    """The sender's user and permissions. While auth is disabled, anyone counts as root."""

    header: ResponseHeader | None = field(1, ResponseHeader)
    user: str = field(2, str)  # empty while auth is disabled
    is_root: bool = field(3, bool)
    # The keys that the user's roles allow it to read and to write; empty for root
    permissions: list[Permission] = field(4, [Permission])
