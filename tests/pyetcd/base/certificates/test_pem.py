"""PEM files as people join and save them."""

import ssl
from collections.abc import Callable
from pathlib import Path

import pytest

from pyetcd.base.certificates.expiry import read_expiry
from pyetcd.base.certificates.pem import load_cert_chain, load_verify_locations, read_blocks
from pyetcd.base.certificates.tls import has_alternative_names
from pyetcd.testing.certificates import Authority


@pytest.mark.parametrize(
    "change",
    [
        lambda pem: pem,
        lambda pem: pem.replace(b"-----\n-----", b"----------"),
        lambda pem: pem.rstrip(),
        lambda pem: b"\xef\xbb\xbf" + pem.replace(b"\n", b"\r\n"),
        lambda pem: b"subject=a\n" + pem.replace(b"\n-----BEGIN", b"\nissuer: b -----BEGIN"),
        lambda pem: pem.replace(b"\n", b"\n    "),
        lambda pem: pem.replace(b"\n", b"\\n"),
    ],
)
def test_hand_edited_file_is_parsed(tmp_path: Path, change: Callable[[bytes], bytes]) -> None:
    one, other = Authority(tmp_path, "one"), Authority(tmp_path, "other")
    cert, key = one.issue("a")
    joined = tmp_path / "joined.pem"
    contents = [Path(path).read_bytes() for path in (key, cert, one.path, other.path)]
    joined.write_bytes(change(b"".join(contents)))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    load_cert_chain(context, str(joined), str(joined))
    load_verify_locations(context, str(joined))
    assert context.cert_store_stats()["x509"] == 3
    assert has_alternative_names(str(joined))
    assert read_expiry(str(joined)).which.endswith("of 3")


def test_incomplete_block_is_not_skipped() -> None:
    block = b"-----BEGIN A-----\nx\n-----END A-----\n"
    assert read_blocks(block * 2) == [block, block]
    assert read_blocks(block + block[:20]) == []
