"""The web UI at `/ui/`.

`static` contains the browser's files: plain HTML, CSS and ES modules. Start with `static/app.js`.
`files.py` serves them, and `live.py` streams a member's activity. Everything else comes from the
regular client API, with the user's own permissions.
"""

from pyetcd.ui.files import Files, greet
from pyetcd.ui.live import Live

__all__ = ["Files", "Live", "greet"]
