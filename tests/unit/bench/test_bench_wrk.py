"""wrk's requests, as a server receives them."""

import asyncio
import json
import re
from collections import defaultdict

import pytest

from bench.harness.process import program
from bench.interfaces import wrk
from bench.report.results import BenchError

pytestmark = pytest.mark.skipif(not program("wrk"), reason="needs wrk")


async def received(status, **how):
    """Return the (token, key, name) of each request, by connection."""
    requests, handlers = defaultdict(list), []

    async def serve(reader, writer):
        handlers.append(asyncio.current_task())
        try:
            while True:
                head = (await reader.readuntil(b"\r\n\r\n")).decode()
                headers = dict(re.findall(r"(\S+): (.*)\r", head))
                body = await reader.readexactly(int(headers["Content-Length"]))
                asked = headers.get("Authorization"), headers.get("Idempotency-Key")
                requests[writer].append((*asked, name := json.loads(body)["resourceId"]))
                # Answers leave in another order than their requests came.
                await asyncio.sleep(hash(name) % 3 / 1_000)
                writer.write(
                    b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%b" % (status, len(body), body)
                )
        except asyncio.IncompleteReadError, ConnectionError:
            writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
        await asyncio.to_thread(wrk.post, url, {"resourceId": f"a/{wrk.NUMBER}"}, 16, 1, {}, **how)
    await asyncio.gather(*handlers)
    return list(requests.values())


async def test_each_connection_keeps_its_own_token_and_repeats_no_name_or_key():
    tokens = [f"token-{n}" for n in range(16)]

    connections = await received(200, tokens=tokens, keyed=True)

    used = [sorted({token for token, _, _ in one}) for one in connections]
    assert sorted(used) == sorted([f"Bearer {token}"] for token in tokens)
    _, keys, names = zip(*(request for one in connections for request in one), strict=True)
    assert len(set(keys)) == len(set(names)) == len(names) > len(tokens)


async def test_any_status_but_200_fails_the_run():
    with pytest.raises(BenchError, match=r'202 \{"resourceId'):
        await received(202)
