"""Commands: the content of log entries, and their encoding.

Each command is complete: every member that applies it comes to the same state without a clock or
randomness. It is encoded as one msgpack array:

    [kind, request id, command version, auth revision, field, ...]

With authentication, the name of the user who sends the request comes with the auth revision, as
[auth revision, user]. Such a command has at least the command version 2.

A command that has a binary form of its own, such as a request of the v3 API, is the only field.
The request id connects the result with the request that waits for it on the proposing member; 0 if
no request waits. Strings may hold bytes that are not UTF-8 (surrogateescape).

This module has the commands that members propose by themselves, and each API has a module with its
own. A command can be encoded once it is declared; see `declarations.py`.

The command version lets members of two releases work together. A member understands the commands of
all versions up to its `COMMAND_VERSION`, and publishes that number. A command of a later version is
only proposed when all members understand it (`Cluster.command_version`).
"""

import sys
from collections.abc import Callable
from typing import Any, Final, NamedTuple, Protocol, TypeAlias, get_args, get_origin

import msgpack

from pyetcd.parsers.urls import Urls
from pyetcd.server.declarations import ANY_ALARM, NOSPACE, CommandRow
from raft import ADD_LEARNER, ADD_VOTER, REMOVE, Change, ConfigChange


class Binary(Protocol):
    """A command that has a binary form of its own. It must not change after it was proposed."""

    def encode(self) -> bytes:
        """Return the binary form."""

    @staticmethod
    def decode(data: bytes) -> "Binary":
        """Read the binary form. Raises ValueError."""


# An instance of a class that is passed to `declare`: a NamedTuple, or one with a binary form.
Command: TypeAlias = tuple[Any, ...] | Binary

# The latest version of commands that this release understands. Raise it if you add a command, or
# change the fields or the effect of one. A changed command is another command with a number of its
# own, because members of two releases must come to the same state.
COMMAND_VERSION: Final = 3

# The command version that knows the users of commands
USERS_VERSION: Final = 2

DECLARED: Final[dict[type[Command], CommandRow]] = {}
# By number: the types in the encoded array, and a function that creates the command from its fields
_DECODERS: Final[dict[int, tuple[tuple[Any, ...], Callable[..., Command]]]] = {}

# One packer for all commands, because creating it takes as long as using it.
_pack: Final = msgpack.Packer(unicode_errors="surrogateescape").pack


class BadCommand(ValueError):
    """These bytes are not a command that this member understands; the message says why."""


def declare(*rows: CommandRow, parts: tuple[type, ...] = ()) -> dict[type[Command], CommandRow]:
    """Register the commands of one state, and return them by class.

    Raises ValueError for an inconsistent row, and if a module has a NamedTuple without a row.
    `parts` are the NamedTuples of those modules that are not commands.
    """
    table = {row.kind: row for row in rows}
    for module in {kind.__module__ for kind in table if issubclass(kind, tuple)}:
        for it in vars(sys.modules[module]).values():
            is_own = isinstance(it, type) and issubclass(it, tuple) and it.__module__ == module
            if is_own and it not in table and it not in parts:
                raise ValueError(f"{module}.{it.__name__} needs a row in the table of commands")
    for row in rows:
        kind, name = row.kind, row.kind.__name__
        if row.number in _DECODERS or kind in DECLARED:
            raise ValueError(f"{name} or its number {row.number} is already declared")
        if row.version > COMMAND_VERSION:
            raise ValueError(f"{name} has version {row.version}; raise COMMAND_VERSION to match")
        if row.space is None and row.blocked_by in (ANY_ALARM, NOSPACE):
            raise ValueError(f"{name} declares no space, so NOSPACE would never block it")
        DECLARED[kind] = row
        if issubclass(kind, tuple):
            _DECODERS[row.number] = (int, int, int, int, *kind.__annotations__.values()), kind
        else:
            _DECODERS[row.number] = (int, int, int, int, bytes), kind.decode
    return table


def check_command(command: Command) -> None:
    """Raise BadCommand if the declared check fails, with the error of whichever API."""
    try:
        if (check := DECLARED[type(command)].check) is not None:
            check(command)
    except Exception as error:
        raise BadCommand(f"invalid {type(command).__name__}: {error}") from None


class Sync(NamedTuple):
    """Remove everything that has expired by the cluster time of this entry, the earliest first."""

    # Of keys per version of the API, because members answer no requests meanwhile.
    limit: int


class Publish(NamedTuple):
    """Tell all members the name and the client URLs of the proposing member."""

    member_id: int
    name: str
    client_urls: Urls
    # The latest command version that the member understands.
    command_version: int


class UpdateMember(NamedTuple):
    """Replace the peer URLs of a member."""

    member_id: int
    peer_urls: Urls


class SetVersion(NamedTuple):
    """Set the version of etcd that the cluster is compatible with."""

    version: str


class ReportDigest(NamedTuple):
    """Report a member's digest of a block of entries; see `consistency_check.py`."""

    member_id: int
    # Of the digest. Members compare digests of equal versions only.
    version: int
    # The last entry of the block.
    raft_index: int
    digest: int


class AddMember(NamedTuple):
    """Add a member; the context of a configuration entry."""

    member_id: int
    # "" for a member that joins a running cluster, because it publishes its name when it starts.
    name: str
    peer_urls: Urls


class RemoveMember(NamedTuple):
    """Remove a member for good; the context of a configuration entry."""

    member_id: int


class AddLearner(NamedTuple):
    """Add a member without a vote; the context of a configuration entry."""

    member_id: int
    peer_urls: Urls
    # The command is refused if the cluster has so many learners.
    max_learners: int


class PromoteMember(NamedTuple):
    """Give a learner a vote; the context of a configuration entry."""

    member_id: int


class ReplaceMember(NamedTuple):
    """Let a learner take the place of a member that has lost its data.

    The learner gets the name and the URLs of that member, which is removed for good. This is the
    context of a configuration entry.
    """

    member_id: int
    replaced_id: int
    # The latest command version that the learner understands.
    command_version: int


MemberChange: TypeAlias = AddMember | RemoveMember | AddLearner | PromoteMember | ReplaceMember
# What they change in raft's configuration
_RAFT_CHANGES: Final = {
    AddMember: ADD_VOTER,
    RemoveMember: REMOVE,
    AddLearner: ADD_LEARNER,
    PromoteMember: ADD_VOTER,
    ReplaceMember: ADD_LEARNER,
}


class ProposedCommand(NamedTuple):
    """A command with the circumstances of its proposal. It is never changed."""

    # 0 if no request waits for the result.
    request_id: int
    command: Command
    # The state of users and permissions that allowed the command; 0 if auth was disabled.
    auth_revision: int = 0
    # Who sent it; "" if auth was disabled, or if not all members knew the users of commands
    user: str = ""


def version_of(command: Command, user: str = "") -> int:
    """Return the command version that a member needs to apply a command."""
    version = DECLARED[type(command)].version
    return max(version, USERS_VERSION) if user else version


def encode(request_id: int, command: Command, auth_revision: int = 0, user: str = "") -> bytes:
    """Return the data of the log entry that holds a command."""
    row = DECLARED[type(command)]
    if user:
        head: Any = (row.number, request_id, version_of(command, user), (auth_revision, user))
    else:
        head = (row.number, request_id, row.version, auth_revision)
    fields = command if isinstance(command, tuple) else (command.encode(),)
    packed: bytes = _pack(head + fields)
    return packed


def decode(data: bytes) -> ProposedCommand:
    """Return the request that was encoded. Raises BadCommand."""
    fields = _unpack(data)
    if fields[2] > COMMAND_VERSION:
        raise BadCommand(
            f"a command of version {fields[2]}, but this member understands versions up to "
            f"{COMMAND_VERSION} only: install the release of pyetcd that the other members run"
        )
    decoder = _DECODERS.get(fields[0])
    if decoder is None:
        raise BadCommand(f"not a command: there is no kind {fields[0]}")
    types, create = decoder
    user = ""
    # `type` first, because most commands have no user, and every follower decodes each command.
    if len(fields) > 3 and type(fields[3]) is tuple and _has_type(fields[3], tuple[int, str]):
        auth_revision, user = fields[3]
        fields = (*fields[:3], auth_revision, *fields[4:])
    # Most commands have plain fields only, which one comparison checks.
    if tuple(map(type, fields)) != types and not _has_types(fields, types):
        raise BadCommand(f"not a command: wrong fields for kind {fields[0]}: {fields[4:]!r:.60}")
    try:
        command = create(*fields[4:])
    except ValueError as error:
        raise BadCommand(f"not a command: invalid data for kind {fields[0]}: {error}") from None
    return ProposedCommand(fields[1], command, fields[3], user)


def config_change(request_id: int, command: MemberChange) -> ConfigChange:
    """Return the change of raft's configuration that carries a command."""
    changes = [Change(_RAFT_CHANGES[type(command)], command.member_id)]
    if isinstance(command, ReplaceMember):
        changes.append(Change(REMOVE, command.replaced_id))
    return ConfigChange(tuple(changes), encode(request_id, command))


def _unpack(data: bytes) -> tuple[Any, ...]:
    """Return the array that holds a command of any version. Raises BadCommand."""
    try:
        # Lists are decoded as tuples, because the fields of commands are tuples.
        fields = msgpack.unpackb(data, use_list=False, unicode_errors="surrogateescape")
    except (ValueError, TypeError, RecursionError, msgpack.UnpackException) as error:
        raise BadCommand(f"not a command: {data[:60]!r} ({error})") from None
    if type(fields) is not tuple or tuple(map(type, fields[:3])) != (int, int, int):
        raise BadCommand(f"not a command: {fields!r:.60}")
    return fields


def _has_types(values: tuple[object, ...], types: tuple[Any, ...]) -> bool:
    return len(values) == len(types) and all(map(_has_type, values, types))


def _has_type(value: object, wanted: Any) -> bool:
    """Tell whether a value has the type that a field of a command declares."""
    if isinstance(wanted, type):
        if issubclass(wanted, tuple):  # a NamedTuple, decoded as a plain tuple
            fields = tuple(wanted.__annotations__.values())
            return type(value) is tuple and _has_types(value, fields)
        return type(value) is wanted
    parts = get_args(wanted)
    if get_origin(wanted) is not tuple:
        return any(_has_type(value, part) for part in parts)  # a union
    if type(value) is not tuple:
        return False
    if parts[-1] is Ellipsis:
        return all(_has_type(item, parts[0]) for item in value)
    return _has_types(value, parts)
