"""The highest rate of `POST /facade`, with one client and with many."""

import asyncio
import re
import time
from statistics import median

import msgspec

from common import hostport
from tests.bench.measure.host import REQUEST_S, check

POSTS = {1: 400, 32: 4_000}  # in one round, by the number of clients


def measure(run, host):
    """Post short texts to a host, and return the posts a second by the number of clients."""
    figures = {}
    _post_all(host.address, run.scaled(POSTS[32]), clients=32)  # This loads code, and lets Java compile.
    for clients, unscaled_posts in POSTS.items():
        posts = run.scaled(unscaled_posts)
        before = host.stored()
        rates = [posts / _post_all(host.address, posts, clients) for _ in range(run.rounds)]
        check("stored posts", posts * run.rounds, host.stored() - before)
        figures[str(clients)] = median(rates)
    return figures


def _post_all(address, posts, clients):
    """Return the seconds that the posts take. A full HTTP client would need as much CPU time as the host."""
    numbers = iter(range(posts))

    async def post_from_all_clients():
        async with asyncio.timeout(REQUEST_S):
            await asyncio.gather(*(_post_on_one_connection(address, numbers) for _ in range(clients)))

    began_s = time.perf_counter()
    asyncio.run(post_from_all_clients())
    return time.perf_counter() - began_s


async def _post_on_one_connection(address, numbers):
    reader, writer = await asyncio.open_connection(*hostport.split(address))
    for number in numbers:
        body = msgspec.json.encode({"msg": f"order {number} was paid by customer {number % 977}"})
        headers = f"Host: {address}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n"
        writer.write(f"POST /facade HTTP/1.1\r\n{headers}\r\n".encode() + body)
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        check("the status of a post", "200", head.split()[1])
        await reader.readexactly(int(re.search(r"(?i)content-length: (\d+)", head)[1]))
    writer.close()
    await writer.wait_closed()
