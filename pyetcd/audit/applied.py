"""Records administrative commands when they are applied, on every member.

These records show which changes took effect after their request had timed out or its member had
crashed. They also cover the changes that members make automatically.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, Final, TypeAlias

from pyetcd.audit.classes import Audit
from pyetcd.audit.log import APPLIED, AuditLog, Sender, Target
from pyetcd.base.parsers.urls import without_credentials
from pyetcd.server import commands
from pyetcd.server.commands import Command
from pyetcd.server.requests.waiters import PermissionsChanged, Result
from pyetcd.server.server import MemberServer

Describe: TypeAlias = Callable[[Any], Iterable[Target]]

MEMBER_COMMANDS: Final = dict.fromkeys(
    (
        *(commands.AddMember, commands.AddLearner, commands.PromoteMember),
        *(commands.UpdateMember, commands.RemoveMember, commands.ReplaceMember),
    ),
    Audit.ADMIN,
)


def record_applied(
    server: MemberServer,
    audit: AuditLog,
    api: str,
    classes: Mapping[Any, Audit],
    describe: Describe,
) -> None:
    """Record the commands in `classes` from now on, with methods such as `API.DeleteUser`."""
    if not audit.is_enabled:
        return
    call_soon = asyncio.get_running_loop().call_soon

    def record(command: Command, user: str, index: int) -> None:
        kind, method = classes[type(command)], f"{api}.{type(command).__name__}"
        event = audit.event(kind, method, Sender(user), [*describe(command)])
        event.finish(APPLIED, details={"index": index})

    def on_applied(command: Command, user: str, result: Result) -> None:
        is_replayed = server.raft_index <= audit.recorded_index
        if not is_replayed and not isinstance(result, (Exception, PermissionsChanged)):
            # Leave the applier first, where any exception would stop all members.
            call_soon(partial(record, command, user, server.raft_index))

    server.applier.on_command.update(dict.fromkeys(classes, on_applied))


def member_targets(command: Any) -> list[Target]:
    target: Target = {"member": f"{command.member_id:x}"}
    if isinstance(command, commands.ReplaceMember):
        target["replaces"] = f"{command.replaced_id:x}"
    urls = ",".join(getattr(command, "peer_urls", ()))
    return [target | {"peer_urls": without_credentials(urls)}]
