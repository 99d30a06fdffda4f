"""Makes administrative requests wait until the member knows the current users."""

from functools import partial

from pyetcd.http import Handler, Request
from pyetcd.http.json_body import answer_message
from pyetcd.protocol.v2_errors import EtcdError
from pyetcd.server.current_users import update_users
from pyetcd.server.server import MemberServer


def caught_up(server: MemberServer, handler: Handler, *, is_local: bool = False) -> Handler:
    """Wrap a handler that checks its caller.

    Reads also work without a quorum, and so does a handler that changes only this member.
    """

    def resume(request: Request, refused: EtcdError | None) -> None:
        if refused is not None:
            text = "cannot check an administrative request from %s: %s"
            server.budget.refusals.warning(text, request.remote_address, refused.cause)
            # This is how etcd 2 reports a timeout on these routes.
            head = b"X-Etcd-Cluster-Id: %x\r\n" % server.cluster_id
            answer_message(request, 500, "Internal Server Error", head)
            return
        try:
            handler(request)
        except Exception as bug:
            request.crash(bug)

    def handle(request: Request) -> None:
        if is_local or request.method == b"GET":
            update_users(server, partial(resume, request), request)
        else:
            server.read_index(partial(resume, request), request)

    return handle
