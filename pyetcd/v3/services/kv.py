"""The KV service, which reads and writes keys."""

from collections.abc import Iterator
from functools import partial
from typing import Final, cast

from pyetcd.base.scheduler import Work
from pyetcd.protocol.messages import Message, Outer, Parts
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.parts import PIECE_BYTES
from pyetcd.protocol.messages.rpc import (
    DeleteRangeRequest,
    DeleteRangeResponse,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    RangeStreamResponse,
    ResponseHeader,
    ResponseOp,
    TxnRequest,
    TxnResponse,
)
from pyetcd.protocol.v3_errors import REQUEST_TOO_LARGE, TOO_MANY_OPERATIONS, V3Error
from pyetcd.v3.machine.requests import (
    TxnContent,
    check_delete_range,
    check_put,
    check_range,
    check_txn,
    count_operations,
    put_bytes,
    ranges_read,
    txn_bytes,
)
from pyetcd.v3.services.pagination import (
    divided,
    range_in_parts,
    range_result,
    txn_result,
    txn_with,
)
from pyetcd.v3.services.service import Service
from pyetcd.v3.store.branch import Branch
from pyetcd.v3.store.ranges import PAGE_BYTES
from pyetcd.v3.transport.call import REFERENCE_BYTES, Call, charge

# The bytes charged per key in a keys-only response, where each key-value pair has to be copied
_COPY_BYTES: Final = 120


class KVService(Service):
    def range(self, request: RangeRequest, call: Call) -> None:
        check_range(request)
        if request.serializable:
            self.answer(call, self._range(request), request)
        else:
            self.read(request, call, self._range)

    def _charge_for(self, request: RangeRequest, call: Call) -> None:
        """Charge the client for a range inside a write transaction, which is read all at once."""
        count = self.store.keys.count(request.key, request.range_end)
        count = min(count, request.limit) if request.limit > 0 else count
        charge(call, count * (_COPY_BYTES if request.keys_only else REFERENCE_BYTES))

    def _range(self, request: RangeRequest) -> Message:
        return self._range_with(self.header(), request)

    def _range_with(self, header: ResponseHeader, request: RangeRequest) -> Message:
        steps = self.store.range_in_steps(request)
        if steps is not None:
            return range_in_parts(header, steps)
        response = self.store.range(request)
        response.header = header
        return response

    def range_stream(self, request: RangeRequest, call: Call) -> None:
        """Read a range, and stream it in several messages.

        Filters and sort orders apply to the whole range. By contrast, etcd 3.7 rejects all filters
        and most sort orders here, and applies the remaining orders to each message separately.
        """
        check_range(request)
        if request.serializable:
            self.answer(call, self._range_stream(request), request)
        else:
            self.read(request, call, self._range_stream)

    def _range_stream(self, request: RangeRequest) -> Message:
        response = divided(self._range(request), PIECE_BYTES)
        if isinstance(response, Parts):
            stream = Parts("", partial(_streamed, self, response), response.collected_bytes)
            stream.sources = response.sources
            return stream
        return RangeStreamResponse(cast(RangeResponse, response))

    def put(self, request: PutRequest, call: Call) -> None:
        check_put(request)
        self._check_size(put_bytes(request), call)
        self.write(request, call, request, self._written)

    def delete_range(self, request: DeleteRangeRequest, call: Call) -> None:
        check_delete_range(request)
        self.write(request, call, request, self._written)

    def txn(self, request: TxnRequest, call: Call) -> None:
        """Execute a transaction. A read-only one is served as a read and bypasses the Raft log."""
        try:
            content = check_txn(request, self.config.max_txn_operations)
        except V3Error as error:
            if error.message == TOO_MANY_OPERATIONS[1]:
                self.server.budget.refusals.warning(
                    "refused a transaction of %d operations from %s, because --max-txn-ops is %d",
                    count_operations(request),
                    call.remote_address,
                    self.config.max_txn_operations,
                )
            raise
        if content.has_ranges or content.reads > 1:
            steps = self._check_ranges(request, content, call)
            for _ in steps:
                self.scheduler.add(self._execute_after(steps, request, content, call), call)
                return
        self._execute(content, request, call)

    def _check_ranges(self, request: TxnRequest, content: TxnContent, call: Call) -> Iterator[None]:
        """Check the ranges of both branches in steps. Raises V3Error if a branch reads too much."""
        for branch in (request.success, request.failure):
            ranges = ranges_read(request, branch)
            yield from self.store.check_ranges(ranges, at_once=content.can_write)
            for range_request in ranges:
                if content.can_write and range_request.range_end and not range_request.count_only:
                    self._charge_for(range_request, call)

    def _execute_after(
        self, steps: Iterator[None], request: TxnRequest, content: TxnContent, call: Call
    ) -> Work:
        """Run the remaining validation steps, and execute the transaction if they pass."""
        try:
            for _ in steps:
                yield None
            # Check again, because the permission may have been revoked between steps.
            self.guard.admit(request, call, partial(self._execute, content), call.fail)
        except V3Error as error:
            call.fail(error)

    def _execute(self, content: TxnContent, request: TxnRequest, call: Call) -> None:
        if content.can_write:
            self._check_size(txn_bytes(request), call)
            self.write(request, call, request, self._written)
        elif _is_serializable(request):
            self.answer(call, self._read_txn(request))
        else:
            self.read(request, call, self._read_txn)

    def _read_txn(self, request: TxnRequest) -> Message:
        return self._read_branch(self.header(), self.store.choose(request))

    def _read_branch(self, header: ResponseHeader, branch: Branch) -> Message:
        """Execute a read-only branch.

        Large ranges are read later, in steps, but writes in the meantime do not affect the results.
        """
        results: list[ResponseOp | Outer] = []
        for operation, nested in branch.operations:
            if nested is not None:
                results.append(txn_result(self._read_branch(ResponseHeader(), nested)))
            elif operation.request_range is not None:
                response = self._range_with(self.store.header(), operation.request_range)
                results.append(range_result(response))
        return txn_with(TxnResponse(header, branch.succeeded), results, PAGE_BYTES)

    def _written(self, response: PutResponse | DeleteRangeResponse | TxnResponse) -> Message:
        response.header = self.header()
        return response

    def _check_size(self, size: int, call: Call) -> None:
        if size > self.config.max_request_bytes:
            self.server.budget.refusals.warning(
                "refused a write of %d bytes from %s, because --max-request-bytes is %d",
                size,
                call.remote_address,
                self.config.max_request_bytes,
            )
            raise V3Error(*REQUEST_TOO_LARGE)


def _streamed(service: Service, response: Parts) -> Iterator[Message | None]:
    """Turn the parts of a range into the messages of a stream.

    Kubernetes stops reading as soon as it has all the keys that it asked for, so the header,
    `count` and `more` must be sent with the last keys. Each page is therefore held back until we
    know whether another one follows.
    """
    first: RangeResponse | None = None
    kvs: list[KeyValue] = []
    for part in response.draw():
        if part is None:
            yield None
        elif first is None:
            first = cast(RangeResponse, part)
        else:
            if kvs:
                yield RangeStreamResponse(RangeResponse(kvs=kvs))
            kvs = cast(RangeResponse, part).kvs
    assert first is not None, "a range without a response"
    assert first.header is not None, "a range without a header"
    header = service.header_at(first.header.revision)
    yield RangeStreamResponse(RangeResponse(header, kvs, first.more, first.count))


def _is_serializable(request: TxnRequest) -> bool:
    """Return whether a transaction consists only of serializable reads."""
    ranges = [operation.request_range for operation in (*request.success, *request.failure)]
    return bool(ranges) and all(
        range_request is not None and range_request.serializable for range_request in ranges
    )
