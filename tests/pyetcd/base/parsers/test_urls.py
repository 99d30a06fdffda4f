"""Tests of the rules for URLs, which are those of etcd."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.base.parsers.urls import (
    MAX_URLS,
    UrlError,
    address,
    duplicate_url,
    is_loopback,
    parse_urls,
    parse_urls_map,
    with_plain_zone,
)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "URL scheme must be http or https: "),
        ("127.0.0.1:2380", "URL scheme must be http or https: 127.0.0.1:2380"),
        ("ftp://127.0.0.1:2380", "URL scheme must be http or https: ftp://127.0.0.1:2380"),
        ("unix://a:1", "URL scheme must be http or https: unix://a:1"),
        (":2380", "parse :2380: missing protocol scheme"),
        ("http://127.0.0.1", 'URL address does not have the form "host:port": http://127.0.0.1'),
        ("http:127.0.0.1:1", 'URL address does not have the form "host:port": http:127.0.0.1:1'),
        ("http://::1:2380", 'URL address does not have the form "host:port": http://::1:2380'),
        ("http://[::1]", 'URL address does not have the form "host:port": http://[::1]'),
        ("http://[::1", 'URL address does not have the form "host:port": http://[::1'),
        ("http://a]:1", 'URL address does not have the form "host:port": http://a]:1'),
        ("http://[a]:1:2", 'URL address does not have the form "host:port": http://[a]:1:2'),
        ("http://a:1/", "URL must not contain a path: http://a:1/"),
        ("http://a:1/v2?x", "URL must not contain a path: http://a:1/v2?x"),
        ("http://a b:1", 'parse http://a b:1: invalid character " " in host name'),
        ("http://a%41:1", 'parse http://a%41:1: invalid character "%" in host name'),
        ("http://a:", "URL port must be a number from 0 to 65535: http://a:"),
        ("http://a:http", "URL port must be a number from 0 to 65535: http://a:http"),
        ("http://a:65536", "URL port must be a number from 0 to 65535: http://a:65536"),
        ("http://a:+1", "URL port must be a number from 0 to 65535: http://a:+1"),
        ("http://a..b:1", '"a..b" is not a valid host name or IP address: http://a..b:1'),
        ("http://.a:1", '".a" is not a valid host name or IP address: http://.a:1'),
        ("http://\u00fc:1", '"\u00fc" is not a valid host name or IP address: http://\u00fc:1'),
        (
            "http://\uff11.0.0.1:1",
            '"\uff11.0.0.1" is not a valid host name or IP address: http://\uff11.0.0.1:1',
        ),
        ("http://\udc80:1", '"\udc80" is not a valid host name or IP address: http://\udc80:1'),
        (
            f"http://{'a' * 64}:1",
            f'"{"a" * 64}" is not a valid host name or IP address: http://{"a" * 64}:1',
        ),
        ("http://[1.2.3.4]:1", '"1.2.3.4" is not a valid IPv6 address: http://[1.2.3.4]:1'),
        (
            "http://[fe80::1%a b]:1",
            'parse http://[fe80::1%a b]:1: invalid character " " in host name',
        ),
    ],
)
def test_invalid_url_is_refused_with_its_rule(text: str, message: str) -> None:
    with pytest.raises(UrlError) as caught:
        parse_urls([text])
    assert str(caught.value) == message


def test_empty_list_of_urls_is_refused() -> None:
    with pytest.raises(UrlError, match="no valid URLs given"):
        parse_urls([])


def test_too_many_urls_are_refused() -> None:
    """A member would stop for as long as it checks them."""
    assert len(parse_urls(["http://a:1"] * MAX_URLS)) == MAX_URLS
    with pytest.raises(UrlError, match="501 URLs given, at most 500 are allowed"):
        parse_urls(["http://a:1"] * (MAX_URLS + 1))


def test_urls_are_trimmed_and_sorted() -> None:
    """Their order on the command line must not change an ID."""
    texts = [" http://b:1 ", "HTTPS://a:2", "http://a:10", "http://[::1]:3"]
    assert parse_urls(texts) == ("http://[::1]:3", "http://a:10", "http://b:1", "https://a:2")


@pytest.mark.parametrize(
    ("text", "canonical"),
    [
        ("http://Node-1.Example.:02380", "http://node-1.example.:2380"),
        ("http://[0:0::1]:1", "http://[::1]:1"),
        ("http://[::FFFF:1.2.3.4]:1", "http://1.2.3.4:1"),
        ("http://[FE80::1%25eth0]:1", "http://[fe80::1%25eth0]:1"),
        ("http://[fe80::1%eth0]:1", "http://[fe80::1%25eth0]:1"),
    ],
)
def test_equivalent_spellings_normalize_to_the_same_url(text: str, canonical: str) -> None:
    """Members compute their IDs from these texts."""
    assert parse_urls([text]) == parse_urls([canonical]) == (canonical,)


def test_urls_map_collects_the_urls_of_each_name() -> None:
    assert parse_urls_map("b=http://c:3,a=http://b:2,,a=http://a:1") == {
        "a": ("http://a:1", "http://b:2"),
        "b": ("http://c:3",),
    }
    assert parse_urls_map("") == {}


@pytest.mark.parametrize("text", ["a", "a=http://a:1,b", "a=", "a=http://a"])
def test_invalid_pair_in_a_urls_map_is_refused(text: str) -> None:
    with pytest.raises(UrlError):
        parse_urls_map(text)


def test_duplicate_url_is_found_within_one_name_and_across_names() -> None:
    assert duplicate_url(parse_urls_map("a=http://a:1,b=http://a:1")) == "http://a:1"
    assert duplicate_url(parse_urls_map("a=http://a:1,a=http://a:1")) == "http://a:1"
    assert duplicate_url(parse_urls_map("a=http://a:1,b=http://a:2")) is None


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("http://localhost:2380", ("localhost", 2380)),
        ("http://[::1]:1", ("::1", 1)),
        ("http://user:secret@a:2?x=/", ("a", 2)),
        ("http://:3", ("", 3)),
        ("http://[fe80::1%25eth0]:1", ("fe80::1%eth0", 1)),
    ],
)
def test_address_of_a_url_is_its_host_and_port(url: str, expected: tuple[str, int]) -> None:
    assert address(parse_urls([url])[0]) == expected


def test_unescaping_the_zone_changes_only_the_host() -> None:
    assert with_plain_zone("http://[fe80::1%25eth0]:1/a%25b") == "http://[fe80::1%eth0]:1/a%25b"
    assert with_plain_zone("http://[::1]:1/a%25b") == "http://[::1]:1/a%25b"


def test_loopback_urls_are_recognized() -> None:
    inside = ["http://127.0.0.1:1", "http://127.1.2.3:1", "http://[::1]:1", "http://localhost:1"]
    outside = ["http://:1", "http://0.0.0.0:1", "http://10.0.0.1:1", "http://127.example.com:1"]
    assert [url for url in parse_urls([*inside, *outside]) if is_loopback(url)] == sorted(inside)


@pytest.mark.slow
@settings(max_examples=300, deadline=None)
@given(st.text(st.sampled_from("htps:/[]@?#%., a1\u00e9\n"), max_size=24))
def test_any_input_parses_to_a_url_with_an_address_or_is_rejected(text: str) -> None:
    for candidate in (text, f"http://{text}"):
        try:
            urls = parse_urls([candidate])
        except UrlError:
            continue
        assert 0 <= address(urls[0])[1] <= 65535
        assert parse_urls(urls) == urls
