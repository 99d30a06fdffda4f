"""What a leader proposes once it knows of another history."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from pyetcd.member.after_fork import BranchAfterFork
from pyetcd.server.branches.revision_floor import SKIPPED_REVISIONS, Revisions
from pyetcd.server.startup.identity import BootstrapError
from tests.support.virtual_time import virtual


@pytest.mark.parametrize(
    ("in_backups", "expected"),
    [(Revisions(3, 900), Revisions(5, 900)), (BootstrapError("unmounted"), Revisions(5, 7))],
)
@virtual
async def test_new_branch_is_above_the_backups_if_they_can_be_read(
    in_backups: Revisions | BootstrapError, expected: Revisions
) -> None:
    server = Mock(is_stopping=False, is_leader=True, wall_clock=int)
    server.applier = Mock(ancestry=None, states=[Mock(revision=5), Mock(revision=7)])
    server.node.fork_index = 4
    server.node.core.log.term.return_value = server.node.core.term = 2
    branch = BranchAfterFork(server, Mock(highest_revisions=AsyncMock(side_effect=[in_backups])))
    branch.start()
    await asyncio.sleep(1)
    branch.stop()
    bump = server.propose.call_args.args[0].bump
    assert (bump.known, bump.step) == (expected, SKIPPED_REVISIONS // 2)
