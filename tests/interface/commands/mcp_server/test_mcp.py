"""`threefold mcp` as a process, asked by the SDK's own client about the log of a real host."""

import json
import sys
from datetime import UTC, datetime, timedelta
from urllib.parse import parse_qsl, urlsplit

import mcp
import pytest
from anyio.from_thread import start_blocking_portal

from scripts.client import Client
from scripts.launcher.background_processes import ROOT
from scripts.mcp_server.size_limited_results import RESULT_BYTES
from tests.support import page_cases as cases
from tests.support.commands import command, run, url
from tests.support.host import running_host
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

SETTINGS = '[topics.other]\n[notify.ops]\nkind = "webhook"\nurl = "{url}"\n'


class Agent:
    """Calls tools, and records the bytes of each result as it was sent."""

    def __init__(self, portal, client):
        self.portal, self.client, self.sizes = portal, client, []

    def call(self, tool, arguments, *, is_error):
        result = self.portal.call(self.client.call_tool, tool, arguments)
        self.sizes.append(len(result.model_dump_json().encode()))
        [content] = result.content
        assert result.is_error == is_error, content.text
        assert len(content.text.encode()) <= RESULT_BYTES
        return content.text

    def ask(self, tool, **arguments):
        return json.loads(self.call(tool, arguments, is_error=False))

    def assert_within_budget(self):
        assert len(self.sizes) <= 4
        assert sum(self.sizes) <= 20_000


@pytest.fixture(scope="module")
def now():
    return datetime.now(UTC)


@pytest.fixture(scope="module")
def receiver():
    with Receiver() as listening:
        yield listening


@pytest.fixture(scope="module")
def log(tmp_path_factory, now, receiver):
    """A host with the three incidents."""
    with running_host(tmp_path_factory.mktemp("mcp"), SETTINGS.format(url=receiver.url)) as host:
        cases.store_slow_endpoint(url(host), now, 10_000)
        cases.store_deploy(url(host), now, 2_000)
        cases.store_requests(url(host), now)
        yield host


@pytest.fixture(scope="module")
def session(log):
    program, *arguments = command(log, "--url", url(log).replace("//", "//agent:secret@"), "mcp")
    client = mcp.Client(mcp.StdioServerParameters(command=program, args=arguments, cwd=ROOT))
    with start_blocking_portal() as portal, portal.wrap_async_context_manager(client):
        yield portal, client


@pytest.fixture
def agent(session):
    return Agent(*session)


@pytest.fixture
def client(log):
    with Client(url(log), topic="other") as client:
        yield client


def linked(result):
    return dict(parse_qsl(urlsplit(result["link"]).query))


def test_which_endpoint_became_slow_and_since_when(agent, now):
    """Learn the fields, chart the duration by endpoint, and ask for the first slow request."""
    assert {"path", "request_time"} <= {field["name"] for field in agent.ask("fields")["data"]["fields"]}

    chart = agent.ask("table", query="request_time=* | stats p50(request_time) by @shape(path)", step="30m")
    medians = {}
    for _, endpoint, median in chart["data"]["rows"]:
        medians.setdefault(endpoint, []).append(median)
    [slow] = [endpoint for endpoint, series in medians.items() if series[-1] > 5 * series[0]]

    onset = agent.ask("table", query=f"path={slow} request_time>{5 * medians[slow][0]} | stats min(@time)")
    [[since]] = onset["data"]["rows"]
    assert slow == "/api/orders/*"
    assert abs(now - cases.SLOW_SINCE - datetime.fromisoformat(since)) < timedelta(minutes=1)
    assert chart["left_out"] == []
    assert linked(chart) == {"q": "request_time=* | stats p50(request_time) by @shape(path)", "step": "30m"}
    agent.assert_within_budget()


def test_which_kinds_of_errors_are_new(agent, now):
    new = agent.ask("patterns", query="level>=error", new_since="1h")
    frequent, rare = new["data"]["patterns"]
    assert frequent["pattern"] == "column discount_code of order <*> is missing"
    assert frequent["messages"] == 34
    messages = agent.ask("search", query=rare["query"])["data"]["messages"]
    assert ["cannot parse the price list" in message["msg"] for message in messages] == [True] * 5
    assert linked(new).items() >= {"view": "patterns", "new": "1"}.items()
    assert now - timedelta(hours=1) < datetime.fromisoformat(linked(new)["from"]) < now - cases.DEPLOY
    agent.assert_within_budget()


def test_one_request_is_followed_through_four_services(agent):
    [declined] = agent.ask("search", query="declined")["data"]["messages"]
    request = agent.ask("search", query=declined["fields"]["X-Request-ID"], oldest_first=True)
    assert [message["msg"] for message in request["data"]["messages"]] == cases.REQUEST_STEPS
    assert request["left_out"] == []
    agent.assert_within_budget()


def test_all_tools_are_read_only(agent):
    tools = agent.portal.call(agent.client.list_tools).tools
    names = "search", "context", "fields", "table", "patterns", "compare", "sources", "alerts", "changes"
    names += "errors", "error"
    assert {tool.name: tool.annotations.read_only_hint for tool in tools} == dict.fromkeys(names, True)


def test_compare_names_what_slow_requests_have_in_common(agent):
    findings = agent.ask("compare", query="request_time>0.5", since="80m")["data"]["findings"]
    assert findings[0]["value"] == "/api/orders/*"


def test_context_keeps_the_nearest_neighbours_in_order(agent, client, log):
    """Only the message itself is shown at length. The link has no credentials."""
    texts = [f"trace {number} " + "frame " * 500 for number in range(41)]
    middle = client.send_many(texts)[20].id
    result = agent.ask("context", id=middle, lines=20, query="frame")
    offsets = {near["offset"]: int(near["msg"].split()[1]) - 20 for near in result["data"]["neighbours"]}
    assert list(offsets) == list(offsets.values()) == sorted(offsets)
    assert {-3, -2, -1, 1, 2, 3} <= offsets.keys() <= set(range(-9, 10))
    assert result["data"]["message"]["msg"] == texts[20]
    assert result["link"] == f"{url(log)}/?q=frame&id={middle}"


@pytest.mark.parametrize("limit", [30, 1_000])
def test_a_search_continues_without_a_gap_where_its_limit_or_its_size_ended_it(agent, log, limit):
    pages = [agent.ask("search", query="@service=cart", limit=limit)]
    while after := pages[-1].get("next"):
        pages.append(agent.ask("search", query="@service=cart", limit=limit, after=after))
    with Client(url(log)) as client:
        expected = [message.id for message in client.read("@service=cart", newest_first=True)]
    assert [message["id"] for page in pages for message in page["data"]["messages"]] == expected
    assert bool(pages[0]["left_out"])
    assert pages[-1]["left_out"] == []


@pytest.mark.parametrize(
    ("tool", "arguments"),
    [
        ("table", {"query": "| stats count() by path", "limit": 3}),
        ("table", {"query": "| stats count() by msg", "limit": 1_000}),
        ("patterns", {"limit": 1}),
        ("fields", {"name": "path"}),
    ],
)
def test_a_list_that_was_cut_says_so(agent, tool, arguments):
    assert agent.ask(tool, **arguments)["left_out"]


def test_a_topic_narrows_the_result_and_its_link(agent, client):
    client.send("cart emptied")
    result = agent.ask("table", query="cart | stats count()", topic="other")
    assert result["data"]["rows"] == [[1]]
    assert linked(result) == {"q": "cart | stats count()", "topic": "other"}


def test_only_firing_rules_are_listed(agent, client):
    client.put_alert("quiet", "meltdown", notify="ops")
    client.put_alert("hot", "overheated", notify="ops", by="rack", above=1, window="1d")
    client.send_many([("overheated", {"rack": rack}) for rack in range(12)] * 3)
    eventually(lambda: client.alert("hot")["firing"] == 12 and client.alert("quiet")["state"] == "ok")
    result = agent.ask("alerts")
    [rule] = result["data"]["alerts"]
    assert rule["name"] == "hot"
    assert rule["above"] == 1
    assert rule["firing"] == 12
    assert len(rule["groups"]) == 10
    assert result["left_out"]
    assert len(agent.ask("alerts", name="hot")["data"]["groups"]) == 12


def test_a_suggestion_is_passed_on(agent):
    assert "a OR b" == agent.ask("search", query="a or b")["data"]["suggestion"]
    assert "a OR b | stats count()" == agent.ask("table", query="a or b | stats count()")["data"]["suggestion"]


def test_a_search_for_an_address_tells_of_the_urls_that_have_it(agent, client):
    client.send_many([("signup of ada@example.org", {}), ("GET /in?email=ada%40example.org", {})])
    data = agent.ask("search", query="ada@example.org", topic="other")["data"]
    assert 1 == len(data["messages"])
    assert "(ada@example.org OR ada%40example.org)" == data["suggestion"]


def test_a_hint_is_passed_on(agent):
    assert "servce" in agent.ask("search", query="servce=shop", since=None)["data"]["hint"]


@pytest.mark.parametrize(
    ("tool", "arguments", "advice"),
    [
        ("search", {"query": "(disk"}, "parenthesis"),
        ("search", {"q": "disk"}, "query"),
        ("search", {"since": "soon" * 9_000}, "1h"),
        ("search", {"limit": 5_000}, "1000"),
        ("table", {"query": "| stats average(request_time)"}, "mean("),
        ("table", {"query": "| stats count()", "step": "often"}, "5m"),
        ("erase", {}, "search"),
    ],
)
def test_an_error_shows_what_is_right(agent, tool, arguments, advice):
    assert advice in agent.call(tool, arguments, is_error=True)


def test_without_the_sdk_the_command_names_the_extra(log, monkeypatch):
    monkeypatch.delitem(sys.modules, "scripts.mcp_server.server", raising=False)
    monkeypatch.setitem(sys.modules, "mcp.server.mcpserver", None)
    ended = run(log, "mcp")
    assert ended.returncode == 1
    assert ended.stdout == ""
    assert "`mcp` extra" in ended.stderr
    assert "'mcp>=" in ended.stderr


def test_an_error_with_a_new_code_is_reported_and_listed_as_a_kind(agent, client, log, receiver):
    node = "{}\n    at call (/app/bank.js:9:11)"
    python = (
        'Traceback (most recent call last):\n  File "/app/bank.py", line 9, in call\n    answer.raise_for_status()\n'
        "httpx.HTTPStatusError: {} for url 'https://bank.example/pay'"
    )
    traces = {
        "socket": (node.format("Error: connect {} 192.0.2.7:443"), "ETIMEDOUT", "ECONNREFUSED"),
        "dns": (node, "Error: read ECONNRESET", "Error: getaddrinfo ENOTFOUND bank.example"),
        "axios": (node.format("AxiosError: Request failed with status code {}"), 404, 401),
        "httpx": (python, "Client error '404 Not Found'", "Server error '502 Bad Gateway'"),
    }

    def reported():
        notifications = [entry for request in receiver.requests[:] for entry in request.notifications]
        return [entry["group"]["job"] for entry in notifications if "job" in entry["group"]]

    for job, (trace, known, _) in traces.items():
        client.send(trace.format(known), job=job)
    run(log, "alerts", "add", "codes", "job=*", "--new", "30d", "--by", "job", "--notify", "ops")
    for job, (trace, *codes) in traces.items():
        client.send_many((trace.format(code), {"job": job}) for code in codes)
    eventually(lambda: len(reported()) >= len(traces))

    assert sorted(traces) == sorted(reported())
    kinds = agent.ask("patterns", query="job=*", by="kind")["data"]["patterns"]
    assert ["exception"] * 8 == [kind["category"] for kind in kinds]
    run(log, "alerts", "remove", "codes")
