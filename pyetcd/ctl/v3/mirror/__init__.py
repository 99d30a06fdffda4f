"""The `mirror` command, which continuously copies keys from one cluster to another.

    command.py   the flags
    mirror.py    copies all keys, then follows the changes
    changes.py   batches changes into transactions and encodes the progress, without I/O

A mirror stores its progress in a key on the destination. Each transaction saves the progress along
with the copied keys, and fails if another mirror has changed the progress key. A mirror can
therefore stop at any time and resume without losing or repeating a change.
"""
