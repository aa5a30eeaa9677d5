"""Real servers for tests: of our protocol, in a thread or in the running loop, and of HTTP."""

import asyncio
import contextlib
import http.client
import os
import socket
import subprocess
import sys
import threading
import urllib.request
from contextlib import asynccontextmanager, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

import psutil
import zmq
import zmq.asyncio

from common.errors import FatalError, PeerError, StoreError
from common.hostport import split
from common.protocol.requests_and_replies import Code, Description, Failure, Lookup, Ping, State, Status
from common.rpc.client import PooledTransport, SingleTransport, WaitingTransport
from common.rpc.server import Server
from facade import worker_processes
from facade.feature_wiring import ROUTES
from facade.greenlet_scheduler import Scheduler
from facade.server.parser import DEFAULT
from facade.server.server import HttpServer
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from scripts.launcher.ping import ask_facade
from tests.support.waiting import becomes, eventually

READY = Status(service="test", state=State.READY)


def ready_after(event):
    """A handler that answers READY once an event is set."""

    async def answer(_request):
        await event.wait()
        return READY

    return answer


async def handle(request):
    """Answer Ping and Describe; a Lookup fails in the way that its name says."""
    match request:
        case Ping():
            return READY
        case Lookup(name="store"):
            raise StoreError("the store is away")
        case Lookup(name="defect"):
            raise ZeroDivisionError
        case Lookup(name="hang"):
            await asyncio.Event().wait()
        case Lookup(name="refuse"):
            return Failure(code=Code.STARTING, reason="not yet")
    return Description(text="hi")


def reply_or_none(transport, address):
    """The reply to a ping; None if the address cannot be reached."""
    try:
        return transport.call(address, Ping(), timeout_s=1.0)
    except PeerError:
        return None


@contextmanager
def single(ring):
    """A transport with the keys of a keyring, closed at the end."""
    with closing(SingleTransport(ring)) as transport:
        yield transport


@contextmanager
def piped(ring):
    """The transport of a facade, which keeps its connections, with a scheduler of its own."""
    scheduler = Scheduler()
    pools = PooledTransport(ring, scheduler.loop)
    yield WaitingTransport(pools, scheduler.wait)
    pools.close()
    scheduler.close()


@contextmanager
def serving(handler, *, address=None, **options):
    """The address of a Server in a thread of its own; `options` are those of Server. It is drained at the end."""
    listening = address or free_addresses(1)[0]
    with running_in_thread(Server(listening, handler, **options)):
        yield listening


@contextmanager
def running_in_thread(server):
    """Serve from a thread of its own during the block, then drain the server."""
    started = threading.Event()
    control = []

    async def serve():
        stop = asyncio.Event()
        control.append((asyncio.get_running_loop(), stop))
        started.set()
        await server.serve(stop)

    thread = threading.Thread(target=asyncio.run, args=(serve(),))
    thread.start()
    assert started.wait(5.0)
    try:
        yield
    finally:
        loop, stop = control[0]
        loop.call_soon_threadsafe(stop.set)
        thread.join()


@asynccontextmanager
async def serving_in_loop(handler, address=None, *, peer_in_flight=100, **options):
    """The address of a Server in the running loop; `options` are those of Server. It is drained at the end."""
    address, stop = address or free_addresses(1)[0], asyncio.Event()
    server = Server(address, handler, peer_in_flight=peer_in_flight, **options)
    task = asyncio.create_task(server.serve(stop))
    try:
        yield address
    finally:
        stop.set()
        await task


@asynccontextmanager
async def raw_server(address):
    """The ROUTER socket that is bound to an address, which a test reads and answers."""
    with zmq.asyncio.Context() as context, context.socket(zmq.ROUTER) as router:
        router.linger, router.rcvtimeo = 0, 60_000
        router.bind(f"tcp://{address}")
        yield router


async def until_connected(transport, address):
    """Return as soon as the server answers."""

    async def answers():
        try:
            return isinstance(await transport.call(address, Ping(), timeout_s=1.0), Status)
        except PeerError:  # also the connection to a former server, which breaks only now
            return False

    await becomes(True, answers)


@dataclass(frozen=True, slots=True)
class RunningServer:
    """The HTTP server of a facade, in a thread of its own.

    Attributes:
        address: host:port at which it listens.
        server: the server.
    """

    address: str
    server: HttpServer


def respond(start_response, status, body, *headers):
    """Answer a request of a WSGI application."""
    start_response(status, [*headers, ("Content-Length", str(len(body)))])
    return [body]


def hello(_environ, start_response):
    """Answer every request with the same five bytes."""
    return respond(start_response, "200 OK", b"hello", ("Content-Type", "text/plain"))


@contextmanager
def serving_http(
    application,
    limits=DEFAULT,
    scheduler=None,
    *,
    on_stop=lambda: None,
    tls=None,
    requests=2,
    **options,
):
    """An HTTP server that runs `requests` at once; it stops and drains at the end, and calls `on_stop` first."""
    (address,) = free_addresses(1)
    scheduler = scheduler or Scheduler()
    made = HttpServer(
        scheduler,
        application,
        worker_processes.listen(*split(address)),
        routes=ROUTES,
        requests=requests,
        limits=limits,
        tls=tls,
        **options,
    )
    stop = scheduler.event()
    thread = threading.Thread(target=made.run, args=(stop,), kwargs={"drain_s": 10.0, "on_stop": on_stop})
    thread.start()
    try:
        yield RunningServer(address, made)
    finally:
        scheduler.loop.call_soon_threadsafe(stop.set)
        thread.join()
        scheduler.close()


@contextmanager
def facade_on(server, path, *, stderr=subprocess.DEVNULL, **environ):
    """The address and the process of a facade with the configuration at `path`.

    `server` is "built-in", "--server waitress", or "waitress" for `waitress-serve`.
    """
    (address,) = free_addresses(1)
    program = [sys.executable, "-m", "facade", "--port", str(split(address)[1])]
    command = {
        "built-in": program,
        "--server waitress": [*program, "--server", "waitress"],
        "waitress": [
            Path(sys.executable).with_name("waitress-serve"),
            f"--listen={address}",
            "--call",
            "facade.wsgi:create",
        ],
    }[server]
    environ = os.environ | environ | {"THREEFOLD_CONFIG": str(path)}

    def answers():
        assert process.poll() is None, "the facade has exited"
        with contextlib.suppress(FatalError):
            ask_facade(address, "/livez")
            return True

    with subprocess.Popen(command, cwd=ROOT, env=environ, stderr=stderr) as process:
        try:
            eventually(answers)
            yield address, psutil.Process(process.pid)
            process.terminate()
            process.wait(60.0)
        finally:
            process.kill()


def get(connection):
    """The body of the response to a GET; the connection is kept."""
    connection.sendall(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
    with http.client.HTTPResponse(connection) as response:
        response.begin()
        return response.read()


def raw_response(address, sent):
    """Status, headers and body of the response to raw bytes, after which the server must close the connection."""
    with socket.create_connection(split(address), timeout=10.0) as connection:
        connection.sendall(sent)
        response = http.client.HTTPResponse(connection)
        response.begin()
        body = response.read()
        with contextlib.suppress(ConnectionResetError):  # the server closed it while the client was still sending
            assert b"" == connection.recv(1)
        return response.status, {name.lower(): value for name, value in response.getheaders()}, body


def scrape(address):
    """The page of metrics at an address."""
    with urllib.request.urlopen(f"http://{address}/metrics", timeout=10) as response:
        return response.read().decode()


def metric_values(page):
    """The value of each series on a page of metrics, by its name with its labels."""
    return {
        name: float(value)
        for line in page.splitlines()
        if not line.startswith("#")
        for name, _, value in [line.rpartition(" ")]
    }
