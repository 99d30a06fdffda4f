"""One side of the comparison: three members of pyetcd or etcd, and their clients.

The clients are Google's gRPC and protobuf, and Python's `http.client`, so that a mistake in our own
encoding cannot cancel itself out. Both return responses in the form of JSON.
"""

import json
from collections.abc import Generator, Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import cache
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from queue import SimpleQueue

import grpc
from google.protobuf import descriptor_pb2
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from pyetcd.protocol.messages.services import SERVICES
from scripts.harness.processes import Cluster
from scripts.v3_messages import read_definitions
from tests.comparison.steps import USERS, Fields, Step

Responses = Generator[Fields]

# The election timeout is long because an election would make requests fail on one side only.
FLAGS = ("--bcrypt-cost=4", "--election-timeout=5000", "--auth-token-ttl=3600")
# This also limits the lifetime of a watch.
TIMEOUT_SECONDS = 120


class Side:
    def __init__(self, addresses: list[str], channels: list[grpc.Channel]) -> None:
        self._members = list(zip(addresses, channels, strict=True))
        self._tokens: dict[str, str] = {}
        statuses = [self.require(Step("Status", {}, member=member)) for member in range(3)]
        ids = [status["header"]["member_id"] for status in statuses]
        self._members.insert(0, self._members.pop(ids.index(statuses[0]["leader"])))

    def enable_auth(self) -> None:
        logins = [{"name": name, "password": "secret"} for name in ("root", *USERS)]
        for login in logins:
            self.require(Step("UserAdd", login))
        self.require(Step("UserGrantRole", {"user": "root", "role": "root"}))
        self.require(Step("AuthEnable", {}))
        self._tokens = {
            login["name"]: self.require(Step("Authenticate", login))["token"] for login in logins
        }
        self.settle()

    def settle(self) -> None:
        """Wait until all members have applied every acknowledged write."""
        for member in range(len(self._members)):
            self.require(Step("Range", {"key": b"any"}, member=member))

    def require(self, step: Step) -> Fields:
        response = self.call(step)
        assert "error" not in response, f"{step}: {response}"
        return response

    def call(self, step: Step) -> Fields:
        (response,) = self.open(step)
        return response

    def open(self, step: Step) -> Responses:
        """Yield the responses to a request. An error is a response with the field `error`."""
        path, method = _methods()[step.method]
        request = GetMessageClass(method.input_type)(**step.fields)
        address, channel = self._members[step.member]
        token = self._tokens.get(step.user, "")
        if step.is_json:
            return _post(address, SERVICES[path.encode()].http_paths[0], request, token)
        decode = GetMessageClass(method.output_type).FromString
        stub = channel.stream_stream(path, type(request).SerializeToString, decode)
        return _stream(stub, request, token, stays_open=method.client_streaming)


@contextmanager
def running(command: list[str], directory: Path) -> Iterator[Side]:
    directory.mkdir()
    cluster = Cluster(directory, flags=FLAGS, command=command)
    with ExitStack() as stack:
        for member in cluster.members:
            stack.callback(member.close)
        cluster.start()
        addresses = [member.client_url.removeprefix("http://") for member in cluster.members]
        direct = [("grpc.enable_http_proxy", 0)]
        channels = [grpc.insecure_channel(address, direct) for address in addresses]
        yield Side(addresses, [stack.enter_context(channel) for channel in channels])


def _stream(
    stub: grpc.StreamStreamMultiCallable, request: Message, token: str, *, stays_open: bool
) -> Responses:
    requests: SimpleQueue[Message | None] = SimpleQueue()
    requests.put(request)
    if not stays_open:
        requests.put(None)
    call = stub(iter(requests.get, None), TIMEOUT_SECONDS, [("token", token)] if token else [])
    try:
        yield from map(_as_json, call)
    except grpc.RpcError as error:
        yield {"error": error.details(), "code": error.code().value[0]}
    finally:
        requests.put(None)
        call.cancel()


def _post(address: str, path: str, request: Message, token: str) -> Responses:
    with closing(HTTPConnection(address, timeout=TIMEOUT_SECONDS)) as connection:
        headers = {"Authorization": token} if token else {}
        connection.request("POST", path, json.dumps(_as_json(request)).encode(), headers)
        with connection.getresponse() as response:
            for body in map(json.loads, response):
                if response.status == HTTPStatus.OK:
                    yield body.get("result", body)
                else:
                    yield {"error": body["message"], "code": body["code"], "http": response.status}


def _as_json(message: Message) -> Fields:
    return MessageToDict(message, preserving_proto_field_name=True)


@cache
def _methods() -> dict[str, tuple[str, MethodDescriptor]]:
    """Return the gRPC path and the definition of each method, by its name."""
    pool = DescriptorPool()
    pool.AddSerializedFile(descriptor_pb2.DESCRIPTOR.serialized_pb)
    files = [pool.AddSerializedFile(file.SerializeToString()) for file in read_definitions().file]
    return {
        method.name: (f"/{service.full_name}/{method.name}", method)
        for file in files
        if file.package == "etcdserverpb"
        for service in file.services_by_name.values()
        for method in service.methods
    }
