"""Sample states and their digests."""

import json
from dataclasses import dataclass

from raft.server.divergence.state_digest import StateDigester, StateDigests


@dataclass
class Account:
    owners: set[int]
    balance: int


def digests(*chunks: bytes) -> StateDigests:
    digester = StateDigester()
    digester.add(chunks)
    return digester.finish()


def as_json(value: object) -> bytes:
    return json.dumps(value).encode()
