"""A first guess gets one corrected query, which is valid and needs no further correction."""

import math
import re

import pytest

from facade.query.advisor import field_and_value_lookups, suggestions
from facade.query.advisor.rewriting import ambiguities, field_name_guessing, rewrite_rules
from scripts.launcher.background_processes import ROOT

RECORDS = [
    {"_msg": "GET /a", "app": "nginx", "hostname": "web-1", "path": "/a", "status": 502, "request_time": 1.5},
    {"_msg": "GET /a", "app": "nginx", "path": "/a", "status": 200, "client": "10.0.0.1", "class": "2xx"},
    {
        "_msg": "done",
        "service": "api",
        "level": "info",
        "path": "/api/pay",
        "took_ms": 1200,
        "user": "ann",
        "dur": "2s",
    },
    {"_msg": "ERROR disk full, timeout", "app": "api", "user": "bob", "collector.service": "nextcloud"},
    {"_msg": "connection not found at db:5432 for rhost=10.0.0.7 (user:ann, exit code -9", "app": "shop"},
]
ROWS = [*rewrite_rules.WHOLE_QUERY, *rewrite_rules.STAGES, *rewrite_rules.CONDITIONS, *rewrite_rules.COLUMNS]
# A suggestion after ⇒ is run, and one after ≈ is only offered.
GUESSES = r"""
service:nginx @http.status_code:>=500 ⇒ @service=nginx status>=500
source:api status:(error OR warn) ⇒ @service=api level=(error, warn)
-level:info host:web-* ⇒ -level=info @host=web-*
status:[500 TO 599] AND NOT path:\/a ⇒ (status>=500 status<=599) AND NOT path=/a
status:(4xx OR 5xx) ⇒ status=(4*, 5*)
message:"disk full" and level: error ⇒ "disk full" AND level=error
path:pay @duration_ms:>1s ≈ path=*pay* took_ms>1000
level:error db:5432 ⇒ level=error db:5432
service!=api ⇒ @service!=api
levl>=error ⇒ level>=error
request_time > 500ms ⇒ request_time>0.5
staus = 5xx or level = 'error' ⇒ status=5* OR level="error"
status not in (200, 404) ≈ status!=(200, 404)
no such file or directory ≈ "no such file or directory"
user not in sudoers ≈ "user not in sudoers"
not found, computing it ≈ "not found, computing it"
lease not held anymore ≈ "lease not held anymore"
KeyError: 'bank' ≈ KeyError: "bank"
@shape(path)!=(a,b) ⇒ (@shape(path)!=a @shape(path)!=b)
service:shpo ⇒ @service=shop
service:nginx latency>1s ≈ @service=nginx request_time>1
service:shop latency>1s ≈ @service=shop latency>1s
| stats latest(_time) ⇒ | stats last(@time)
timeout not cron ⇒ timeout NOT cron
level>=error | where took > 500 ≈ level>=error | where took_ms>500
{job="nginx"} != "x" |~ `\d+` | json | status >= 500 ⇒ @service=nginx -msg=*"x"* msg~"\d+" status>=500
{service_name=~".+"} | detected_level=~"error|fatal" ⇒ level=(error, fatal)
sum by (service) (count_over_time({level="error"}[1h])) ⇒ level=error | stats count() as count by @service
topk(3, sum(rate({app="a"} | json [5m])) by (path)) ⇒ app=a | stats rate() as rate by path | sort rate desc | limit 3
quantile_over_time(0.95, {app="api"} | unwrap took_ms [5m]) ≈ @service=api | stats p95(took_ms) as value by bin(5m)
_time:5m | stats by (_time:1m) count() n | sort by (n desc) ⇒ | stats count() as n by bin(1m) | sort by (n desc)
index=main sourcetype=nginx | stats count by uri | head ≈ @service=nginx | stats count by path | limit 10
| stats count if (5xx) by service | sort service ⇒ | stats count if (status=5*) by @service | sort @service
disk | table _time host message ⇒ disk | fields @time, @host, msg
select * from logs where message like '%disk%' order by ts desc limit 5; ⇒ "disk" | sort @time desc | limit 5
SELECT user, COUNT(*) n FROM logs GROUP BY user HAVING count(*) > 1 ⇒ | stats COUNT(*) as n by user | where n > 1
select date_trunc('hour', ts) as h, avg(took_ms) from logs group by 1 ⇒ | stats avg(took_ms) by bin(1hour) as h
select distinct path from logs ⇒ | stats count() as count by path
(user:ann, exit ⇒ "(user:ann, exit"
exit code -9 ⇒ "exit code -9"
"""
LOOKALIKES = [
    {"_msg": "disk time-out uid=12", "app": "card", "user": "joanna", "path": "/api/pay", "status": 502, "port": 5432},
    {"_msg": "done", "app": "shop", "user": "bob", "source": "stdout", "client_ip": "::1", "id": 7, "took_ms": 9},
    {"_msg": "sent", "host": "web-1", "user": "bob", "bytes": 503, "queued": 50, "version": "1.0"},
]
MEANINGS = r"""
user:bo* ⇒ user=bo*
user:bo? ≈ user=bo?
path:pay ⇒ path=*pay*
user:ann ≈ user=*ann*
user:/jo.*/ ⇒ user~"jo.*"
user:/an.*/ ≈ user~"an.*"
user like 'b%' ⇒ user=b*
user like 'b_b' ≈ user=b_b
user:"b*" ≈ user="b"*
port:5?? ≈ port=5*
message:bob ≈ bob
uid=1 ≈ "uid=1"
user:(b* AND NOT bo) ⇒ (user=b* AND NOT user=bo)
user:(bob eve) ≈ user=(bob, eve)
+disk done ≈ disk done
id:7 (disk OR done) ⇒ id=7 (disk OR done)
id:7 disk OR done ≈ id=7 disk OR done
id:7 TERM(done) ≈ id=7 TERM(done)
user rlike 'b' ≈ user rlike "b"
user <> 'bob' ⇒ user!="bob"
status <> 200 ≈ status!=200
select * from shop where id = 7 ≈ id=7
where user = path ≈ user=path
index=security disk ≈ disk
index=main maxspan=1h ≈ maxspan=1h
{host="web-1"} != "web" ⇒ host=web-1 -msg=*"web"*
{host="web-1"} |= "web" |= "sent" ⇒ host=web-1 msg=*"web"* "sent"
sent | grep -v web ⇒ sent -msg=*"web"*
status:502.0 ≈ status=502.0
select * from logs where status = 502.0 ≈ status=502.0
version:1.0 ⇒ version=1.0
* | eval x=host+user | top x ≈ * | math host+user as x | top x
* | eval x=id+1 | top x ⇒ * | math id+1 as x | top x
bytes:50? ⇒ bytes=50*
queued:50? ≈ queued=50*
* | rare status ≈ * | stats count() as count by status | sort count | limit 10
* | dedup status ≈ * | sort @time desc | limit 1 by status
* | dedup user ⇒ * | sort @time desc | limit 1 by user
index=* | stats count by status ≈ | stats count by status
index=* disk | stats count by status ⇒ disk | stats count by status
* | where status!=200 | head 5 ≈ * | where status!=200 | limit 5
NOT host:web ≈ NOT host=web
NOT host:web-1 ⇒ NOT host=web-1
{path=~".+"} ⇒ path=*
{path=~"/a|"} ≈ path~"^(/a|)$"
{app="$app"} ≈ app="$app"
disk | grep 'a\|b' ⇒ disk msg~"a|b"
disk | grep time.out ≈ disk "time.out"
cat x | grep disk ≈ cat x "disk"
@http.status_code:502 ⇒ status=502
code:502 ≈ status=502
user.id:7 ≈ id=7
client_id=1 ≈ client_ip=1
took>1s ⇒ took_ms>1000
took>5 ≈ took_ms>5
job:shop ⇒ @service=shop
source:shop ≈ @service=shop
@service=cart ≈ @service=card
| top url ≈ | top path
"""


@pytest.fixture
def get(shared_get, monkeypatch):
    monkeypatch.setattr(field_and_value_lookups, "CHECK_S", math.inf)
    monkeypatch.setattr(field_and_value_lookups, "PROBE_S", math.inf)
    return shared_get(RECORDS)


def assert_is_corrected(get, typed, meant):
    answer = get("suggestion", q=typed)
    assert meant == answer.get("suggestion", "")
    route = "table" if answer.get("suggestion_is_table") else "messages"
    again = get(route, q=answer["suggestion"], **answer.get("suggested_parameters", {}))
    assert not again.keys() & {"suggestion", "detail"}, again
    return answer


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.example[0])
def test_each_rewrite_corrects_its_example(get, row):
    answer = assert_is_corrected(get, *row.example)
    assert all(words in answer["hint"] for words in re.split(r"\{\w+\}", row.explanation))


@pytest.mark.slow
@pytest.mark.parametrize("guess", GUESSES.strip().splitlines())
def test_a_guess_gets_all_its_corrections_at_once(get, guess):
    typed, arrow, meant = re.split(" ([⇒≈]) ", guess)
    assert (arrow == "⇒") == ("run_suggestion" in assert_is_corrected(get, typed, meant))
    assert get("messages", q=typed)["suggestion"].endswith(meant)


@pytest.mark.parametrize("route", ["messages", "counts", "fields", "table"])
@pytest.mark.parametrize("q", ["staus:502", "staus===502"])
def test_answers_and_syntax_errors_have_the_suggestion(get, route, q):
    answer = get(route, q=q)
    assert "status=502" == answer["suggestion"]
    assert answer["run_suggestion"]


@pytest.mark.usefixtures("get")
@pytest.mark.parametrize("case", MEANINGS.strip().splitlines())
def test_a_suggestion_runs_only_if_it_keeps_the_meaning(shared_get, case):
    typed, arrow, meant = re.split(" ([⇒≈]) ", case)
    answer = shared_get(LOOKALIKES)("suggestion", q=typed)
    assert meant == answer["suggestion"]
    assert (arrow == "⇒") == ("run_suggestion" in answer)
    assert (arrow == "≈") == (ambiguities.WARNING in answer["suggestion_reasons"])


@pytest.mark.parametrize(
    "q", ["disk earliest=-2h latest=-1h", "_time:1h offset 1h disk", "* | stats count by path | tail 2"]
)
def test_a_query_that_cannot_be_translated_has_no_suggestion(get, q):
    assert {} == get("suggestion", q=q)


@pytest.mark.parametrize("q", ["_time:5m _time:1h", "_time:1h _time:5m", "earliest=-5m latest=now"])
def test_the_suggested_range_meets_all_typed_times(get, q):
    assert {"from": "5m"} == get("suggestion", q=q)["suggested_parameters"]


def test_an_ambiguity_remains_if_its_search_runs_out_of_time(get, monkeypatch):
    assert get("messages", q="message:disk")["run_suggestion"]
    monkeypatch.setattr(field_and_value_lookups, "PROBE_S", 0)
    assert "run_suggestion" not in get("messages", q="message:disk")


def test_a_correct_search_is_not_rewritten(get, monkeypatch):
    monkeypatch.delattr(suggestions, "for_answer")
    for q in ("disk -tmp", '"disk full" OR done', "path=/a status>=500"):
        assert get("messages", q=q)["messages"]


def test_the_reasons_of_a_suggestion_have_a_property_of_their_own(get):
    answer = get("messages", q="status:502")
    assert answer["hint"].startswith(answer["suggestion_reasons"])
    assert answer["suggestion"] not in answer["suggestion_reasons"]


@pytest.mark.slow
def test_the_hint_about_5xx_has_a_property_of_its_own(get):
    answer = get("messages", q="level=error")
    assert answer["hint"] == answer["server_errors_hint"]
    assert "server_errors_hint" not in get("messages", q="nothing=1")


def test_a_search_is_told_how_to_get_its_stages(get):
    assert "suggestion" not in get("messages", q="done | where took_ms>5")
    assert get("messages", q="done | stats count()")["suggestion_is_table"]


@pytest.mark.parametrize(
    ("name", "typed", "meant"),
    [
        ("by", "service", "@service"),
        ("by", "level", "@level"),
        ("group", "pth,host", "path,@host"),
        ("of", "took", "took_ms"),
    ],
)
def test_the_fields_of_a_count_are_corrected(get, name, typed, meant):
    assert {name: meant} == get("counts", **{name: typed})["suggested_parameters"]
    assert "suggestion" not in get("counts", **{name: meant})


@pytest.mark.parametrize(
    ("route", "parameters", "warning"),
    [
        ("table", {"q": "| stats sum(dur) by service"}, "seconds("),
        ("table", {"q": "| stats sum(weight) by service"}, "No message has a field weight."),
        ("counts", {"by": "service", "of": "dur"}, "seconds("),
    ],
)
def test_a_better_group_does_not_hide_a_warning_about_the_values(get, route, parameters, warning):
    hint = get(route, **parameters)["hint"]
    assert warning in hint
    assert "@service finds more" in hint


def test_the_statistics_of_a_level_keep_the_stored_field(get):
    assert "suggestion" not in get("counts", of="level")


@pytest.mark.parametrize("q", ["connection not found", "db:5432", "user:ann"])
@pytest.mark.slow
def test_a_pasted_text_that_finds_its_line_is_not_replaced(get, q):
    answer = get("messages", q=q)
    [message] = answer["messages"]
    for page in (answer, get("suggestion", q=q), get("messages", q=q, after=message["id"])):
        assert "run_suggestion" not in page


@pytest.mark.parametrize(
    "q",
    [
        *(
            '"level:error or x"',
            "class=2xx",
            "msg=done",
            "app=api",
            "dur>1s",
            "value is null",
            "msg~a|b:c",
            "status = 1",
        ),
        *('| extract "<staus> " | staus=1', "| stats count() as n by path | where n == 1", "http://a/b", "nothing=1"),
        "node:internal/main:28:49",
    ],
)
def test_a_query_that_may_mean_what_it_says_has_no_suggestion(get, q):
    assert {} == get("suggestion", q=q)


def test_a_pasted_text_is_not_offered_a_correction_that_finds_nothing(shared_get):
    get = shared_get([{"_msg": "port 80 not free"}])
    assert "run_suggestion" not in assert_is_corrected(get, "80 not free", '"80 not free"')


@pytest.mark.slow
def test_a_field_that_only_another_time_has_is_no_typo(shared_get):
    get = shared_get([{"users": 1}, {"user": 1}])
    assert "suggestion" not in get("messages", q="users=1", **{"from": "2026-01-01T00:00:00.001Z"})


@pytest.mark.parametrize(
    ("q", "rows"),
    [
        ("status >= 500 path == /a | stats count()", [[1]]),
        ("| top 1 user", [["ann", 1]]),
        ("| top by (path)", [["/a", 2], ["/api/pay", 1]]),
        ("| stats count(distinct path)", [[2]]),
        ("| stats count() by bin(4ms)", [["2026-01-01T00:00:00.000Z", 4], ["2026-01-01T00:00:00.004Z", 1]]),
        ("done", [["2026-01-01T00:00:00.002Z", "done"]]),
    ],
)
def test_a_form_with_a_plain_meaning_needs_no_suggestion(get, q, rows):
    answer = get("table", q=q)
    assert rows == answer["rows"]
    assert "suggestion" not in answer


def test_a_step_beside_bin_is_reported_as_ignored(get):
    assert "ignored" in get("table", q="| stats count() by bin(1m)", step="1h")["hint"]


def test_suggestions_and_charts_know_the_same_units():
    charted = re.findall(r"size: (\S+), names: /(.*)/", (ROOT / "facade/page/chart/values-with-units.js").read_text())
    assert [(unit.size, unit.names) for unit in field_name_guessing.UNITS] == [
        (float(size), text) for size, text in charted[:-1]
    ]
