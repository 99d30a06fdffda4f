"""A member renews its automatic certificates before they expire, with or without a restart."""

import errno
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import pytest

from pyetcd.base.certificates import self_signed, tls
from pyetcd.base.certificates.files import SelfSigned, TlsFiles
from pyetcd.base.system.files import replace_file
from tests.pyetcd.base.certificates.helpers import shake_hands

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("restarts", [False, True])
def test_certificate_is_renewed_in_its_last_month_once_the_disk_has_space(
    tmp_path, monkeypatch, caplog, restarts
):
    files = TlsFiles(f"{tmp_path}/cert", f"{tmp_path}/key", self_signed=SelfSigned(("a",), 1))
    running = tls.Certificates(files)

    def served(day: int) -> bytes:
        for module in (self_signed, tls):
            clock = Mock(now=lambda _: datetime.now(UTC) + timedelta(days=day))
            monkeypatch.setattr(module, "datetime", clock)
        port = tls.Certificates(files) if restarts else running
        if not restarts:
            port.renew()
        return shake_hands(port.server, port.client())[0].getpeercert(binary_form=True)

    def write_only_the_key(path, content, **options):
        if path.name == "cert":
            raise OSError(errno.ENOSPC, "no space left")
        replace_file(path, content, **options)

    first = served(0)
    assert served(334) == first
    with monkeypatch.context() as patch:
        patch.setattr(self_signed, "replace_file", write_only_the_key)
        assert served(336) == served(337) == first
        assert "no space left" in caplog.text
    second = served(338)
    assert first != second == served(600) != served(680)
