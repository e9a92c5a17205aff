"""A port with toy services behind it, and clients that can misbehave."""

import asyncio
import contextlib
import json
import socket
import struct
from collections import defaultdict
from types import SimpleNamespace

import ngh2

from raftlock.gateways.etcd.net.server import Server
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import Code, Page, RpcError, Services, Streaming, Unary
from raftlock.gateways.net.hosts import HostCheck

PATIENCE_S = 30


async def until(condition):
    async with asyncio.timeout(PATIENCE_S):
        while not condition():
            await asyncio.sleep(0.002)


class Toys:
    """Handlers that do what their request says, and record what happened to them."""

    def __init__(self, *, tls=False, **options):
        self.calls = []
        self.requests = []
        self.waiting = self.cleaned_up = self.sent = 0
        self.may_clean_up = asyncio.Event()
        self.may_clean_up.set()
        self.warnings = []
        methods = [
            Unary("/toy/Put", ("kv/put",), pb.PutRequest, self.put),
            Unary("/toy/Range", ("kv/range",), pb.RangeRequest, self.range),
            Unary("/toy/Txn", ("kv/txn",), pb.TxnRequest, self.txn),
            Unary("/toy/Lock", ("lock/lock",), pb.LockRequest, self.lock),
            Streaming("/toy/Keep", ("keep", "old/keep"), pb.LeaseKeepAliveRequest, self.keep),
            Streaming("/toy/Flood", ("flood",), pb.RangeRequest, self.flood),
        ]
        settings = SimpleNamespace(
            tls_cert="x" * tls, access="", own_hosts=[], http_host_patterns=["etcd.example.com"]
        )
        self.server = Server(
            Services(methods, [Page("/health", self.health)]),
            hosts=HostCheck(settings),
            warn=lambda _event, **fields: self.warnings.append(fields["reason"]),
            **options,
        )
        self.writers = []

    @contextlib.asynccontextmanager
    async def serving(self, context=None):
        loop = asyncio.get_running_loop()
        listener = await loop.create_server(self.server.incoming, "127.0.0.1", 0, ssl=context)
        self.port = listener.sockets[0].getsockname()[1]
        try:
            yield self
        finally:
            listener.close()
            for writer in self.writers:
                writer.transport.abort()
            await self.server.stop()
            await until(lambda: not len(self.server.port.guards))
        assert (self.server.port.memory.size, len(self.server.port.calls)) == (0, 0)

    async def put(self, call, request):
        """Echo the key and value, or fail with the code in `lease` and the value as text."""
        self.calls.append(call)
        self.requests.append(request)
        if request.lease == -1:
            raise ZeroDivisionError("a secret")
        if request.lease:
            raise RpcError(Code(request.lease), request.value.decode())
        return pb.PutResponse(prev_kv=pb.KeyValue(key=request.key, value=request.value))

    async def range(self, call, request):
        return keys(request.limit, request.revision)

    async def txn(self, call, request):
        self.requests.append(request)
        return pb.TxnResponse(responses=[pb.ResponseOp(response_put={"header": {}})])

    async def lock(self, call, request):
        self.calls.append(call)
        self.waiting += 1
        try:
            await asyncio.Future()
        finally:
            self.waiting -= 1
            await self.may_clean_up.wait()
            self.cleaned_up += 1

    async def keep(self, call, stream):
        """Echo each ID. A negative one fails from within a task group, and 99 stops the reading."""

        async def echo():
            async for request in stream:
                if request.ID < 0:
                    raise RpcError(Code.UNAVAILABLE, "etcdserver: no leader")
                await stream.send(pb.LeaseKeepAliveResponse(ID=request.ID))
                if request.ID == 99:
                    await self.lock(call, request)

        async with asyncio.TaskGroup() as group:
            group.create_task(echo())

    async def flood(self, call, stream):
        request = await anext(aiter(stream))
        response = keys(request.limit, request.revision)
        try:
            while True:
                await stream.send(response)
                self.sent += 1
        finally:
            self.cleaned_up += 1

    async def health(self, call, query):
        return 503, {"health": "false", **query}

    async def connect(self):
        sock = socket.socket()
        # A small buffer, so that a client that does not read is noticed early.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
        sock.connect(("127.0.0.1", self.port))
        reader, writer = await asyncio.open_connection(sock=sock)
        self.writers.append(writer)
        return reader, writer

    async def http1(self):
        return Http1(*await self.connect())

    async def http2(self, settings=None):
        return Http2(*await self.connect(), settings)


def keys(count, size):
    kvs = [pb.KeyValue(key=b"%d" % n, value=bytes(size), version=n) for n in range(count)]
    return pb.RangeResponse(kvs=kvs, count=count)


def prefixed(message):
    data = message if isinstance(message, bytes) else message.SerializeToString()
    return struct.pack(">BI", 0, len(data)) + data


class Http1:
    """Writes requests as they are given, and keeps the chunks of a response apart."""

    def __init__(self, reader, writer):
        self.reader, self.writer = reader, writer

    def begin(self, path, headers, verb="POST"):
        lines = [f"{name}: {value}\r\n" for name, value in {"Host": "localhost", **headers}.items()]
        self.writer.write(f"{verb} {path} HTTP/1.1\r\n{''.join(lines)}\r\n".encode())

    def send(self, path, body=b"", headers=(), verb="POST"):
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.begin(path, {"Content-Length": len(body), **dict(headers)}, verb)
        self.writer.write(body)

    def send_chunk(self, data):
        self.writer.write(b"%x\r\n%b\r\n" % (len(data), data))

    async def status(self):
        first, *lines = (await self.reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
        self.headers = dict(line.split(": ", 1) for line in lines)
        return int(first.split()[1])

    async def response(self):
        status = await self.status()
        body = await self.reader.readexactly(int(self.headers["Content-Length"]))
        return status, json.loads(body)

    async def post(self, *arguments, **options):
        self.send(*arguments, **options)
        return await self.response()

    async def chunk(self):
        size = int(await self.reader.readline(), 16)
        return (await self.reader.readexactly(size + 2))[:-2]


class Http2:
    """Sends any bytes on any stream, and reads only when asked to."""

    def __init__(self, reader, writer, settings):
        self.reader, self.writer = reader, writer
        self.session = ngh2.Connection(ngh2.Role.CLIENT)
        self.session.initiate_connection(settings)
        self.headers = defaultdict(dict)
        self.bodies = defaultdict(bytearray)
        self.closed = {}
        self.events = []
        self.flush()

    def flush(self):
        self.writer.write(self.session.data_to_send())

    def begin(self, path, body=b"", *, end=True, headers=(), flush=True):
        fields = {":method": "POST", ":scheme": "http", ":authority": "localhost", ":path": path}
        fields |= {"content-type": "application/grpc", **dict(headers)}
        stream = self.session.send_request([(k.encode(), v.encode()) for k, v in fields.items()])
        self.session.send_data(stream, body, end_stream=end)
        if flush:
            self.flush()
        return stream

    async def read_until(self, condition):
        async with asyncio.timeout(PATIENCE_S):
            while not condition():
                data = await self.reader.read(1 << 16)
                if not data:
                    raise ConnectionResetError
                self.session.receive_data(data)
                self.flush()
                for event in self.session.events():
                    self.events.append(type(event))
                    match event:
                        case ngh2.ResponseReceived() | ngh2.TrailersReceived():
                            self.headers[event.stream_id] |= event.headers
                        case ngh2.DataReceived():
                            self.bodies[event.stream_id] += event.data
                        case ngh2.StreamClosed():
                            self.closed[event.stream_id] = event.error_code

    async def status(self, stream):
        await self.read_until(lambda: stream in self.closed)
        headers = self.headers[stream]
        return int(headers[b"grpc-status"]), headers.get(b"grpc-message", b"").decode()

    async def call(self, *arguments, **options):
        return await self.status(self.begin(*arguments, **options))

    async def works(self):
        return await self.call("/toy/Put", prefixed(b"")) == (0, "")
