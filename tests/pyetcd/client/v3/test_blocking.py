"""`Client` has the methods of `AsyncClient`, most of them generated."""

import inspect
import re
from typing import Any
from unittest.mock import Mock

import pytest

from pyetcd.client import AsyncClient, Client

NAMES = [name for name in dir(AsyncClient) if name[0] != "_" and name != "close"]
# Their docstrings differ, because blocks and callbacks behave differently without asyncio.
DIFFERENT = {
    *("watch", "watch_prefix", "mapping", "stm", "run_as_leader", "run_every"),
    *("lease", "register", "register_service", "lock", "campaign", "observe"),
}


@pytest.mark.parametrize("name", NAMES)
def test_method_has_the_same_parameters_and_a_docstring_of_its_own(name: str) -> None:
    asynchronous, blocking = getattr(AsyncClient, name), getattr(Client, name)
    ours, theirs = (
        dict(inspect.signature(function).parameters) for function in (blocking, asynchronous)
    )
    assert [*ours] == [*theirs]
    # As text, because each method has type parameters of its own.
    assert [each for each in ours if str(ours[each]) != str(theirs[each])] == (
        ["function"] if name in ("stm", "run_as_leader", "run_every") else []
    )
    # Editors only see what the source defines.
    assert re.search(rf"def {name}\b", inspect.getsource(blocking))
    assert (blocking.__doc__ != asynchronous.__doc__) == (name in DIFFERENT)
    assert not any(word in blocking.__doc__ for word in ("async", "await", "cancelled"))


# These do not call their counterparts, and their own tests use both clients.
@pytest.mark.parametrize(
    "name",
    sorted(
        {*NAMES}
        - {"from_environment", "stm", "mapping", "settings", "run_as_leader", "run_every"}
        - {"register_service"}
    ),
)
def test_method_forwards_every_argument(name: str) -> None:
    signature = inspect.signature(getattr(Client, name))
    arguments = {parameter: object() for parameter in signature.parameters if parameter != "self"}
    client: Any = Mock()
    client._call = lambda method, *args, **options: getattr(client._client, method.__name__)(
        *args, **options
    )
    getattr(Client, name)(client, **arguments)
    call = getattr(client._client, name).call_args
    assert signature.bind(None, *call.args, **call.kwargs) == signature.bind(None, **arguments)


def test_invalid_argument_is_reported_for_the_blocking_client() -> None:
    with Client() as client, pytest.raises(TypeError, match=r"^Client\.put\(\) got an unexpected"):
        client.put("k", "v", ttl=5)  # type: ignore[call-arg]
