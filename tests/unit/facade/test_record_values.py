"""Nodes of 0.8.0 never answer a request with a derived value, and rules with one wait for the upgrade."""

import json

import msgpack
import pytest
from msgspec.structs import replace

from common.alerts import title_templates
from common.alerts.evaluator_protocol import Match, Watch
from common.protocol import codec
from common.protocol.admin import Inspect
from common.protocol.requests_and_replies import BaseScan, Code, failure
from common.protocol.search import NO_SEARCH
from common.query.ingestion_drop_queries import parse_drop
from common.query.message_matching import DecodedMessage
from common.query.parser import parse, parse_table
from common.query.protocol.search import encoded_search, uses_record_values
from common.query.protocol.summary_requests import Count, Sample, Survey
from common.query.protocol.tables import Tabulate, decoded_plan, encoded_plan
from facade.alerts import validation
from facade.alerts.schema import AlertRequest
from tests.support.facade import MESSAGES, NODES

RELEASE = "@record(release)"
RULES = [
    {"query": "@record(status) >= 500"},
    {"query": f"> | math len({RELEASE}) as n | where n>3"},
    {"query": "level>=error", "by": RELEASE, "new": "30d"},
    {"query": "| stats distinct(@record(user)) as n | where n>5", "window": "5m"},
    {"query": "| stats count() if (@record(status) >= 500) as n | where n>5", "window": "5m"},
]


def has_flag(request):
    return "record_values" in msgpack.unpackb(codec.encode(request))


def run_0_8_0(system, address):
    """Let a node lack the feature, and refuse what its release cannot decode."""
    handle = system.transport._handlers[address]

    async def as_earlier(request):
        if isinstance(request, BaseScan) and (has_flag(request) or uses_record_values(request.search)):
            return failure(Code.INVALID, "Object contains unknown field `record_values`")
        reply = await handle(request)
        return replace(reply, features=()) if isinstance(request, Inspect) else reply

    system.transport._handlers[address] = as_earlier


@pytest.mark.parametrize("name", [RELEASE, "release"])
def test_only_requests_that_name_a_derived_value_have_the_flag(name):
    requests = [
        Count(step_ms=1_000, by=("host", name)),
        Count(step_ms=1_000, group=(name,)),
        Survey(name=name),
        Sample(names=(name,)),
        Tabulate(plan=encoded_plan(parse_table(f"| stats distinct({name})").plan)),
        Match(watches=(Watch(position="now", search=NO_SEARCH, by=(name,)),)),
    ]
    assert list(map(has_flag, requests)) == [name == RELEASE] * len(requests)


def test_a_search_with_a_derived_value_in_a_stage_has_its_own_tag():
    tree = encoded_search(parse(f"> | math len({RELEASE}) as n")).tree
    assert json.loads(tree)[0] == "pipeline with record values"


def test_a_plan_has_no_subject_that_would_stop_the_evaluator_of_0_8_0():
    """That release can decode a name, but not the number of a new subject."""
    plan = parse_table("| stats count() if (@record(status) >= 500 OR @record(user) = *)").plan
    encoded = encoded_plan(plan)

    assert '["compare","\\u0000@record(status)",' in encoded
    assert '["contains","\\u0000@record(user)",' in encoded
    assert decoded_plan(encoded) == plan
    assert has_flag(Tabulate(plan=encoded_plan(parse_table("| stats count() if (@record(user) = *) as n").plan)))


def test_an_upgraded_node_answers_or_else_the_error_says_why(system, http):
    parameters = {"step": "all", "by": RELEASE}
    run_0_8_0(system, NODES[0])
    run_0_8_0(system, NODES[1])
    assert http.simulate_get("/v1/counts", params=parameters).status_code == 200

    run_0_8_0(system, NODES[2])
    refused = http.simulate_get("/v1/counts", params=parameters)
    assert (refused.status_code, refused.json["type"]) == (503, "urn:problem-type:threefold:not-upgraded")


@pytest.mark.parametrize("body", RULES, ids=str)
def test_the_stored_search_of_a_rule_names_its_derived_values(body):
    """So 0.8.0 cannot evaluate the rule at all, and its nodes still answer the other watches of a request."""
    rule = validation.rule("r", AlertRequest(**body), None, has_topics=False)
    assert uses_record_values(rule.search)
    assert not has_flag(Match(watches=(Watch(position="now", search=rule.search, by=rule.by),)))


@pytest.mark.parametrize("outdated", [NODES[1], MESSAGES])
def test_rules_are_refused_until_every_host_is_upgraded(system, outdated):
    http = system.http(destinations={"ops": "webhook"})

    def put(name, body):
        return http.simulate_put(f"/v1/alerts/{name}", json={**body, "notify": ["ops"]})

    assert put("before", RULES[0]).status_code == 201
    run_0_8_0(system, outdated)
    for body in (*RULES, {"query": "level>=error", "title": f"{{{RELEASE}}}: {{error}}"}):
        refused = put("new", body)
        assert refused.status_code == 400
        assert outdated in refused.json["message"]
    assert put("plain", {"query": "level>=error"}).status_code == 201


def test_a_drop_can_test_a_derived_value():
    condition = parse_drop("@record(status) < 400 -@record(environment) = production", has_topics=False)
    assert DecodedMessage("", '{"res.statusCode":200,"env":"staging"}').satisfies(condition)
    assert not DecodedMessage("", '{"res.statusCode":200,"env":"production"}').satisfies(condition)


@pytest.mark.parametrize("query", ["-@record(environment)=production", "NOT @record(status)>=500"])
def test_a_negated_drop_without_spaces_spares_what_its_author_meant_to_keep(query):
    condition = parse_drop(query, has_topics=False)
    assert DecodedMessage("", '{"status":200,"env":"staging"}').satisfies(condition)
    assert not DecodedMessage("", '{"status":500,"env":"production"}').satisfies(condition)


def test_a_title_names_a_missing_value():
    assert title_templates.filled(f"{{{RELEASE}}} fails", {RELEASE: None}) == "(no release) fails"
