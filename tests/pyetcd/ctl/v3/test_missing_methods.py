"""Only a server that lacks a method is blamed for lacking it."""

import pytest

from pyetcd.client.errors import NotEtcd
from pyetcd.client.request import Answer, reason_in
from pyetcd.ctl.v3.moment import not_offered


@pytest.mark.parametrize(("status", "is_missing"), [(404, True), (403, False), (413, False)])
def test_proxy_error_page_means_a_missing_method_only_if_it_is_404(status, is_missing):
    with pytest.raises(NotEtcd) as raised:
        reason_in(Answer(status, b"<html>error</html>"))
    assert ("is too old" in str(not_offered(raised.value, "is too old", ""))) == is_missing
