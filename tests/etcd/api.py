"""A client of etcd's API, over gRPC or JSON, that shares nothing with the gateway.

Its schema is the one compiled into the etcd program, so a wrong field number in ours shows. Requests
are dicts of Python values. Answers are dicts in etcd's JSON form, and so are errors.
"""

import base64
import contextlib
import json
import queue
import re
import socket
import threading
import zlib
from collections.abc import Callable, Iterator
from functools import cache
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from google.protobuf.descriptor import MethodDescriptor

from tests.etcd.clusters import PATIENCE_S, installed

type Message = dict[str, Any]

METHODS = {
    "kv/range": "etcdserverpb.KV.Range",
    "kv/put": "etcdserverpb.KV.Put",
    "kv/deleterange": "etcdserverpb.KV.DeleteRange",
    "kv/txn": "etcdserverpb.KV.Txn",
    "kv/compaction": "etcdserverpb.KV.Compact",
    "watch": "etcdserverpb.Watch.Watch",
    "lease/grant": "etcdserverpb.Lease.LeaseGrant",
    "lease/revoke": "etcdserverpb.Lease.LeaseRevoke",
    "lease/keepalive": "etcdserverpb.Lease.LeaseKeepAlive",
    "lease/timetolive": "etcdserverpb.Lease.LeaseTimeToLive",
    "lease/leases": "etcdserverpb.Lease.LeaseLeases",
    "lock/lock": "v3lockpb.Lock.Lock",
    "lock/unlock": "v3lockpb.Lock.Unlock",
    "election/campaign": "v3electionpb.Election.Campaign",
    "election/proclaim": "v3electionpb.Election.Proclaim",
    "election/leader": "v3electionpb.Election.Leader",
    "election/observe": "v3electionpb.Election.Observe",
    "election/resign": "v3electionpb.Election.Resign",
    "cluster/member/list": "etcdserverpb.Cluster.MemberList",
    "maintenance/status": "etcdserverpb.Maintenance.Status",
    "maintenance/alarm": "etcdserverpb.Maintenance.Alarm",
    "auth/authenticate": "etcdserverpb.Auth.Authenticate",
}
"""Methods go by their JSON paths."""
END: Message = {"end of stream": True}

_FILES = ("kv.proto", "auth.proto", "rpc.proto", "v3lock.proto", "v3election.proto")
_GZIP_HEADER = bytes.fromhex("1f8b08000000000002ff")


@cache
def _schema() -> descriptor_pool.DescriptorPool:
    """Read the descriptors that Go's protobuf compiler embeds, gzipped, in a program."""
    program, files = Path(installed("etcd")).read_bytes(), {}
    for match in re.finditer(re.escape(_GZIP_HEADER), program):
        inflated = zlib.decompressobj(wbits=31).decompress(memoryview(program)[match.start() :])
        file = descriptor_pb2.FileDescriptorProto.FromString(inflated)
        files[file.name] = file
    pool = descriptor_pool.DescriptorPool()
    for name in _FILES:
        # The other imports only define options.
        imports = [Path(path).name for path in files[name].dependency]
        files[name].dependency[:] = [one for one in imports if one in _FILES]
        pool.Add(files[name])
    return pool


def _method(path: str) -> MethodDescriptor:
    return _schema().FindMethodByName(METHODS[path.replace("kv/lease/", "lease/")])


def text(data: bytes) -> str:
    """Return bytes as an answer shows them."""
    return base64.b64encode(data).decode()


def revision_of(answer: Message) -> int:
    assert "header" in answer, answer
    return int(answer["header"]["revision"])


class Stream:
    """A call that runs in the background. Its last message is an error or END."""

    def __init__(
        self,
        answers: Iterator[Message],
        close: Callable[[], object],
        send: Callable[[Message | None], None] | None = None,
    ) -> None:
        self.send = send
        """Sends another request, or half-closes with None. Only gRPC has it."""
        self._close = close
        self._answers: queue.SimpleQueue[Message] = queue.SimpleQueue()
        self._reader = threading.Thread(target=self._read, args=(answers,), daemon=True)
        self._reader.start()

    def _read(self, answers: Iterator[Message]) -> None:
        for answer in answers:
            self._answers.put(answer)
        self._answers.put(END)

    def next(self, timeout_s: float = PATIENCE_S) -> Message:
        try:
            return self._answers.get(timeout=timeout_s)
        except queue.Empty:
            raise TimeoutError("the stream is silent") from None

    def close(self) -> None:
        self._close()
        self._reader.join()


class Grpc:
    """A channel to one node."""

    def __init__(self, endpoint: str, token: str = "") -> None:
        options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
        self._metadata = [("token", token)] if token else []
        self._channel = grpc.insecure_channel(endpoint, options)

    def call(self, path: str, request: Message) -> Message:
        """Return the first answer."""
        method = self._channel.unary_unary(*self._coding(path))
        try:
            return method(request, timeout=PATIENCE_S, metadata=self._metadata)
        except grpc.RpcError as error:
            return self._error(error)

    def open(self, path: str, request: Message) -> Stream:
        requests: queue.SimpleQueue[Message | None] = queue.SimpleQueue()
        requests.put(request)
        if not _method(path).client_streaming:
            requests.put(None)
        method = self._channel.stream_stream(*self._coding(path))
        call = method(iter(requests.get, None), metadata=self._metadata)

        def answers() -> Iterator[Message]:
            try:
                yield from call
            except grpc.RpcError as error:
                yield self._error(error)

        return Stream(answers(), lambda: (call.cancel(), requests.put(None)), requests.put)

    def close(self) -> None:
        self._channel.close()

    @staticmethod
    def _error(error: Any) -> Message:
        return {"code": error.code().value[0], "message": error.details()}

    @staticmethod
    def _coding(path: str) -> tuple[str, Callable[[Message], bytes], Callable[[bytes], Message]]:
        method = _method(path)

        def encode(request: Message) -> bytes:
            empty = message_factory.GetMessageClass(method.input_type)()
            return json_format.Parse(json.dumps(request, default=text), empty).SerializeToString()

        def decode(data: bytes) -> Message:
            answer = message_factory.GetMessageClass(method.output_type).FromString(data)
            return json_format.MessageToDict(answer, preserving_proto_field_name=True)

        return f"/{method.containing_service.full_name}/{method.name}", encode, decode


class Json:
    """HTTP/1.1 to one node. An answer other than 200 also has the field `http_status`."""

    def __init__(self, endpoint: str, token: str = "") -> None:
        self._endpoint = endpoint
        self._headers = {"Authorization": token} if token else {}
        self._connection = HTTPConnection(endpoint, timeout=PATIENCE_S)

    def call(self, path: str, request: Message) -> Message:
        """Return the first answer."""
        self._post(self._connection, path, request)
        first, *_ = self._answers(self._connection, path)
        return first

    def open(self, path: str, request: Message) -> Stream:
        connection = HTTPConnection(self._endpoint)
        self._post(connection, path, request)
        sock = connection.sock

        def answers() -> Iterator[Message]:
            with contextlib.closing(connection), contextlib.suppress(OSError, HTTPException):
                yield from self._answers(connection, path)

        def close() -> None:
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)

        return Stream(answers(), close)

    def close(self) -> None:
        self._connection.close()

    def _post(self, connection: HTTPConnection, path: str, request: Message) -> None:
        body = json.dumps(request, default=text).encode()
        connection.request("POST", f"/v3/{path}", body, self._headers)

    @staticmethod
    def _answers(connection: HTTPConnection, path: str) -> Iterator[Message]:
        with connection.getresponse() as response:
            if response.status != 200:
                yield {"http_status": response.status, **json.load(response)}
            elif not _method(path).server_streaming:
                yield json.load(response)
            else:
                for line in map(json.loads, response):
                    yield line["result"] if line.keys() == {"result"} else {"unwrapped": line}


type Client = Grpc | Json
