"""Exceptions cross process boundaries. One that cannot be unpickled hangs `multiprocessing`."""

import copy
import inspect
import pickle
import pkgutil
from collections.abc import Callable
from importlib import import_module

import pytest

from pyetcd import client, errors
from pyetcd.client.errors import Attempt
from pyetcd.client.etcd3.exceptions import StatusCode

ATTEMPT = Attempt("http://a:1", "reason", unsent=True)
# A value for each type of argument. None of them is a default.
SAMPLES = {int: 7, str: "text", bool: True, Attempt: ATTEMPT, tuple[Attempt, ...]: (ATTEMPT,)}
SAMPLES |= {StatusCode: StatusCode.NOT_FOUND, list[str]: ["text"]}


def exception_classes() -> list[type[BaseException]]:
    names = (found.name for found in pkgutil.walk_packages(client.__path__, "pyetcd.client."))
    return [
        kind
        for module in (errors, *map(import_module, names))
        for kind in vars(module).values()
        if inspect.isclass(kind)
        and issubclass(kind, BaseException)
        and kind.__module__ == module.__name__
    ]


def sample_of(kind: type[BaseException]) -> BaseException:
    if not inspect.isfunction(kind.__init__):
        return kind("text")
    parameters = inspect.signature(kind).parameters
    return kind(**{name: SAMPLES[parameter.annotation] for name, parameter in parameters.items()})


@pytest.mark.sources_only("reads the signatures of constructors")
@pytest.mark.parametrize(
    "duplicate",
    [copy.copy, copy.deepcopy, lambda error: pickle.loads(pickle.dumps(error))],
    ids=["copy", "deepcopy", "pickle"],
)
def test_every_exception_survives_pickling_and_copying(duplicate: Callable) -> None:
    kinds = exception_classes()
    assert {client.Unavailable, client.v2.LockLost, errors.KeyNotFound} <= {*kinds}
    for kind in kinds:
        error = sample_of(kind)
        error.add_note("a note")
        other = duplicate(error)
        assert (type(other), other.args, str(other)) == (kind, error.args, str(error))
        assert vars(other) == vars(error)


def test_errors_of_the_constructors_are_exported() -> None:
    with pytest.raises(client.BadSetting):
        client.AsyncClient("2379")
    with pytest.raises(client.NoEndpoints):
        client.AsyncClient([])
