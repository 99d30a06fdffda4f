"""The `mirror` command, which continuously copies keys from one cluster to another.

    command.py   the flags
    mirror.py    copies all keys, then follows the changes
    changes.py   batches changes into transactions and encodes the progress, without I/O

The progress is stored in a key on the destination. Each transaction updates that key along with the
copied keys, provided that no other mirror has changed it. A mirror can therefore stop at any time
and resume without losing or repeating a change.
"""
