"""Builds the Linux archive, which needs nothing on a machine but glibc, a shell and /proc.

PLATFORM              the architecture; `install.sh` recognizes an archive by this first entry
pyetcd, etcdctl, ...  copies of `launcher.sh`
bin/                  the interpreter, and links to the commands, as in a virtual environment
lib/                  Python's modules, pyetcd, its dependencies, and the libraries they load
libexec/              the Python script of each command
licenses/             the licences of all components, whose versions `COMPONENTS` lists
SHA256SUMS            the checksums of all other files
"""


class BuildError(Exception):
    """The archive would be incomplete, or would not run everywhere."""
