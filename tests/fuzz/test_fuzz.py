"""A short form of `make fuzz`, and tests that fuzzing reports broken servers and decoders."""

import socketserver
import threading
from contextlib import contextmanager

import msgspec
import pytest
import zmq
from waitress.adjustments import Adjustments
from waitress.parser import HTTPRequestParser, ParsingError

from common.protocol import codec
from common.protocol.requests_and_replies import Ping, State, Status
from tests.fuzz import run
from tests.fuzz.frames import coverage_guided, frame_phase
from tests.fuzz.http import http_phase, second_opinion
from tests.support.servers import serving

SEED = 1
PLAN = run.FuzzPlan(seed=SEED, http=1_000, read=3_000, frames=3_000, decoded=5_000, coverage_s=0, examples=200)
HANG_S = 0.3  # for servers that hang on purpose
REQUEST = b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n"
PING = codec.encode(Ping())
PONG = codec.encode(Status(service="x", state=State.READY))
FINE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


def test_a_cluster_survives_fuzzing(embedded_cluster):
    """Each request and frame gets a correct answer, none a 5xx other than 503, and the cluster stays healthy.

    A decoded frame is the same after encode and decode; any other frame raises InvalidMessageError.
    """
    result = run.on_cluster(embedded_cluster, PLAN)

    assert [] == result.findings
    document = result.document()
    phases = ("http", "second opinion", "frames", "decoded")
    assert (1_000, 3_000, 3_000, 5_000) == tuple(document[phase]["sent"] for phase in phases)
    assert {"200", "201", "400", "404", "405"} <= document["http"].keys()
    # no page: a fuzzed frame may join as a replica, and reads wait for its confirmations until it is fenced
    assert {"appended", "leasegranted", "lookupresult", "status", "failure invalid"} <= document["frames"].keys()
    assert {spec.name for spec in embedded_cluster.specs} == document["processes"].keys()
    assert msgspec.json.encode(document)


@pytest.mark.needs("atheris")
def test_the_decoders_survive_a_coverage_guided_run():
    """Inputs that reach new branches of the decoders raise nothing but InvalidMessageError."""
    outcome = coverage_guided.run(seconds=300, inputs=20_000, seed=SEED)

    assert [] == outcome.findings
    assert outcome.counts["sent"] >= 20_000
    assert outcome.counts["edges"] > 20


class Tolerant(HTTPRequestParser):  # type: ignore[misc]
    """The parser of waitress, with an error for URLs on which it would raise ValueError."""

    def __init__(self):
        super().__init__(Adjustments())

    def parse_header(self, header_plus):
        """Read the headers; raises ParsingError."""
        try:
            super().parse_header(header_plus)
        except ValueError as error:
            raise ParsingError("") from error


@pytest.mark.parametrize(
    ("sent", "problem"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", "h11 refuses what our parser accepts"),
        (b"POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", "the request ends"),
    ],
)
def test_request_smuggling_is_found(sent, problem):
    """The parser of waitress accepts requests that h11 refuses, and ends requests elsewhere than h11."""
    outcome = second_opinion.run([sent], count=500, seed=SEED, parser=Tolerant)

    assert problem in {found.problem.partition(" at ")[0] for found in outcome.findings}


@contextmanager
def answering(answer):
    """Run a server that answers every request with these bytes and keeps the connection open; its host:port."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            while self.request.recv(65_536):
                self.request.sendall(answer)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        yield f"127.0.0.1:{server.server_address[1]}"
        server.shutdown()
        thread.join()


@pytest.mark.parametrize(
    ("answer", "problem"),
    [
        (b"HTTP/1.1 500 Internal Server Error\r\nContent-Length: 2\r\n\r\nno", "answered 500: b'no'"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 19\r\n\r\nTraceback (most rec", "answered with a traceback"),
        (b"HTTP/1.1 400 Bad Request\r\nContent-Length: 2\r\n\r\nno", "an error without a problem document"),
        (b"", "hang: neither an answer nor the end of the connection in time"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 2\r\n\r\nok", "b'content-length' appears twice"),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok..0\r\n\r\n", "a chunk ends with b'..'"),
    ],
)
def test_a_wrong_answer_is_found(answer, problem):
    """A 5xx, a traceback, a hang, and invalid HTTP are findings, each with its input."""
    hang_s = HANG_S if problem.startswith("hang") else http_phase.HANG_S
    with answering(answer) as address:
        outcome = http_phase.run(address, [REQUEST], count=1, seed=SEED, hang_s=hang_s, change=lambda *_: REQUEST)

    assert [True] == [problem in found.problem for found in outcome.findings], outcome.findings
    assert all(found.sent for found in outcome.findings)


def test_a_correct_answer_is_no_finding():
    """A correct answer is counted."""
    with answering(FINE) as address:
        outcome = http_phase.run(address, [REQUEST], count=1, seed=SEED, change=lambda *_: REQUEST)

    assert [] == outcome.findings
    assert {"sent": 1, "200": 1} == dict(outcome.counts)


@contextmanager
def replying(replies):
    """Run a ROUTER socket that sends the replies that `replies` returns for each message; its host:port."""
    stop = threading.Event()
    with zmq.Context() as context, context.socket(zmq.ROUTER) as router:
        router.setsockopt(zmq.LINGER, 0)
        port = router.bind_to_random_port("tcp://127.0.0.1")

        def serve():
            while not stop.is_set():
                if router.poll(10):
                    for message in replies(router.recv_multipart()):
                        router.send_multipart(message)

        thread = threading.Thread(target=serve)
        thread.start()
        yield f"127.0.0.1:{port}"
        stop.set()
        thread.join()


@pytest.mark.parametrize(
    ("replies", "problems"),
    [
        (lambda _: [], ["hang: no reply in time"]),
        (lambda sent: [[*sent[:3], PONG]] * 2, ["a second reply"]),
        (lambda sent: [[*sent[:3], b"\xc1"]], ["an invalid reply (a frame is not msgpack of ours"]),
        (lambda sent: [[*sent[:3], PONG, PONG]], ["a reply without a pending frame, or in a wrong envelope"]),
        (lambda sent: [[*sent[:3], PONG]], []),
    ],
)
def test_a_wrong_reply_is_found(replies, problems):
    """No reply, two replies, a reply in a wrong envelope, and an invalid reply are findings."""
    hang_s = HANG_S if problems == ["hang: no reply in time"] else frame_phase.HANG_S
    with replying(replies) as address:
        outcome = frame_phase.run([address], [PING], count=1, seed=SEED, hang_s=hang_s)

    assert len(problems) == len(outcome.findings)
    assert all(found.problem.startswith(begin) for found, begin in zip(outcome.findings, problems, strict=True))


def test_a_handler_that_raises_is_found(logged):
    """The reply "internal error" is a finding, because a handler raised."""

    async def broken(_request):
        raise ZeroDivisionError

    with serving(broken) as address:
        outcome = frame_phase.run([address], [PING], count=40, seed=SEED)

    assert "internal error: the log has the traceback" in {found.problem for found in outcome.findings}
    assert {"listening", "unexpected exception in a handler"} == {line["event"] for line in logged}
