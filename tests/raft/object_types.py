"""The types of the ready-made objects. mypy checks this file; nothing calls the function."""

from typing import Any, assert_type

from raft import BlockingServer, Server
from raft.objects import Counter, Dict, Lock, Queue


async def use(server: Server[Any], blocking: BlockingServer[Any]) -> None:
    ports = Dict[int](server, "ports")
    assert_type(await ports.get("web"), int | None)
    assert_type(await ports.setdefault("web", 80), int)
    assert_type(await ports.compare_and_set("web", 80, 443), bool)
    assert_type(await ports.copy(), dict[str, int])
    await ports.set("web", "eighty")  # type: ignore[arg-type]
    assert_type(await Queue[str](server, "jobs").take(block=True), str | None)
    assert_type(await Lock(server, "report").acquire(), int)

    assert_type(Dict[int, BlockingServer[Any]](blocking, "ports").get("web"), int | None)
    assert_type(Dict[int](blocking, "ports").get("web"), int | None)
    assert_type(Queue[str](blocking, "jobs").take(), str | None)
    assert_type(Dict(blocking, "anything").keys(), list[str])
    assert_type(Counter(blocking, "visits").add(), float)
    assert_type(Lock(blocking, "report").acquire(timeout=1), int)
