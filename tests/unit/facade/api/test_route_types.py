"""Tests of facade.api.route_types, and of the errors that a server sends by the rules of a route."""

import json

import pytest

from common.security.tokens import Scope
from facade.api.route_types import TOPICS, Operation, Route, error_response, route_of
from facade.feature_wiring import ROUTES


def test_an_undeclared_method_needs_the_permission_of_get_or_else_of_the_first_method():
    write, read = Operation(print, Scope.WRITE), Operation(print, Scope.READ)
    assert Route(post=write, get=read).scope("POST") is Scope.WRITE
    assert Route(post=write, get=read).scope("PUT") is Scope.READ
    assert Route(post=write, put=read).scope("GET") is Scope.WRITE


def test_verbose_changes_the_scope_only_where_that_is_declared():
    probe = Route(get=Operation(print, None, verbose_scope=Scope.ADMIN))
    assert probe.scope("GET") is None
    assert probe.scope("GET", verbose=True) is Scope.ADMIN
    assert Route(get=Operation(print, Scope.READ)).scope("GET", verbose=True) is Scope.READ


def test_the_topic_of_a_write_selects_no_topics():
    assert Operation(print, Scope.READ, query=TOPICS).selects_topics
    assert not Operation(print, Scope.WRITE, query=TOPICS).selects_topics
    assert not Operation(print, Scope.READ).selects_topics


@pytest.mark.parametrize(
    ("path", "query", "is_shipper"),
    [
        ("/v1/messages", "a=b&msg_field=c", True),
        ("/v1/messages", "no_msg_field=c", False),
        ("/v1/messages", "msg_fields=c", False),
        ("//v1/ingest", "", True),
        ("/nowhere", "", False),
    ],
)
def test_a_shipper_is_known_by_its_path_or_its_own_parameter(path, query, is_shipper):
    assert route_of(ROUTES, path).serves_shipper(query) == is_shipper


@pytest.mark.parametrize(("path", "status"), [("/facade", "failure"), ("/nowhere", 503)])
def test_an_error_of_the_server_has_the_form_of_its_path(path, status):
    headers, body = error_response(ROUTES, path, None, 503, "busy")
    assert json.loads(body)["status"] == status
    assert ("Retry-After", "1") in headers


@pytest.mark.parametrize(
    ("path", "status", "has_pause"),
    [("/api/7/envelope/", 503, False), ("/api/7/envelope/", 429, True), ("/api/0/organizations/a/repos/", 503, True)],
)
def test_a_sentry_sdk_is_asked_to_pause_only_for_its_rate(path, status, has_pause):
    headers, _ = error_response(ROUTES, path, None, status, "busy")
    assert has_pause == ("Retry-After" in dict(headers))
