"""The web UI at `/ui/`.

`static` contains the front end: plain HTML, CSS and ES modules. Start with `static/app.js`.
`files.py` serves these files, and `live.py` streams a member's activity. The UI fetches all other
data through the regular client API, with the user's own permissions. `pyetcd.ctl.local_ui` serves
the same front end from `pyetcdctl ui`.
"""

from pyetcd.ui.files import Files, greet
from pyetcd.ui.live import Live

__all__ = ["Files", "Live", "greet"]
