"""Warns if uWSGI runs the program with options under which a background thread cannot work."""

import logging
import os
import sys
from functools import cache

log = logging.getLogger(__name__)


@cache
def warn_once() -> None:
    """Call this before starting a thread."""
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or not hasattr(uwsgi, "worker_id"):
        return
    # Without Python's fork handlers, a worker inherits the GIL from a thread that it does not have.
    if uwsgi.masterpid():
        will_fork = uwsgi.masterpid() == os.getpid()
    else:
        will_fork = uwsgi.worker_id() == 0 and uwsgi.numproc > 1
    if will_fork and "py-call-uwsgi-fork-hooks" not in uwsgi.opt:
        log.warning(
            "uWSGI forks its workers while the client is running, which can hang them;"
            " set the options enable-threads and lazy-apps"
        )
