"""One list of names for every test of a command, a file name or a terminal that contains a name.

If a shell runs a part of one of them, it creates the file `ran` in its working directory.
"""

from typing import Final

TEXT_NAMES: Final = (
    "`touch ran`",
    "$(touch ran)",
    "a;touch ran",
    "a|touch ran&",
    ">ran",
    "';touch ran;'",
    '";touch ran;"',
    "\\';touch ran;#",
    "a\\",
    "$HOME ${IFS}",
    "!!",
    "* ?[a] {a,b}",
    "~",
    "=ls",
    "-rf",
    "../../.profile",
    "a:b=c,d #e",
    "%s%n",
    " ü😀 ",
    "\u2018;touch ran;\u2019",
    "a\u202eb",
    "a\tb",
    "a\ntouch ran\nplain,`touch ran`",
    "a\r\x1b[2K\x1b]0;title\x07\x9b",
)
# The last one has a byte that is not UTF-8.
NAMES: Final = (*TEXT_NAMES, "a\udcff';touch ran")


def near_misses(name: str) -> list[str]:
    """Return the strings that a careless comparison takes for a name or a password."""
    return [name.swapcase(), f"{name} ", f" {name}", f"{name}2", f"{name}@host", name[:-1]]
