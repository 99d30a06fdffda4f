"""Chooses among the branches in one or more backup locations.

The rules are in `logs.py` and `branch_choice.py` of `pyetcd/backup`, because members without data
need them.

    survey.py     describes the locations for those rules
    best_copy.py  restores the current branch from all locations that hold it
    ambiguity.py  warns if a restore would not choose this cluster's backups
    replaced.py   deletes replaced branches
    descent.py    finds a cluster's ancestors, and the writes that only they hold

Each cluster records its predecessor in the replicated state, because revisions, addresses and
clocks cannot tell which branch is current. Once two branches have run at the same time, only an
operator decides between them: picking the last one to write would let a forgotten test copy replace
production.
"""
