"""`Namespace` confines all requests to a key prefix, and hides that prefix from the caller.

It translates the JSON messages, so locks, watches and other features need no special handling.
"""

from binascii import a2b_base64
from typing import Any

from pyetcd.client.errors import Refused
from pyetcd.client.messages import Messages
from pyetcd.client.v3.background import Background
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.streams import Relayed
from pyetcd.client.v3.wire import Json, bytes_of, encoded, messages_of, prefix_end, texts_of


class Namespace(GatewayClient):
    """A gateway that prefixes keys and delegates to `outer`, which owns the connections and token.

    The prefix itself is not a key in the namespace, because its relative name would be empty.
    """

    def __init__(self, outer: GatewayClient, prefix: str) -> None:
        super().__init__(outer._endpoints)
        self._outer = outer
        self._prefix = a2b_base64(encoded(prefix))

    @property
    def background(self) -> Background:
        return self._outer.background

    async def call(self, path: str, fields: Json, **options: Any) -> Json:
        answer = await self._outer.call(path, self._add_prefix(fields), **options)
        # Filter the responses of these two methods, which can list keys outside the namespace.
        if path == "lease/timetolive":
            keys = (self._relative(a2b_base64(key)) for key in texts_of(answer, "keys"))
            return answer | {"keys": [encoded(key) for key in keys if key]}
        if path == "auth/role/get":
            permissions = map(self._overlap, messages_of(answer, "perm"))
            return answer | {
                "perm": [permission for permission in permissions if permission is not None]
            }
        self._remove_prefix(answer)
        return answer

    async def open(self, path: str, fields: Json, **options: Any) -> Messages:
        messages = await self._outer.open(path, self._add_prefix(fields), **options)
        return Relayed(messages, lambda got: self._remove_prefix(got.fields if got else {}))

    async def log_in(self, old_token: str) -> None:
        await self._outer.log_in(old_token)

    def _add_prefix(self, request: Any) -> Any:
        """Return a copy of a request (or part of one) with the prefix added to every key."""
        if isinstance(request, list):
            return [self._add_prefix(item) for item in request]
        if not isinstance(request, dict):
            return request
        fields = {name: self._add_prefix(value) for name, value in request.items()}
        if "key" in fields:
            if not fields["key"]:
                raise Refused(400, "etcdserver: key is not provided")
            fields["key"] = encoded(self._prefix + bytes_of(fields, "key"))
        if end := bytes_of(fields, "range_end"):
            end = prefix_end(self._prefix) if end == b"\0" else self._prefix + end
            fields["range_end"] = encoded(end)
        return fields

    def _remove_prefix(self, response: Any) -> None:
        """Strip the prefix from every key in a response (or part of one), modifying it in place."""
        if isinstance(response, dict):
            if "key" in response:
                response["key"] = encoded(self._relative(bytes_of(response, "key")))
            response = response.values()
        for part in response:
            if isinstance(part, dict | list):
                self._remove_prefix(part)

    def _relative(self, key: bytes) -> bytes:
        """Strip the prefix from a key, or return b"" if the key is outside the namespace."""
        return key[len(self._prefix) :] if key.startswith(self._prefix) else b""

    def _overlap(self, permission: Json) -> Json | None:
        """Return the part of a permission that lies in the namespace, with relative keys."""
        key, end = bytes_of(permission, "key"), bytes_of(permission, "range_end")
        if end:
            key = max(key, self._prefix + b"\0")
            if end != b"\0" and end <= key:
                return None
            permission = permission | {"range_end": encoded(self._relative(end) or b"\0")}
        key = self._relative(key)
        return permission | {"key": encoded(key)} if key else None
