"""Turns coroutines into pyetcdctl commands that use the v3 API."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from pyetcd.ctl.grammar import coroutine_command
from pyetcd.ctl.v3.connection import bad_arguments, with_cluster


def cluster_command(
    usage: str, wrong: str | None, *, limited: bool = True
) -> Callable[[Callable[..., Awaitable[None]]], Any]:
    """Turn a coroutine that takes a `ClusterClient` into a command; see `coroutine_command`."""
    failed = bad_arguments(wrong) if wrong else None
    return coroutine_command(usage, failed, partial(with_cluster, limited=limited))
