"""Tests of facade.problem_details: the HTTP status of each error."""

import json

import pytest

from common import errors
from common.errors import OutcomeUnknownError, ThreefoldError
from common.telemetry import request_context
from facade import problem_details


def test_every_status_for_clients_belongs_to_an_error_of_ours():
    """The table has all statuses that clients get, and only errors of the error tree."""
    assert {400, 401, 403, 404, 409, 412, 413, 415, 421, 422, 429, 503} == set(problem_details.STATUS.values())
    assert all(issubclass(kind, ThreefoldError) for kind in problem_details.STATUS)


def test_a_problem_of_v1_is_that_of_rfc_9457():
    """It has a type URI, a numeric status and a detail; `message` repeats the detail."""
    kind = problem_details.type_of(OutcomeUnknownError("id", "no reply"))
    with request_context.use(None):
        members = json.loads(problem_details.body(503, "a sentence", path="/v1/messages", kind=kind))

    assert {
        "type": "urn:problem-type:threefold:outcome-unknown",
        "title": "Service Unavailable",
        "status": 503,
        "detail": "a sentence",
        "message": "a sentence",
    } == members


def test_a_problem_of_facade_is_that_of_the_first_version():
    """Clients of `/facade` have parsed `status: failure` from the first version on."""
    with request_context.use(None):
        members = json.loads(
            problem_details.body(503, "a sentence", path="/facade", kind=problem_details.TYPE + "overload")
        )

    assert {
        "type": "about:blank",
        "title": "Service Unavailable",
        "status": "failure",
        "message": "a sentence",
    } == members


def test_a_refusal_asks_for_no_pause_if_the_client_does_not_retry():
    assert b"Retry-After" not in problem_details.refusal("/api/7/envelope/", {}, "too many", 0)


def test_a_refusal_is_a_complete_response_that_keeps_the_connection():
    """It has its length, Retry-After, the problem document, and the request id that the client sent."""
    sent = {"HOST": "x", "X_REQUEST_ID": "mine"}
    head, _, body = problem_details.refusal("/v1/messages", sent, "too many").partition(b"\r\n\r\n")
    headers = dict(line.split(": ", 1) for line in head.decode().split("\r\n")[1:])

    assert {"Content-Length": str(len(body)), "Retry-After": "1", "X-Request-ID": "mine"}.items() <= headers.items()
    assert problem_details.MEDIA_TYPE == headers["Content-Type"]
    assert "too many" == json.loads(body)["message"]
    assert "mine" == json.loads(body)["request_id"]
    assert headers.get("Connection") is None


@pytest.mark.parametrize(
    ("error", "status"),
    [
        (errors.QuerySizeError("too large"), 400),
        (errors.TableLimitError("too large"), 400),
        (errors.CostlyQueryError("too slow"), 400),
        (errors.NotErasableError("protected"), 403),
        (errors.KeyConflictError("used"), 422),
        (errors.OverloadError("busy"), 503),
        (errors.StoreError("broken"), 500),
    ],
)
def test_the_status_tells_a_client_whether_a_retry_can_help(error, status):
    assert status == problem_details.status_of(error)


def test_a_refusal_at_the_first_route_has_its_older_form():
    assert (
        json.loads(problem_details.refusal("/facade", {}, "too many").partition(b"\r\n\r\n")[2])["status"] == "failure"
    )
