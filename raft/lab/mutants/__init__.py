"""The rules of Raft, each with a bug that removes it.

A mutant is a short function that replaces a method of the product. The lab runs scripts and
simulations without a rule, so that a reader sees what the rule prevents. The tests inject each bug
to check that the simulations notice it.
"""

from types import ModuleType
from typing import Final

from raft.lab.mutants import elections, membership, reads, replication, storage
from raft.lab.mutants.mutant import Mutant


def find_mutants(module: ModuleType) -> dict[str, Mutant]:
    """Return the mutants of a module by their names."""
    return {name: it for name, it in vars(module).items() if isinstance(it, Mutant)}


MUTANTS: Final = {
    name: it
    for module in (elections, replication, membership, reads, storage)
    for name, it in find_mutants(module).items()
}
