"""After any short sequence of events, a key lives exactly as long as its latest lease."""

from itertools import product

import pytest

from pyetcd.protocol.messages import lease, rpc
from scripts.sim import Load
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client
from tests.pyetcd.v3.shapes import operation

# Events are one step apart, so each lease expires halfway between two of them.
STEP_SECONDS, TTL = 4, 6
EVENTS = ("wait", "renew", "revoke", "grant", "attach", "move", "detach", "keep", "delete", "clear")
LASTING = 1_000_000


class Scenario:
    """A lease with two keys, and a model of it. The events affect the second key."""

    def __init__(self, client: Client, lease_id: int) -> None:
        self.client, self.id = client, lease_id
        self.first, self.key, self.end = (b"%d/%d" % (lease_id, number) for number in range(3))
        self.seconds_left = 0
        # The lease of each key that should exist
        self.keys: dict[bytes, int] = {}

    def happen(self, event: str) -> None:
        send, is_alive = self.client.begin, self.seconds_left > 0
        match event:
            case "grant":
                send("Lease.LeaseGrant", lease.LeaseGrantRequest(TTL, self.id))
                self.seconds_left = self.seconds_left if is_alive else TTL
            case "renew":
                _, stream = self.client.open("Lease.LeaseKeepAlive")
                stream.on_message(rpc.LeaseKeepAliveRequest(self.id))
                stream.on_end()
                self.seconds_left = TTL if is_alive else 0
            case "revoke":
                send("Lease.LeaseRevoke", lease.LeaseRevokeRequest(self.id))
                self.age(TTL)
            case "attach":
                keys = self.first, self.key
                puts = [operation(rpc.PutRequest(key, lease=self.id)) for key in keys]
                send("KV.Txn", rpc.TxnRequest(success=puts))
                self.keys |= dict.fromkeys(keys, self.id) if is_alive else {}
            case "move" | "detach":
                self.keys[self.key] = LASTING if event == "move" else 0
                send("KV.Put", rpc.PutRequest(self.key, lease=self.keys[self.key]))
            case "keep":
                send("KV.Put", rpc.PutRequest(self.key, ignore_lease=True))
            case "delete":
                send("KV.DeleteRange", rpc.DeleteRangeRequest(self.key))
                self.keys.pop(self.key, None)
            case "clear":
                send("KV.DeleteRange", rpc.DeleteRangeRequest(self.first, self.end))
                self.keys.clear()

    def age(self, seconds: int) -> None:
        self.seconds_left -= seconds
        if self.seconds_left <= 0:
            self.keys = {key: owner for key, owner in self.keys.items() if owner != self.id}


def check(client: Client, scenarios: dict[tuple[str, ...], Scenario]) -> None:
    calls = {
        events: (
            client.begin("KV.Range", rpc.RangeRequest(scenario.first, scenario.end)),
            client.begin("Lease.LeaseTimeToLive", lease.LeaseTimeToLiveRequest(scenario.id, True)),
        )
        for events, scenario in scenarios.items()
    }
    client.cluster.run(0.3)
    for events, scenario in scenarios.items():
        (found,), (status,) = (call.messages for call in calls[events])
        assert {kv.key: kv.lease for kv in found.kvs} == scenario.keys, events
        assert status.keys == [kv.key for kv in found.kvs if kv.lease == scenario.id], events
        assert (status.TTL >= 0) == (scenario.seconds_left > 0), events


@pytest.mark.sampled
@pytest.mark.parametrize("first", EVENTS)
def test_keys_expire_with_their_latest_lease_and_never_with_an_earlier_one(first):
    cluster = SimulatedCluster(1)
    client = Client(cluster, cluster.leader)
    client.ask("Lease.LeaseGrant", lease.LeaseGrantRequest(1000, LASTING))
    sequences = product(["grant"], ["attach"], [first], EVENTS, EVENTS, ["wait"])
    scenarios = {events: Scenario(client, number) for number, events in enumerate(sequences, 1)}
    for step in range(6):
        for events, scenario in scenarios.items():
            scenario.happen(events[step])
        cluster.run(0.2)
        if step >= 2:
            cluster.run(STEP_SECONDS - 0.5)
            for scenario in scenarios.values():
                scenario.age(STEP_SECONDS)
            check(client, scenarios)


@pytest.mark.slow
@pytest.mark.parametrize("source", ["log", "own snapshot", "leader's snapshot"])
def test_recovered_member_expires_each_lease_at_the_same_time_as_the_others(source):
    load = Load(snapshot_count=1000 if source == "log" else 10)
    cluster = SimulatedCluster(load=load, catch_up_entries=0)
    client, member = Client(cluster, cluster.leader), cluster.followers[0]
    client.ask("Lease.LeaseGrant", lease.LeaseGrantRequest(1000, LASTING))
    sequences = product(["grant"], ["attach"], EVENTS, ["wait", "renew"], ["wait"])
    scenarios = {events: Scenario(client, number) for number, events in enumerate(sequences, 1)}

    def happen(step: int) -> None:
        for events, scenario in scenarios.items():
            scenario.happen(events[step])
        cluster.run(0.2)

    def age() -> None:
        for scenario in scenarios.values():
            scenario.age(STEP_SECONDS)

    happen(0)
    happen(1)
    cluster.run(STEP_SECONDS - 0.4)
    age()
    if source == "leader's snapshot":
        cluster.isolate(member)
    for step in (2, 3, 4):
        happen(step)
        for _ in range(12):
            client.begin("KV.Put", rpc.PutRequest(b"other"))
        cluster.run(0.5)
        if source != "leader's snapshot":
            cluster.kill(member)
            cluster.restart()
            member = cluster.member(member.process.server_id)
        cluster.heal()
        cluster.run(STEP_SECONDS - 1)
        age()
        check(Client(cluster, member), scenarios)
