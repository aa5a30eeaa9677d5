"""What other clients get while slow queries run."""

from urllib.parse import urlencode

import pytest

from facade.api import running_queries
from facade.query.client.table_queries import fetch_table

TABLE, LOGQL = "timeout | stats count()", 'sum(count_over_time({app="web"}[1m]))'
FORM = {"Content-Type": "application/x-www-form-urlencoded"}


@pytest.mark.sampled
@pytest.mark.parametrize("method", ["GET", "POST"])
@pytest.mark.parametrize(("route", "name", "text"), [("/v1/table", "q", TABLE), ("/loki/api/v1/query", "query", LOGQL)])
def test_the_status_lists_a_query_only_while_it_runs_long(system, monkeypatch, method, route, name, text):
    http, seen = system.http(), []

    def watched(*arguments, **options):
        for long_s in (3_600, 0):
            monkeypatch.setattr(running_queries, "LONG_S", long_s)
            seen.append(http.simulate_get("/v1/cluster").json.get("queries"))
        return fetch_table(*arguments, **options)

    for module in ("facade.query.client.table_queries", "facade.loki.logql.node_access"):
        monkeypatch.setattr(f"{module}.fetch_table", watched)
    given = {"body" if method == "POST" else "query_string": urlencode({name: text})}
    assert http.simulate_request(method, route, headers=FORM, **given).status_code == 200

    early, [listed], *_ = seen
    assert early is None
    assert listed["route"] == route
    assert listed["query"] == text
    assert "queries" not in http.simulate_get("/v1/cluster").json
