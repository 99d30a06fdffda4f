"""Where `from_environment` may connect during a test."""

from contextlib import closing

import pytest

from pyetcd.client import sandbox
from pyetcd.client.settings import ConnectionSettings
from pyetcd.testing.environment import Environment


def test_dns_discovery_is_ignored_although_the_endpoints_are_unchanged() -> None:
    own = ConnectionSettings("http://127.0.0.1:0")
    given = ConnectionSettings(own.endpoints, discovery_srv="example.invalid")
    with closing(Environment({})):
        assert sandbox.confine(own) is own
        with pytest.warns(RuntimeWarning, match="ignores the ETCDCTL_"):
            assert vars(sandbox.confine(given)) == vars(own)
