"""The HTTP handlers of the v2 API.

Begin with `routes.py`, which maps requests to handlers. `keys.py` serves `/v2/keys`, using
`parameters.py` to parse requests and `watch.py` to wait for events. `users.py` and `members.py`
manage users and members, and `backup.py` streams backups. Before these handlers run, `sessions.py`
checks passwords and `authentication.py` checks permissions, for which administrative requests
first wait in `catching_up.py`.

A handler is a function that receives a `pyetcd.http.Request` and responds immediately or later. It
turns the request into a command for `pyetcd.server`, and the command's result into a response.
"""

from pyetcd.v2.api.routes import V2Api

__all__ = ["V2Api"]
