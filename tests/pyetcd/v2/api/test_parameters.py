"""Parameters are read and refused as in etcd 2.3.8."""

from dataclasses import asdict

import pytest

from pyetcd.http import Request
from pyetcd.protocol.v2_errors import EtcdError
from pyetcd.v2.api.parameters import NONE, Parameters, read_parameters
from tests.support.http import Wire, request

FORM = "Content-Type: application/x-www-form-urlencoded"

# Parameters, and the code and cause of their error, in the order of etcd.
FAULTS = [
    ("a=%zz", 210, 'invalid URL escape "%zz"'),
    ("prevIndex=x", 203, 'invalid value for "prevIndex"'),
    ("waitIndex=x", 203, 'invalid value for "waitIndex"'),
    ("recursive=x", 209, 'invalid value for "recursive"'),
    ("sorted=x", 209, 'invalid value for "sorted"'),
    ("wait=x", 209, 'invalid value for "wait"'),
    ("dir=x", 209, 'invalid value for "dir"'),
    ("quorum=x", 209, 'invalid value for "quorum"'),
    ("stream=x", 209, 'invalid value for "stream"'),
    ("prevValue=", 201, '"prevValue" cannot be empty'),
    ("noValueOnSuccess=x", 209, 'invalid value for "noValueOnSuccess"'),
    ("ttl=x", 202, 'invalid value for "ttl"'),
    ("prevExist=x", 209, "invalid value for prevExist"),
    ("refresh=x", 209, "invalid value for refresh"),
]


def understood(
    query: str = "", body: bytes = b"", method: str = "PUT", header: str = FORM
) -> Parameters:
    """Return the parameters of a request. Raises EtcdError."""
    outcomes: list[Parameters | EtcdError] = []

    def handle(got: Request) -> None:
        try:
            outcomes.append(read_parameters(got))
        except EtcdError as error:
            outcomes.append(error)
        got.respond(200)

    Wire(handle).send(request(method, f"/?{query}" if query else "/", body, [header]))
    (outcome,) = outcomes
    if isinstance(outcome, EtcdError):
        raise outcome
    return outcome


def refused(query: str, body: bytes = b"", method: str = "PUT") -> tuple[int, str]:
    """Return the code and the cause of the error for a request."""
    with pytest.raises(EtcdError) as caught:
        understood(query, body, method)
    assert caught.value.index == 0
    return caught.value.code, caught.value.cause


# --------------------------------------------------------------------------------------- faults


@pytest.mark.parametrize("position", range(len(FAULTS)))
def test_first_error_is_reported_in_the_same_order_as_etcd(position: int):
    faults = FAULTS[position:]
    query = "&".join(text for text, _, _ in reversed(faults))
    assert refused(query) == faults[0][1:]


@pytest.mark.parametrize(("fault", "code", "cause"), FAULTS)
def test_each_error_is_reported_from_query_and_body(fault: str, code: int, cause: str):
    assert refused("", fault.encode()) == (code, cause)


@pytest.mark.parametrize("method", ["PUT", "POST", "DELETE", "HEAD"])
def test_wait_is_rejected_for_methods_other_than_get(method: str):
    expected = (209, '"wait" can only be used with GET requests')
    assert refused("prevValue=&wait=true", method=method) == expected
    assert not understood("wait=false", method=method).wait
    assert understood("wait=true", method="GET").wait


def test_refresh_needs_ttl_and_no_value():
    assert refused("refresh=true&value=x") == (211, "A value was provided on a refresh")
    assert refused("refresh=true&value=x&ttl=5") == (211, "A value was provided on a refresh")
    assert refused("refresh=true") == (212, "No TTL value set")
    assert refused("refresh=true&ttl=") == (212, "No TTL value set")
    assert understood("refresh=true&ttl=5&value=").refresh
    assert understood("refresh=false&value=x").value == "x"


# --------------------------------------------------------------------------------------- values


def test_missing_parameters_have_defaults():
    assert understood() is NONE
    assert Parameters() == NONE


def test_unknown_parameters_are_ignored():
    assert understood("foo=bar") == Parameters()


def test_every_parameter_is_parsed():
    query = (
        "value=v&prevValue=p&prevIndex=3&prevExist=false&ttl=7&waitIndex=9&recursive=1&sorted=1"
        "&wait=1&dir=1&quorum=1&stream=1&refresh=0&noValueOnSuccess=1"
    )
    assert asdict(understood(query, method="GET")) == {
        "value": "v",
        "prev_value": "p",
        "prev_index": 3,
        "prev_exist": False,
        "ttl_seconds": 7,
        "wait_index": 9,
        "recursive": True,
        "sort": True,
        "wait": True,
        "directory": True,
        "quorum": True,
        "stream": True,
        "refresh": False,
        "no_value": True,
    }


@pytest.mark.parametrize(
    ("text", "value"),
    [
        *((text, True) for text in ("1", "t", "T", "true", "True", "TRUE")),
        *((text, False) for text in ("0", "f", "F", "false", "False", "FALSE")),
    ],
)
def test_boolean_accepts_go_values(text: str, value: bool):
    assert understood(f"dir={text}").directory is value
    assert understood(f"prevExist={text}").prev_exist is value


@pytest.mark.parametrize("text", ["", "yes", "tRUE", "2", "%20true", "true%00"])
def test_boolean_refuses_other_values(text: str):
    assert refused(f"recursive={text}")[0] == 209
    assert refused("recursive")[0] == 209


@pytest.mark.parametrize(
    ("text", "number"),
    [
        ("0", 0),
        ("7", 7),
        ("0007", 7),
        ("0" * 1000 + "7", 7),
        (str(2**64 - 1), 2**64 - 1),
    ],
)
def test_number_is_an_unsigned_decimal(text: str, number: int):
    assert understood(f"prevIndex={text}").prev_index == number
    assert understood(f"waitIndex={text}").wait_index == number
    assert understood(f"ttl={text}").ttl_seconds == number


@pytest.mark.parametrize(
    "text", ["-1", "%2B1", "+1", "1_0", "1.0", "0x1", "1e3", "%D9%A3", str(2**64), "9" * 5000]
)
def test_number_refuses_other_values(text: str):
    assert refused(f"prevIndex={text}")[0] == 203
    assert refused(f"waitIndex={text}")[0] == 203
    assert refused(f"ttl={text}")[0] == 202


def test_empty_ttl_is_none_but_empty_index_is_refused():
    assert understood("ttl=").ttl_seconds is None
    assert refused("prevIndex=")[0] == refused("waitIndex=")[0] == 203


def test_body_takes_precedence_over_query():
    found = understood("value=query&ttl=5&ttl=6", b"value=body&value=second")
    assert (found.value, found.ttl_seconds) == ("body", 5)
    assert refused("prevValue=query", b"prevValue=&prevValue=x")[0] == 201


def test_value_can_be_invalid_utf8():
    found = understood("value=%FF%00&prevValue=%C3%A9")
    assert found.value.encode("utf-8", "surrogateescape") == b"\xff\x00"
    assert found.prev_value == "é"
