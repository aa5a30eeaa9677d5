"""Every door shows the same errors, services and hosts, whichever way the lines came."""

import csv
import json
import time
from collections import Counter

import mcp
import pytest
import urllib3
from anyio.from_thread import start_blocking_portal

from scripts.launcher.background_processes import ROOT
from tests.stack.machine import HOST, NEEDS
from tests.stack.scenes import ERRORS, REFUSED_ORDERS, REQUESTS, SERVICES
from tests.stack.ways import WAYS
from tests.support import commands
from tests.support.page import CHROMIUM, chromium, downloaded, errors_of, expect, search, texts, url

pytestmark = pytest.mark.needs(*NEEDS)
each_way = pytest.mark.parametrize("way", WAYS)

BY_SERVICE = Counter(incident.service for incident in ERRORS)
TABLE = "| stats count() as n by @service, @host | sort @service"
ROWS = [[service, HOST, count] for service, count in sorted(BY_SERVICE.items())]


def errors(way):
    return f"way={way} level>=error"


def assert_are_the_errors(found):
    """Each text is one of the staged errors, and each of those is there once."""
    incidents = [[incident.text for incident in ERRORS if incident.text in text] or [text] for text in found]
    assert sorted([incident.text] for incident in ERRORS) == sorted(incidents)


def get(stack, path, **parameters):
    with urllib3.PoolManager(timeout=60) as pool:
        response = pool.request("GET", stack.url + path, fields=parameters)
    assert 200 == response.status, response.data
    return response.json()


def get_all(stack, name, **parameters):
    """The messages or counts of all pages. On a busy machine, even a short page may end early."""
    while True:
        page = get(stack, f"/v1/{name}", **parameters)
        yield from page[name]
        if page["next"] is None:
            return
        parameters["after"] = page["next"]


def logql_lines(stack, query):
    streams = get(stack, "/loki/api/v1/query_range", query=query, limit=1_000)["data"]["result"]
    return [entry[1] for stream in streams for entry in stream["values"]]


def logql_counts(stack, query, *labels):
    """Sorted rows with the values of the labels, and the number of lines."""
    metric = f"sum by ({', '.join(labels)}) (count_over_time({query} [1h]))"
    result = get(stack, "/loki/api/v1/query", query=metric, time=time.time_ns())["data"]["result"]
    return sorted(
        [*(series["metric"].get(label, "") for label in labels), int(series["value"][1])] for series in result
    )


@each_way
def test_http(stack, way):
    assert_are_the_errors(message["msg"] for message in get_all(stack, "messages", q=errors(way)))
    steps = get_all(stack, "counts", q=errors(way), step="all", by="@service")
    assert BY_SERVICE == sum((Counter(step["by"]) for step in steps), Counter())
    assert ROWS == get(stack, "/v1/table", q=f"{errors(way)} {TABLE}")["rows"]


@each_way
def test_command_line(stack, way):
    messages = commands.objects(stack.threefold("-o", "ndjson", "read", errors(way)))
    assert_are_the_errors(message["msg"] for message in messages)
    steps = commands.objects(stack.threefold("-o", "ndjson", "count", errors(way), "--by", "@service"))
    assert BY_SERVICE == sum((Counter(step["by"]) for step in steps), Counter())
    header, *rows = csv.reader(stack.threefold("query", "-o", "csv", f"{errors(way)} {TABLE}").splitlines())
    assert ["@service", "@host", "n"] == header
    assert ROWS == [[service, host, int(count)] for service, host, count in rows]


@each_way
def test_python_client(stack, way):
    assert_are_the_errors(stack.texts(errors(way)))
    [step] = stack.client.count(errors(way), by="@service", step="all").steps
    assert BY_SERVICE == step.by
    assert ROWS == stack.client.table(f"{errors(way)} {TABLE}").rows


@each_way
def test_requests_have_their_status_and_duration(stack, way):
    statuses = Counter(str(status) for _, status in REQUESTS)
    assert statuses == dict(stack.rows(f"way={way} @service=nginx status=* | stats count() by status"))
    assert [["/api/report", 1]] == stack.rows(f"way={way} took_ms>500 | stats count() by path")


@each_way
def test_logql(stack, way):
    query = f'{{way="{way}"}} | detected_level=~"error|fatal|critical"'
    assert_are_the_errors(logql_lines(stack, query))
    assert ROWS == logql_counts(stack, query, "service_name", "host")


@each_way
def test_grafanas_variables_list_the_services_and_hosts(stack, way):
    for label, values in {"service_name": sorted(SERVICES), "host": [HOST]}.items():
        assert values == get(stack, f"/loki/api/v1/label/{label}/values", query=f'{{way="{way}"}}')["data"]


@each_way
def test_logql_filters_see_what_the_program_wrote(stack, way):
    """They find a number in JSON, but not the name of the file error.log."""
    api = f'{{way="{way}", service_name="api", host="{HOST}"}}'
    assert [["acme", REFUSED_ORDERS]] == logql_counts(stack, f'{api} |= "503" | json | status="503"', "customer")
    [line] = logql_lines(stack, f'{api} |= "error"')
    assert "runtime error" in line


@pytest.mark.parametrize(
    ("way", "label", "ending"),
    [
        ("files", "filename", "/var/log/billing/error.log"),
        ("docker", "container", "site-billing-1"),
        ("kubelet", "namespace", "prod"),
        ("kubelet", "pod", "billing-7d9f8b6c54-x2kqp"),
        ("kubelet", "container", "main"),
    ],
)
def test_logql_has_the_labels_that_the_collector_knows(stack, way, label, ending):
    billing = f'way="{way}", service_name="billing"'
    [[value, count]] = logql_counts(stack, f"{{{billing}}}", label)
    assert value.endswith(ending)
    assert count == len(logql_lines(stack, f'{{{billing}, {label}="{value}"}}'))


def test_mcp(stack):
    program, *arguments = commands.command(stack.host, "mcp")
    agent = mcp.Client(mcp.StdioServerParameters(command=program, args=arguments, cwd=ROOT))

    def ask(tool, query):
        [content] = portal.call(agent.call_tool, tool, {"query": query}).content
        return json.loads(content.text)["data"]

    with start_blocking_portal() as portal, portal.wrap_async_context_manager(agent):
        for way in WAYS:
            assert ROWS == ask("table", f"{errors(way)} {TABLE}")["rows"], way
            # All errors together exceed the size of one result.
            results = [ask("search", f"{errors(way)} @service={service}") for service in BY_SERVICE]
            assert_are_the_errors(message["msg"] for result in results for message in result["messages"])


@pytest.fixture(scope="module")
def browser():
    with chromium() as started:
        yield started


@pytest.fixture
def page(browser):
    with browser.new_page() as tab:
        yield tab


@pytest.mark.needs(CHROMIUM)
def test_page(stack, page):
    failures = errors_of(page)
    page.goto(url(stack.host, q="way=none"))
    way = "kubelet"  # It has the most fields. The page asks what `test_http` asks for every way.
    search(page, errors(way))
    expect(page.locator(".total b")).to_have_text(str(len(ERRORS)))
    expect(texts(page).filter(has_text="http: panic serving")).to_have_count(1)
    assert_are_the_errors(message["msg"] for message in commands.objects(downloaded(page, "NDJSON")))

    search(page, f"{errors(way)} {TABLE}")
    expect(page.locator(".grid td")).to_have_text([str(cell) for row in ROWS for cell in row])
    assert [] == failures


@pytest.mark.needs(CHROMIUM)
def test_the_page_lists_the_kinds_of_errors_and_rows_lead_with_their_cause(stack, page):
    kinds = page.locator(".error-kind")
    for way in ("files", "otlp"):  # one that is collected, and one that is pushed
        page.goto(url(stack.host, q=f"way={way}", view="errors"))
        expect(kinds.filter(has_text="upstream prematurely closed")).to_contain_text("nginx")
        failed_requests = list(get_all(stack, "messages", q=f"way={way} status=5* -level>=error"))
        assert len(failed_requests) >= REFUSED_ORDERS, way
        assert len(ERRORS) + len(failed_requests) == sum(map(int, kinds.locator("b").all_text_contents())), way

    kinds.filter(has_text="shop.py:report").get_by_role("link").click()
    expect(page.locator(".culprit")).to_contain_text("shop.py")
    page.get_by_role("link", name="List them").click()
    expect(page.get_by_role("searchbox")).to_be_visible()
    row = "sqlite3.OperationalError: no such table: sales at shop.py:report"
    expect(texts(page)).to_contain_text([row])
    assert row in commands.on_terminal(stack.host, "read", page.get_by_role("searchbox").input_value())
