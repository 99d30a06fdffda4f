"""A random sequence of faults, after which every machine must be a voter with all the data.

A disk is damaged only if a quorum of machines keeps its data, since no cluster could recover
otherwise. Meanwhile, `MachineClients` check that the original cluster's history is linearizable.
"""

import asyncio
import logging
import shutil
from collections import Counter
from pathlib import Path
from typing import Final

from pyetcd.server.startup.data_dir import CONFLICT
from raft.testing.virtual_time import VirtualLoop, virtual_time
from scripts.sim.bootstrap.site import SPLIT_SECONDS, Site
from scripts.sim.machine import Machine
from scripts.sim.machine_clients import MEMBER_FLAGS, MachineClients

log = logging.getLogger(__name__)

_FAULTS: Final = 12
_THINK_SECONDS: Final = 1.0


@virtual_time
async def simulate(seed: int, directory: Path) -> Counter[str]:
    """Simulate one seed in an empty directory, and return the number of events of each kind.

    Raises AssertionError if a check fails.
    """
    async with Site(directory, 5 if seed % 3 == 0 else 3, seed) as site:
        for machine in site.machines:
            machine.flags = [*MEMBER_FLAGS]
        # A second cluster has another history, so these clients stay away from it.
        clients = MachineClients(
            seed, site.original_cluster, site.counts, think_seconds=_THINK_SECONDS
        )
        await (site.grow() if seed % 2 else site.settle())
        await Faults(site).run()
        site.is_writing = False
        await clients.finish()
        return site.counts


class Faults:
    """Injects the faults, and plays the operator when a member needs manual intervention."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._rng = site.rng
        # The machines that have not yet recovered from a disk fault, each with its old member ID
        self._harmed: dict[Machine, int] = {}
        # Saved copies of unmounted disks, which `_return_disk` may mount again later.
        self._old_disks: list[tuple[Machine, Path]] = []

    async def run(self) -> None:
        """Inject the faults, heal everything, and check that the cluster makes progress."""
        site, rng = self._site, self._rng
        on_disks = [self._lose, self._lose_while_cut_off, self._damage, self._unmount]
        on_disks += [self._lose_while_cut_off] * 2
        on_disks += [self._roll_back, self._return_disk, self._delete_while_running]
        others = [self._crash, self._partition, self._heal, self._jump_clocks]
        for _ in range(_FAULTS):
            self._note_recovered()
            # Favor the first machine. It is the most likely to bootstrap a second cluster, because
            # after `Site.grow` its --initial-cluster lists only itself.
            machine = rng.choice([site.machines[0], *site.machines])
            fault = rng.choice(on_disks + others if self._can_harm(machine) else others)
            name = fault.__name__.strip("_").replace("_", " ")
            log.info("fault: %s %s", name, machine.name)
            site.counts[name] += 1
            await fault(machine)
            site.note_restart()
            await asyncio.sleep(rng.choice((0.05, 0.3, 1, 3, 8)))
        await self._heal(site.machines[0])
        await site.wait(lambda: all(map(site.is_member, site.machines)), 2 * SPLIT_SECONDS)
        await self._resolve_conflicts()
        await site.settle()

    def _can_harm(self, machine: Machine) -> bool:
        is_minority = 2 * len({*self._harmed, machine}) < len(self._site.machines)
        return is_minority and (machine in self._harmed or self._site.is_member(machine))

    def _harm(self, machine: Machine) -> None:
        self._site.split_off.discard(machine)
        if machine.server is not None:
            self._harmed[machine] = machine.server.member_id

    def _note_recovered(self) -> None:
        for machine, old_id in list(self._harmed.items()):
            server = machine.server
            if server is not None and server.member_id != old_id and self._site.is_member(machine):
                del self._harmed[machine]

    async def _resolve_conflicts(self) -> None:
        """If a second cluster has reported a conflict, wipe its members, as an operator would."""
        site = self._site
        if not any(
            (candidate.directory / "member" / CONFLICT).exists() for candidate in site.machines
        ):
            return
        site.counts["second clusters resolved"] += 1
        second = [candidate for candidate in site.machines if not site.is_member(candidate)]
        assert set(second) <= set(self._harmed), "a member of the original cluster has stopped"
        for machine in second:
            await machine.wipe()
            site.split_off.discard(machine)

    # -------------------------------------------------------------------------------------- disks

    async def _lose(self, machine: Machine) -> None:
        self._harm(machine)
        await machine.wipe()
        self._site.split_off.discard(machine)
        machine.start()

    async def _lose_while_cut_off(self, machine: Machine) -> None:
        self._site.isolate(machine)
        await self._lose(machine)
        await asyncio.sleep(self._rng.uniform(1, 10))

    async def _delete_while_running(self, machine: Machine) -> None:
        if self._site.is_member(machine):
            self._harm(machine)
            shutil.rmtree(machine.directory)
            assert await self._site.wait(lambda: machine.server is None, 2), "it keeps running"

    async def _damage(self, machine: Machine) -> None:
        if self._site.is_member(machine):
            self._harm(machine)
            await machine.damage()
            machine.start()

    async def _unmount(self, machine: Machine) -> None:
        if self._site.is_member(machine):
            self._harm(machine)
            self._old_disks.append((machine, await machine.save_disk()))
            await self._lose(machine)

    async def _return_disk(self, machine: Machine) -> None:
        """Remount an old disk on its machine, replacing the data of the machine's new member."""
        for owner, disk in self._old_disks:
            if owner not in self._harmed and self._can_harm(owner):
                self._old_disks.remove((owner, disk))
                self._harm(owner)
                await owner.mount(disk)
                owner.start()
                return

    async def _roll_back(self, machine: Machine) -> None:
        """Restore an earlier copy of the disk, while there is a leader to detect the rollback.

        Raft cannot survive a stale copy that goes undetected; see docs/operate/recovery.md.
        """
        site = self._site
        await self._heal(machine)
        await asyncio.sleep(5)
        self._note_recovered()
        if self._harmed or site.leader in (None, machine) or not site.is_member(machine):
            return
        copy = await machine.save_disk()
        await site.settle(machine)
        await asyncio.sleep(2)
        self._harm(machine)
        await machine.mount(copy)
        machine.start()
        old_id = self._harmed[machine]
        assert await site.wait(
            lambda: machine.server is not None and machine.server.member_id != old_id, 10
        ), "the old copy was not replaced"
        site.counts["old copies replaced"] += 1

    # ------------------------------------------------------------------------------- other faults

    async def _crash(self, machine: Machine) -> None:
        await machine.kill(silently=self._rng.random() < 0.5)
        await asyncio.sleep(self._rng.choice((0, 1, 4)))
        machine.start()

    async def _partition(self, machine: Machine) -> None:
        self._site.isolate(machine, self._rng.choice(self._site.machines))

    async def _heal(self, _: Machine) -> None:
        self._site.reconnect()

    async def _jump_clocks(self, machine: Machine) -> None:
        machine.wall_offset += self._rng.uniform(-1, 1) * 365 * 86_400
        machine.monotonic_offset += self._rng.uniform(0, 3600)
        loop = asyncio.get_running_loop()
        assert isinstance(loop, VirtualLoop), f"{loop} has real time"
        # Simulate suspending and resuming all machines, which makes many timers fire at once.
        loop.jump(self._rng.uniform(0, 20))
        self._site.note_restart()
