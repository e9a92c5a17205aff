"""Usage: relay.py FROM TO, each a port or the path of a Unix socket.

Two relays that share a Unix socket let pods reach a server on the host's loopback: one listens in a container, and the
other connects on the host.
"""

import asyncio
import contextlib
import sys


async def copy(reader, writer):
    with contextlib.suppress(OSError), contextlib.closing(writer):
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()


async def main(source, target):
    async def serve(reader, writer):
        if target.isdigit():
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", target)
        else:
            far_reader, far_writer = await asyncio.open_unix_connection(target)
        await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

    if source.isdigit():
        server = await asyncio.start_server(serve, port=source)
    else:
        server = await asyncio.start_unix_server(serve, source)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
