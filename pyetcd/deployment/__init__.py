"""`pyetcd init` describes a secure cluster in a folder, and `pyetcd apply` installs it over SSH.

command.py       the command line of `pyetcd init`, and the next steps that it prints
command_line.py  what it shares with that of `pyetcd apply`
machines.py      member names and addresses, as users type them
layout.py        where the cluster's directory is, and what its files are called
folders.py       the changes that the commands make, and what each folder contains
clients.py       the lists of clients and proxies, and the prefixes that clients are to get
balancers.py     the list of load balancers
settings.py      the format of environment files, and the edits that people make in them
overrides.py     each member's settings, from the shared ones and its own overrides
validation/      refuses invalid settings, and warns about unlikely ones
credentials.py   the certificates, CA bundles and revocation lists in each folder
authority.py     certificate authorities, and the certificates that they issue
ledger.py        the record of all certificates, and of who has had them
history.py       stores that record so that no merge loses any of it
committed.py     recovers what reverts and merges have taken out of it
inventory.py     describes that record to the user
revocation.py    the lists of revoked certificates
rotation.py      the stages in which the CAs are replaced
sharing.py       keeps the secrets private and current while a team shares the folder
conflicts.py     resolves git's merge conflicts in the files that the commands maintain
git.py           reads earlier versions of those files
adoption.py      recognizes the generated files of folders without digests
draft.py         collects changes to the folders, and knows which files have been edited
journal.py       writes those changes, and completes them after a crash
in_place.py      adapts a member's settings for `pyetcd start`, which runs it from its folder
install.sh       installs a member's folder on its machine
constraints.txt  the tested versions of the dependencies, which `make lock` generates
pyetcd.service   the systemd unit; deploy/pyetcd.service links to it, since a wheel must include it
apply/           `pyetcd apply`
rebuild/         `pyetcd init rebuild-folder`
"""

from typing import Final

# What messages advise if the administrator's folder is outdated or incomplete
REBUILD: Final = "pyetcd init rebuild-folder HOST"


class InitError(Exception):
    """The command cannot proceed. The message says why, and how to fix it."""
