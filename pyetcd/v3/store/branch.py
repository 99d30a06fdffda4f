"""Chooses the operations of a transaction that run."""

from pyetcd.v3.messages.rpc import RequestOp, TxnRequest
from pyetcd.v3.store.compare import holds
from pyetcd.v3.store.keys import Keys


class Branch:
    """The branch of a transaction that runs, with the branches of nested transactions."""

    __slots__ = ("operations", "succeeded")

    def __init__(self, request: TxnRequest, keys: Keys) -> None:
        """Choose the branches of all levels, before any operation writes."""
        self.succeeded = True
        for compare in request.compare:
            if not holds(compare, keys):
                self.succeeded = False
                break
        # Each with the branch that runs if it is a transaction
        self.operations: list[tuple[RequestOp, Branch | None]] = []
        for operation in request.success if self.succeeded else request.failure:
            nested = operation.request_txn
            self.operations.append((operation, None if nested is None else Branch(nested, keys)))
