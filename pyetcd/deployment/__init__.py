"""`pyetcd init` describes a secure cluster in a folder, and `pyetcd apply` installs it over SSH.

command.py       the command line of `pyetcd init`, and the next steps that it prints
machines.py      member names and addresses, as users type them
settings.py      environment files, and the edits that people make in them
folders.py       what each folder contains
draft.py         changes to the folders, which are saved together and spare edited files
authority.py     certificate authorities, and the certificates that they issue
rotation.py      the stages in which the authorities are replaced
install.sh       installs a member's folder on its machine
pyetcd.service   the systemd unit; deploy/pyetcd.service links to it, since a wheel must include it
apply/           `pyetcd apply`
"""


class InitError(Exception):
    """The command cannot proceed. The message says why, and how to fix it."""
