"""How long an error's link takes to show the stack trace, with an empty cache on a phone's connection.

    python -m tests.bench.error_link --against 5b569b7d9

This checkout and the other commit each run a host, and Chromium opens the link at them in turn. A proxy delays every
byte and every new connection, and all connections share its bandwidth. It does not imitate TCP's slow start.
"""

import asyncio
import contextlib
import statistics
import tempfile
import threading
import time
from pathlib import Path
from urllib.parse import urlencode

import click
import urllib3

from common import config
from common.hostport import split
from common.security.tokens import Scope, Token, digest_of
from scripts.command_line.admin import tokens
from scripts.launcher.free_ports import write_config
from scripts.launcher.local_cluster import Cluster
from tests.support.clusters import quiet
from tests.support.page import chromium
from tests.support.versions import PREVIOUS, ROOT, checkout_of, start_unready
from tests.support.waiting import eventually

ROUND_TRIP_S = 0.15
BYTES_PER_S = 4_000_000 / 8  # in each direction
PACKET_BYTES = 1_460
SESAME = "open sesame"  # the token
TRACE = """Traceback (most recent call last):
  File "/srv/shop/views.py", line 88, in checkout
    charge(order)
  File "/srv/shop/payments.py", line 31, in charge
    raise PaymentFailed(order)
PaymentFailed: order 7"""

# Runs in each page of the tab. It signs in as soon as it can, and notes the times in ms since the link was opened.
VISITOR = """
sessionStorage.opened ??= performance.timeOrigin;
const elapsed = () => performance.timeOrigin + performance.now() - sessionStorage.opened;
new PerformanceObserver((paints) => {
  if (paints.getEntriesByName("first-contentful-paint").length) sessionStorage.painted ??= elapsed();
}).observe({ type: "paint", buffered: true });
requestAnimationFrame(function look() {
  const input = document.querySelector("input[name=token]");
  if (input && !input.value) Object.assign(input, { value: "SESAME" }).form.requestSubmit();
  if (document.querySelector(".exception .call")?.checkVisibility()) sessionStorage.shown = elapsed();
  else requestAnimationFrame(look);
});
""".replace("SESAME", SESAME)


class Direction:
    """One direction of the slow network, which all connections share."""

    def __init__(self):
        self.free_at = 0.0

    async def carry(self, reader, writer, not_before=0.0):
        packets = asyncio.Queue()

        async def send():
            with contextlib.suppress(OSError):
                while packet := await reader.read(PACKET_BYTES):
                    await asyncio.sleep(max(0, not_before - time.monotonic()))
                    self.free_at = max(self.free_at, time.monotonic()) + len(packet) / BYTES_PER_S
                    packets.put_nowait((self.free_at + ROUND_TRIP_S / 2, packet))
                    # Other connections get their turn, but a late timer must not leave the line idle.
                    await asyncio.sleep(max(0, self.free_at - time.monotonic() - 0.02))
            packets.put_nowait((0, b""))

        async def deliver():
            while (item := await packets.get())[1]:
                await asyncio.sleep(max(0, item[0] - time.monotonic()))
                writer.write(item[1])
            writer.close()

        await asyncio.gather(send(), deliver())


@contextlib.contextmanager
def slow_network(address):
    """The address of a proxy that reaches `address` slowly."""
    up, down, stopped = Direction(), Direction(), threading.Event()
    addresses = []

    async def connect(from_browser, to_browser):
        handshake_end = time.monotonic() + ROUND_TRIP_S
        from_server, to_server = await asyncio.open_connection(*split(address))
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.gather(up.carry(from_browser, to_server, handshake_end), down.carry(from_server, to_browser))

    async def serve():
        server = await asyncio.start_server(connect, "127.0.0.1", 0)
        addresses.append(f"127.0.0.1:{server.sockets[0].getsockname()[1]}")
        await asyncio.to_thread(stopped.wait)
        server.close()

    thread = threading.Thread(target=asyncio.run, args=(serve(),))
    thread.start()
    try:
        eventually(lambda: addresses)
        yield addresses[0]
    finally:
        stopped.set()
        thread.join()


@contextlib.contextmanager
def host_with_error(checkout, folder, server, *, has_tokens):
    """The address of a host that runs the code of `checkout`, and the path of an error's link."""
    folder.mkdir()
    more = '[storage]\nengine = "embedded"\n'
    if has_tokens:
        tokens.write(folder / "tokens.toml", [Token("ada", (Scope.ADMIN,), digest_of(SESAME))])
        more += '[security]\ntokens = "tokens.toml"\n'
    write_config(path := folder / "config.toml", nodes=1, more=more)
    path.write_text(path.read_text().replace("[facade]\n", f'[facade]\nserver = "{server}"\n'))
    assert server == config.load(path).facade.server
    cluster = Cluster(path)
    address = cluster.settings.facade.address
    try:
        for spec in cluster.specs:
            start_unready(cluster, spec, checkout)
        eventually(lambda: all(status.state == "ready" for status in cluster.status()))
        cluster.up(quiet)
        message = {"msg": TRACE, "fields": {"level": "error", "service": "shop", "release": "2.1.0"}}
        headers = {"Authorization": f"Bearer {SESAME}"} if has_tokens else {}
        for _ in range(20):
            answer = urllib3.request("POST", f"http://{address}/v1/messages", json=message, headers=headers, timeout=30)
        yield address, f"/?{urlencode({'view': 'error', 'at': answer.json()['id']})}"
    finally:
        cluster.end()
        cluster.close()


def visit(browser, address, link, way, throttle):
    """Open the link once. Returns the ms until the stack trace and until the first text, and the number of requests."""
    network = slow_network(address) if throttle == "proxy" else contextlib.nullcontext(address)
    with network as reached, browser.new_context(viewport={"width": 390, "height": 844}) as context:
        if way == "cookie":
            assert context.request.post(f"http://{reached}/v1/session", data={"token": SESAME}).ok
        page, requests = context.new_page(), []
        page.add_init_script(VISITOR)
        page.on("request", lambda request: requests.append(request.url))
        if throttle == "browser":
            tools = context.new_cdp_session(page)
            tools.send("Network.enable")
            speeds = {"downloadThroughput": BYTES_PER_S, "uploadThroughput": BYTES_PER_S}
            tools.send("Network.emulateNetworkConditions", {"offline": False, "latency": ROUND_TRIP_S * 1000, **speeds})
        page.goto(f"http://{reached}{link}", wait_until="commit")
        page.wait_for_function("() => sessionStorage.shown && sessionStorage.painted", polling=100, timeout=60_000)
        return *page.evaluate("[+sessionStorage.shown, +sessionStorage.painted]"), len(requests)


@click.command()
@click.option("--against", default=PREVIOUS, help="The commit to compare with.")
@click.option("--runs", default=5, help="Visits for each median.")
@click.option("--server", "servers", multiple=True, default=("built-in", "waitress"))
@click.option(
    "--throttle", type=click.Choice(["proxy", "browser", "none"]), default="proxy", help="What slows it down."
)
def main(against, runs, servers, throttle):
    """Print the medians of this checkout, and after a slash those of the other commit."""
    click.echo(f"{'server':9} {'sign-in':8} {'stack trace, ms':>15} {'first text, ms':>15} {'requests':>15}  ratio")
    with tempfile.TemporaryDirectory() as temporary, chromium() as browser:
        folder = Path(temporary)
        checkouts = ROOT, checkout_of(against, folder)
        for server in servers:
            for ways in (["none"], ["cookie", "form"]):
                with contextlib.ExitStack() as stack:
                    hosts = [
                        stack.enter_context(
                            host_with_error(code, folder / f"{server}-{ways[0]}-{n}", server, has_tokens="form" in ways)
                        )
                        for n, code in enumerate(checkouts)
                    ]
                    for way in ways:
                        rounds = [[visit(browser, *host, way, throttle) for host in hosts] for _ in range(runs)]
                        report(server, way, rounds)


def report(server, way, rounds):
    ours, theirs = ([*map(statistics.median, zip(*visits, strict=True))] for visits in zip(*rounds, strict=True))
    pairs = (f"{here:.0f} / {there:.0f}" for here, there in zip(ours, theirs, strict=True))
    click.echo(f"{server:9} {way:8} {' '.join(f'{pair:>15}' for pair in pairs)}  {ours[0] / theirs[0]:.2f}")


if __name__ == "__main__":
    main()
