"""Generates random requests for the v2 keys API."""

import random

from tests.pyetcd.v2.api.direct import FORM
from tests.support.http import request


def words(text: str) -> list[str]:
    """Return the words of a text."""
    return text.split()


FIELDS = words("""
value prevValue prevIndex prevExist ttl waitIndex recursive sorted wait dir quorum stream refresh
noValueOnSuccess x
""")
VALUES = ["", "1", "0", "-1", "true", "false", "x", "%", "%00", "%ff", "1e9", "9" * 19, "9" * 5000]
PARTS = ["a", "b", "_c", "", ".", "..", "%2f", "%00", "%ff", "é", "x" * 300]


def random_request(rng: random.Random) -> bytes:
    """Return a request on keys whose parameters are sometimes valid."""
    path = "/".join(rng.choices(PARTS, k=rng.randrange(5)))
    fields = [f"{rng.choice(FIELDS)}={rng.choice(VALUES)}" for _ in range(rng.randrange(5))]
    query, body = "&".join(fields[:2]), "&".join(fields[2:]).encode()
    method = rng.choice(["GET", "GET", "HEAD", "PUT", "PUT", "PUT", "POST", "DELETE", "PATCH"])
    return request(method, f"/v2/keys/{path}?{query}", body, [FORM])
