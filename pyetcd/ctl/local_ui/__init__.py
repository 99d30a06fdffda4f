"""The server behind `pyetcdctl ui`, which lets a browser use a cluster with the command's login.

Start with `server.py`, which checks each request and forwards it to the member that it names.
`members.py` finds the members, `logins.py` holds the tokens, `live.py` merges the members' event
streams, and `browser.py` opens the page.
"""
