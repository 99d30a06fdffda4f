"""The commands stored in log entries, and their encoding.

A command is self-contained: every member that applies it reaches the same state, without consulting
a clock or a random source. It is encoded as one msgpack array:

    [kind, request id, command version, auth revision, field, ...]

With authentication enabled, the auth revision is replaced by the pair [auth revision, user], which
requires command version 2 or later.

A command with its own binary encoding, such as a v3 API request, is stored as a single field. The
proposing member uses the request ID to find the request that is waiting for the result; the ID is 0
if no request is waiting. Strings may contain bytes that are not valid UTF-8 (surrogateescape).

This module defines the commands that members propose internally; each API defines its own
elsewhere. A command must be declared before it can be encoded; see `declarations.py`.

The command version lets members of two releases work together. Each member publishes its
`COMMAND_VERSION`, and understands all commands up to that version. A newer command is proposed only
when all members understand it (`Membership.command_version`).
"""

import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any, Final, NamedTuple, Protocol, TypeAlias, get_args, get_origin

import msgpack

from pyetcd.base.parsers.urls import Urls
from pyetcd.server.declarations import ANY_ALARM, NOSPACE, CommandRow
from raft import ADD_LEARNER, ADD_VOTER, NORMAL, REMOVE, Change, ConfigChange, Entry


class Binary(Protocol):
    """A command with its own binary encoding. It must not be modified once proposed."""

    def encode(self) -> bytes: ...

    @staticmethod
    def decode(data: bytes) -> Binary:
        """Parse the binary encoding. Raises ValueError if `data` is invalid."""


# An instance of a class registered with `declare`: either a NamedTuple or a `Binary`.
Command: TypeAlias = tuple[Any, ...] | Binary

# The highest command version that this release understands. Raise it when you add a command or
# change the fields or effect of one. Declare a changed command as a new command with its own
# number; otherwise, members of two releases would apply the same entry differently.
COMMAND_VERSION: Final = 3

# The first command version in which commands carry their user
USERS_VERSION: Final = 2
# The user of a command that must be recognizable as a member's own decision
AUTOMATIC_USER: Final = "(automatic)"

DECLARED: Final[dict[type[Command], CommandRow]] = {}
# For each command number, the types in the encoded array and a constructor that takes the fields
_DECODERS: Final[dict[int, tuple[tuple[Any, ...], Callable[..., Command]]]] = {}

# The packer is shared, because creating one takes as long as packing a command.
_pack: Final = msgpack.Packer(unicode_errors="surrogateescape").pack


class BadCommand(ValueError):
    """The data is not a command that this member understands. The message gives the reason."""


def declare(*rows: CommandRow, parts: tuple[type, ...] = ()) -> dict[type[Command], CommandRow]:
    """Register a table of commands, and return the rows keyed by command class.

    Raises ValueError if a row is inconsistent, or if a NamedTuple in the commands' modules has no
    row. `parts` lists the NamedTuples that are exempt because they are not commands.
    """
    table = {row.kind: row for row in rows}
    for module in {kind.__module__ for kind in table if issubclass(kind, tuple)}:
        for value in vars(sys.modules[module]).values():
            is_own = (
                isinstance(value, type) and issubclass(value, tuple) and value.__module__ == module
            )
            if is_own and value not in table and value not in parts:
                raise ValueError(f"{module}.{value.__name__} needs a row in the table of commands")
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
    """Run the command's declared check, and re-raise any error as BadCommand."""
    try:
        if (check := DECLARED[type(command)].check) is not None:
            check(command)
    except Exception as error:
        raise BadCommand(f"invalid {type(command).__name__}: {error}") from None


class Sync(NamedTuple):
    """Remove everything that has expired by this entry's cluster time, earliest first."""

    # Limits the number of keys removed per API version, because removal blocks all other requests.
    limit: int


class Publish(NamedTuple):
    """Announce the proposing member's name and client URLs to the cluster."""

    member_id: int
    name: str
    client_urls: Urls
    # The highest command version that the member understands
    command_version: int


class UpdateMember(NamedTuple):
    member_id: int
    peer_urls: Urls


class SetVersion(NamedTuple):
    """Set the version of etcd that the cluster is compatible with."""

    version: str


class ReportDigest(NamedTuple):
    """Report a member's digest of a block of entries; see `consistency_check.py`."""

    member_id: int
    # The digest version. Members only compare digests of the same version.
    version: int
    # The index of the last entry in the block
    raft_index: int
    digest: int


class RaiseRevisions(NamedTuple):
    """Raise the revisions of a restored or forced cluster, and compact its history.

    This command is exempt from command versions, because it does not stay in the log; see
    `pyetcd/member/bootstrap/branch_start.py`.
    """

    # The fields of a `Bump`; see `revision_floor.py`
    bump: tuple[int, int, int, bool]
    # The floor according to the members' clocks, or 0 if none of them can be right
    floor: int
    # The proposer's Unix time in nanoseconds
    clock: int
    # The term in which `--force-new-cluster` or `after_fork.py` wrote it, or 0 after a restore
    forced_term: int


class StartBranch(NamedTuple):
    """The form of `RaiseRevisions` in old logs, which always asks for the clock's floor."""

    # The proposer's Unix time in nanoseconds, which sets the floor
    clock: int
    # The highest revision that the backups show, or the restored v2 index if that is higher
    known_revision: int
    forced_term: int


class AddMember(NamedTuple):
    """Add a voting member. Carried in the context of a configuration entry."""

    member_id: int
    # Empty if the member is joining a running cluster; it publishes its name once it starts.
    name: str
    peer_urls: Urls


class RemoveMember(NamedTuple):
    """Remove a member permanently. Carried in the context of a configuration entry."""

    member_id: int


class AddLearner(NamedTuple):
    """Add a non-voting member. Carried in the context of a configuration entry."""

    member_id: int
    peer_urls: Urls
    # The command is rejected if the cluster already has this many learners.
    max_learners: int


class PromoteMember(NamedTuple):
    """Promote a learner to a voter. Carried in the context of a configuration entry."""

    member_id: int


class ReplaceMember(NamedTuple):
    """Add a learner in place of a member that has lost its data.

    The learner inherits the old member's name and URLs, and the old member is removed permanently.
    Carried in the context of a configuration entry.
    """

    member_id: int
    replaced_id: int
    # The highest command version that the learner understands
    command_version: int


MemberChange: TypeAlias = AddMember | RemoveMember | AddLearner | PromoteMember | ReplaceMember
# The Raft configuration change that each membership command makes
_RAFT_CHANGES: Final = {
    AddMember: ADD_VOTER,
    RemoveMember: REMOVE,
    AddLearner: ADD_LEARNER,
    PromoteMember: ADD_VOTER,
    ReplaceMember: ADD_LEARNER,
}


class ProposedCommand(NamedTuple):
    """A command together with the metadata of its proposal."""

    # Identifies the request that is waiting for the result; 0 if there is none.
    request_id: int
    command: Command
    # The auth revision at which the command was authorized; 0 if auth was disabled
    auth_revision: int = 0
    # The user who sent the command; "" if auth was disabled or the cluster's command version was
    # below `USERS_VERSION`
    user: str = ""


def version_of(command: Command, user: str = "") -> int:
    version = DECLARED[type(command)].version
    return max(version, USERS_VERSION) if user else version


def encode(request_id: int, command: Command, auth_revision: int = 0, user: str = "") -> bytes:
    row = DECLARED[type(command)]
    if user:
        head: Any = (row.number, request_id, version_of(command, user), (auth_revision, user))
    else:
        head = (row.number, request_id, row.version, auth_revision)
    fields = command if isinstance(command, tuple) else (command.encode(),)
    packed: bytes = _pack(head + fields)
    return packed


def commands_in(entries: Iterable[Entry]) -> Iterator[Command]:
    """Yield the commands of the entries, up to an invalid one, which cannot be applied either."""
    with suppress(BadCommand):
        yield from (decode(entry.data).command for entry in entries if entry.kind == NORMAL)


def decode(data: bytes) -> ProposedCommand:
    """Decode the payload of a log entry. Raises BadCommand if it is invalid or too new."""
    fields = _unpack(data)
    if fields[2] > COMMAND_VERSION:
        raise BadCommand(
            f"a command of version {fields[2]}, but this member understands versions up to "
            f"{COMMAND_VERSION} only: install the release of pyetcd that the other members run"
        )
    decoder = _DECODERS.get(fields[0])
    if decoder is None:
        raise BadCommand(f"invalid command: unknown kind {fields[0]}")
    types, create = decoder
    user = ""
    # Followers decode every command, so these checks avoid the slow `_has_type`.
    if len(fields) > 3 and type(fields[3]) is tuple and tuple(map(type, fields[3])) == (int, str):
        auth_revision, user = fields[3]
        fields = (*fields[:3], auth_revision, *fields[4:])
    # Fast path: most commands have only plain fields, which a single comparison can check.
    if tuple(map(type, fields)) != types and not _has_types(fields, types):
        raise BadCommand(f"invalid command: wrong fields for kind {fields[0]}: {fields[4:]!r:.60}")
    try:
        command = create(*fields[4:])
    except ValueError as error:
        raise BadCommand(f"invalid command: malformed data for kind {fields[0]}: {error}") from None
    return ProposedCommand(fields[1], command, fields[3], user)


def config_change(request_id: int, command: MemberChange) -> ConfigChange:
    """Return the Raft configuration change that carries a membership command."""
    changes = [Change(_RAFT_CHANGES[type(command)], command.member_id)]
    if isinstance(command, ReplaceMember):
        changes.append(Change(REMOVE, command.replaced_id))
    return ConfigChange(tuple(changes), encode(request_id, command))


def _unpack(data: bytes) -> tuple[Any, ...]:
    """Unpack a command of any version into its fields. Raises BadCommand if it is malformed."""
    try:
        # Decode arrays as tuples, because commands use tuples rather than lists.
        fields: tuple[Any, ...] = msgpack.unpackb(
            data, use_list=False, unicode_errors="surrogateescape"
        )
    except (ValueError, TypeError, RecursionError, msgpack.UnpackException) as error:
        raise BadCommand(f"invalid command: {data[:60]!r} ({error})") from None
    is_long_enough = type(fields) is tuple and len(fields) >= 3
    if not (is_long_enough and type(fields[0]) is type(fields[1]) is type(fields[2]) is int):
        raise BadCommand(f"invalid command: {fields!r:.60}")
    return fields


def _has_types(values: tuple[object, ...], types: tuple[Any, ...]) -> bool:
    return len(values) == len(types) and all(map(_has_type, values, types, strict=True))


def _has_type(value: object, wanted: Any) -> bool:
    """Return whether a value matches the type annotation of a command field."""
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
