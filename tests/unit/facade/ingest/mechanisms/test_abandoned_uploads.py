"""The retry of a batch whose client has timed out is not stored again, and gets the response that the client missed."""

from functools import partial

import falcon
import pytest
from falcon import testing

from common.errors import OverloadError
from facade.client_disconnects import PEER
from facade.ingest.api.abandoned_uploads import RESPONSE_BYTES, SMALLEST_BYTES, AbandonedUploads
from facade.ingest.sending.repeated_requests import REMEMBER_S
from tests.support.facade import ManualScheduler
from tests.support.facades.faulty_nodes import GONE, WAITS, StubPeer


class Facade:
    """Has room for two responses. Storing takes until `nodes_answer` is set, and `stores` counts how often it began."""

    def __init__(self):
        self.scheduler = ManualScheduler()
        self.uploads = AbandonedUploads(3 * RESPONSE_BYTES)
        self.nodes_answer = self.scheduler.event()
        self.nodes_answer.set()
        self.stores = 0

    def post(self, peer, *, text="a", query="", token="", has_keys=True):
        body = text.encode().rjust(SMALLEST_BYTES)
        request = testing.create_req(method="POST", path="/v1/messages", query_string=query, body=body)
        request.env[PEER] = peer
        request.context.update({"client": token, "topics": None})
        response = falcon.Response()

        def store():
            self.stores += 1
            start = request.bounded_stream.read(10)
            if not self.nodes_answer.is_set():
                self.nodes_answer.wait()
            assert start + request.bounded_stream.read() == body
            response.data = b"stored"
            return (lambda: b"replayed") if has_keys else None

        self.uploads.serve(request, response, store, self.scheduler)
        return response.data

    def begin(self, peer, **options):
        self.nodes_answer.clear()
        future = self.scheduler.started(partial(self.post, peer, **options))
        self.scheduler.sleep(0.0)
        return future


@pytest.fixture
def facade():
    facade = Facade()
    yield facade
    facade.scheduler.close()


def test_a_response_is_kept_until_a_client_has_waited_for_it(facade):
    responses = [facade.post(peer) for peer in (GONE, GONE, WAITS, WAITS, WAITS)]

    assert responses == [b"stored", b"replayed", b"replayed", b"stored", b"stored"]


def test_a_retry_is_refused_while_the_abandoned_upload_runs_and_that_is_not_disturbed(facade):
    abandoned = facade.begin(GONE)
    with pytest.raises(OverloadError, match="earlier attempt"):
        facade.post(WAITS)
    facade.nodes_answer.set()
    facade.scheduler.wait(abandoned)

    assert facade.post(WAITS) == b"replayed"
    assert facade.stores == 1


@pytest.mark.parametrize(
    ("first", "second", "text"),
    [(WAITS, WAITS, "a"), (GONE, WAITS, "b"), (GONE, StubPeer(gone=True, patient=False), "a")],
    ids=["nobody has left", "another body", "a client that never waits"],
)
def test_other_requests_are_not_refused(facade, first, second, text):
    uploads = [facade.begin(first), facade.begin(second, text=text)]
    facade.nodes_answer.set()

    assert [facade.scheduler.wait(upload) for upload in uploads] == [b"stored", b"stored"]


@pytest.mark.parametrize("difference", [{"text": "b"}, {"query": "topic=audit"}, {"token": "other"}])
def test_a_request_that_differs_is_no_retry(facade, difference):
    facade.post(GONE)

    assert facade.post(WAITS, **difference) == b"stored"


def test_a_batch_without_keys_is_stored_again(facade):
    facade.post(GONE, has_keys=False)

    assert facade.post(WAITS, has_keys=False) == b"stored"


def test_the_oldest_responses_make_room_and_all_expire(facade):
    for text in "abc":
        facade.post(GONE, text=text)
    assert facade.post(WAITS, text="a") == b"stored"
    assert facade.post(WAITS, text="b") == b"replayed"

    facade.scheduler.now_s += REMEMBER_S
    assert facade.post(WAITS, text="c") == b"stored"
