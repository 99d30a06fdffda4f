"""The rules of Raft, each paired with a bug that removes it.

A mutant is a short function that patches a method of the production code. The lab runs scripts and
simulations with a rule removed, so that readers can see what the rule prevents. The tests inject
each bug to check that the simulations detect it.
"""

from types import ModuleType
from typing import Final

from raft.lab.mutants import elections, membership, reads, replication, storage
from raft.lab.mutants.mutant import Mutant


def find_mutants(module: ModuleType) -> dict[str, Mutant]:
    return {name: value for name, value in vars(module).items() if isinstance(value, Mutant)}


MUTANTS: Final = {
    name: mutant
    for module in (elections, replication, membership, reads, storage)
    for name, mutant in find_mutants(module).items()
}
