"""Arguments that contradict each other, or that a client could only ignore."""

from collections.abc import Callable
from typing import Any

import pytest

from pyetcd.client import AsyncClient, tls_context, v2
from pyetcd.client.endpoints import Endpoints, Ranked
from pyetcd.client.errors import BadSetting
from pyetcd.client.settings import ConnectionSettings

Create = Callable[..., Any]
CLIENTS = pytest.mark.parametrize("create", [AsyncClient, v2.Client])
USER = {"username": "ann", "password": "hush"}


@pytest.mark.slow
@pytest.mark.every_build
@CLIENTS
def test_endpoint_without_scheme_uses_tls_if_there_is_a_context(create: Create) -> None:
    assert create("h:1", tls=tls_context())._endpoints.urls == ("https://h:1",)
    assert create("h:1")._endpoints.urls == ("http://h:1",)
    assert all(url.startswith("https:") for url in create(tls=tls_context())._endpoints.urls)


@pytest.mark.slow
@pytest.mark.every_build
@CLIENTS
def test_password_and_plain_endpoint_are_refused_together_with_tls(create: Create) -> None:
    with pytest.raises(BadSetting, match="http://b:1 would get the password in plain text"):
        create(["https://a:1", "http://b:1"], tls=tls_context(), **USER)
    with pytest.raises(BadSetting, match=r"http://b:1 .* use https://"):
        create("http://ann:hush@b:1", tls=tls_context())
    # While members change to TLS one after the other, a client without a password uses both.
    create(["https://a:1", "http://b:1"], tls=tls_context())


@CLIENTS
def test_false_instead_of_a_context_disables_tls(create: Create) -> None:
    assert create("h:1", tls=False)._endpoints.urls == ("http://h:1",)


@CLIENTS
@pytest.mark.parametrize("url", ["http://b:1", "unix:///run/etcd"])
def test_unused_tls_context_causes_a_warning(create: Create, url: str) -> None:
    text = "does not use TLS, but TLS settings were given"
    with pytest.warns(RuntimeWarning, match=text) as said:
        create(url, tls=tls_context())
    assert said[0].filename == __file__


@CLIENTS
def test_warning_works_for_a_caller_without_a_module(create: Create) -> None:
    with pytest.warns(RuntimeWarning, match="does not use TLS"):
        exec("create('http://b:1', tls=tls)", {"create": create, "tls": tls_context()})


@pytest.mark.parametrize("tls", [None, tls_context()])
def test_password_is_not_sent_to_discovered_endpoints_without_tls(tls: Any) -> None:
    """Those that DNS or the members name, for example in a forged answer."""
    endpoints = Endpoints("https://a:1", tls=tls, **USER)
    endpoints.replace(["http://b:1", "https://c:1"])
    assert endpoints.urls == ("https://c:1",)
    with pytest.raises(BadSetting, match="http://b:1"):
        endpoints.replace(["http://b:1"])
    assert endpoints.urls == ("https://c:1",)


@pytest.mark.slow
@pytest.mark.every_build
def test_discovered_endpoints_without_tls_are_ignored_if_there_is_a_password() -> None:
    found = Ranked(["https://a:1", "http://b:1"])
    assert Endpoints(found, tls=tls_context(), **USER).urls == ("https://a:1",)
    assert Endpoints(found, tls=tls_context()).urls == found


@CLIENTS
@pytest.mark.parametrize(
    ("endpoints", "reason"),
    [
        (23010, 'endpoint 23010 is not a string such as "127.0.0.1:2379"'),
        (("127.0.0.1", 23010), 'endpoint 23010 is not a string such as "127.0.0.1:2379"'),
        (b"127.0.0.1:1", r"endpoint b'127.0.0.1:1' is not a string"),
        (None, "endpoint None is not a string"),
        ("2379", "endpoint http://2379 is not of the form http://host:port"),
        ("http:/h:1", "is not of the form http://host:port"),
    ],
)
def test_invalid_address_is_reported_without_its_password(
    create: Create, endpoints: Any, reason: str
) -> None:
    with pytest.raises(BadSetting, match=reason) as caught:
        create(endpoints)
    assert "hush" not in str(caught.value)


@CLIENTS
@pytest.mark.parametrize(
    ("endpoints", "password", "warning", "user"),
    [
        ("http://h:1?tls=hush", "", "the query and fragment of endpoint h are ignored", None),
        ("http://:hush@h:1", "", "a password without a user name", None),
        ("http://h:1", "hush", "a password without a user name", None),
        (["http://ann:a@h:1", "http://bob:hush@i:1"], "", "in endpoint i are ignored", "ann"),
    ],
)
def test_ineffective_setting_causes_only_a_warning(
    create: Create, endpoints: Any, password: str, warning: str, user: str | None
) -> None:
    with pytest.warns(RuntimeWarning, match=warning) as caught:
        create(endpoints, password=password)
    assert "hush" not in str(caught[0].message)
    with pytest.warns(RuntimeWarning):
        credentials = Endpoints(endpoints, password=password).credentials
    assert (credentials and credentials.username) == user


@CLIENTS
def test_invalid_arguments_are_rejected_when_the_client_is_created(create: Create) -> None:
    with pytest.raises(BadSetting, match="cannot have a colon"):
        v2.Client(username="ann:", password="hush")
    with pytest.raises(TypeError, match=r"tls must be the result of tls_context\(\), not True"):
        create(tls=True)
    with pytest.raises(TypeError, match="timeout_seconds must be a number, not '5'"):
        create(timeout_seconds="5")
    with pytest.raises(ValueError, match="timeout_seconds must not be negative"):
        create(timeout_seconds=-1)


def test_no_repr_shows_the_password() -> None:
    url = "http://ann:hush@h:1"
    objects = AsyncClient(url), v2.Client(url), Endpoints(url).credentials
    assert "hush" not in repr([*objects, ConnectionSettings(user="ann", password="hush")])
