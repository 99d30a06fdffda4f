"""Runs the code in the docstring of `raft`."""

import asyncio
import logging
import random
import re
import textwrap
from pathlib import Path
from typing import Any

import pytest

import raft
from raft.messages import Envelope
from scripts.harness.processes import free_port


def manual_code(name: str) -> Any:
    """Return what a code block of the docstring defines."""
    blocks = re.findall(r"\n\n((?: {4}.*\n|\n)+)", raft.__doc__ or "")
    (block,) = [block for block in blocks if f"def {name}(" in block]
    names = {name: getattr(raft, name) for name in dir(raft)}
    exec(textwrap.dedent(block), names)
    return names[name]


class MemoryDisk:
    def __init__(self) -> None:
        self.entries: dict[int, raft.Entry] = {}

    def write(self, write: raft.Write) -> None:
        self.entries |= {entry.index: entry for entry in write.entries}


@pytest.mark.slow
@pytest.mark.every_build
def test_counter_example_from_the_manual_runs(tmp_path: Path) -> None:
    main = manual_code("main")
    assert asyncio.run(main(tmp_path, f"http://127.0.0.1:{free_port()}")) == 5


def test_event_loop_example_from_the_manual_replicates_an_entry_to_three_cores() -> None:
    work = manual_code("work")
    change = raft.ConfigChange(tuple(raft.Change(raft.ADD_VOTER, voter) for voter in (1, 2, 3)))
    first = raft.Entry(1, 1, raft.CONFIG, raft.encode_change(change))
    found = raft.Recovered(hard_state=raft.HardState(1, 0, 1), entries=[first])
    cores, applied = {}, {}
    network: list[Envelope] = []
    for server_id in (1, 2, 3):
        config = raft.CoreConfig(server_id, election_ticks=10, heartbeat_ticks=1)
        rng = random.Random(server_id)
        cores[server_id] = raft.Core(config, found, rng, lambda: 0, logging.getLogger("manual"))
        applied[server_id] = list[bytes]()

    def run(server_id: int) -> None:
        apply = applied[server_id].append
        work(cores[server_id], MemoryDisk(), network.extend, lambda entry: apply(entry.data))

    def settle() -> None:
        while network:
            envelope = network.pop(0)
            cores[envelope.recipient].step(envelope)
            run(envelope.recipient)

    for server_id in cores:
        run(server_id)
    cores[1].campaign()
    run(1)
    settle()
    cores[1].propose(b"x")
    run(1)
    settle()
    assert applied == {server_id: [b"", b"x"] for server_id in cores}
