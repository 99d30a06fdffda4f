"""`pyetcd init`: prepares the files with which machines form a secure cluster under systemd.

command.py      the command line, and the next steps that it prints
machines.py     member names and addresses, as users type them
folders.py      what each folder contains
authority.py    certificate authorities, and the certificates that they issue
install.sh      installs a member's folder on its machine
pyetcd.service  the systemd unit; deploy/pyetcd.service links to it, since a wheel must include it
"""


class InitError(Exception):
    """The command cannot proceed. The message says why, and how to fix it."""
