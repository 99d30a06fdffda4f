"""Selects the operations that a transaction will execute."""

from pyetcd.protocol.messages.rpc import RequestOp, TxnRequest
from pyetcd.v3.store.compare import holds
from pyetcd.v3.store.keys import Keys


class Branch:
    """The branch that a transaction takes, including the branches taken by nested transactions."""

    __slots__ = ("operations", "succeeded")

    def __init__(self, request: TxnRequest, keys: Keys) -> None:
        """Evaluate the comparisons at every nesting level before any operation writes."""
        self.succeeded = True
        for compare in request.compare:
            if not holds(compare, keys):
                self.succeeded = False
                break
        # (operation, branch) pairs. The branch is None unless the operation is a transaction.
        self.operations: list[tuple[RequestOp, Branch | None]] = []
        for operation in request.success if self.succeeded else request.failure:
            nested = operation.request_txn
            self.operations.append((operation, None if nested is None else Branch(nested, keys)))
