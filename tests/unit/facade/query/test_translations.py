"""What the queries of other tools are translated to. A stub stands for the log, so a row costs no search."""

import re

import pytest

from facade.query.advisor import rewriting
from facade.query.advisor.rewriting import ambiguities
from facade.query.advisor.rewriting.draft_query import LogFacts

# A translation after ⇒ surely keeps the meaning, and one after ≈ may not.
TRANSLATIONS = r"""
status:[500 TO 599] ⇒ (status>=500 status<=599)
status:{500 TO 599} ⇒ (status>500 status<599)
status:[500 TO *] ⇒ status>=500
status:[* TO *] ⇒ status=*
status:[500, 599] ≈ (status>=500 status<=599)
status:range[500, 599) ⇒ (status>=500 status<599)
status:>=500 ⇒ status>=500
status:(>=500 AND <504) ⇒ (status>=500 AND status<504)
status:(4xx OR 5xx) ⇒ status=(4*, 5*)
status:(1 OR -2) ≈ status=(1, -2)
status not in (200, 404) ⇒ status!=(200, 404)
path:\/a ⇒ path=/a
path:/a.*@b/ ≈ path~"a.*@b"
path=~"a|b" ⇒ path=(a, b)
path =~ "a" ⇒ path=a
message:(disk full) ≈ (disk full)
message:(disk OR full) ⇒ (disk OR full)
message not like '%disk%' ⇒ -"disk"
user like 'a b%' ⇒ user~"(?s)^a\ b.*$"
user like 'ann' ≈ user=ann
user startswith 'a' ⇒ user=a*
user endswith 'a' ⇒ user=*a
user is not null ⇒ user=*
user:"" ≈ user=""
user:ann "a*b" ≈ user=ann "a*b"
level:error db:5432 ≈ level=error db:5432
took_s>2 ⇒ took_ms>2000
request_time>2 ≈ took_ms>2000
@shape(path)!=(a,b) ⇒ (@shape(path)!=a @shape(path)!=b)
select user, path from logs order by 2 desc limit 5 ⇒ | sort path desc | limit 5 | fields user, path
select distinct path from logs ⇒ | stats count() as count by path
select user, count(*) n from logs group by 1 having count(*) > 1 ⇒ | stats count(*) as n by user | where n > 1
select user, path from logs group by user ≈ | stats count() as count by user
select * from logs where failed ≈ failed
select date_trunc('hour', ts) as h, avg(took_ms) from logs group by 1 ⇒ | stats avg(took_ms) by bin(1hour) as h
select time_bucket('5 m', ts) as h, avg(took_ms) from logs group by 1 ⇒ | stats avg(took_ms) by bin(5m) as h
{user="", path!=""} ⇒ -user=* path=*
{user!~"a|b", path=~".*"} ⇒ user!=(a, b)
{service_name=~".+"} |~ "a\\d" != "b" or "c" ⇒ (msg~"a\d" -("b" OR "c"))
sum(rate({user="a"}[5m])) > 2 ⇒ user=a | stats rate() as rate by bin(5m) | where rate > 2
rate({user="a"}[5m]) > 2 ≈ user=a | stats rate() as rate by bin(5m) | where rate > 2
sum(rate({user="a"}[$__auto])) > 2 ≈ user=a | stats rate() as rate by bin(1m) | where rate > 2
sum(rate({user="a"}[$__range])) ⇒ user=a | stats rate() as rate
avg(avg_over_time({user="a"} | unwrap took_ms [5m])) ≈ user=a | stats avg(took_ms) as value by bin(5m)
quantile_over_time(0.95, {user="a"} | unwrap took_ms [5m]) ⇒ user=a | stats p95(took_ms) as value by bin(5m)
disk | grep -E 'a+' ⇒ disk msg~"a+"
disk | grep 'a|b' ≈ disk msg~"a|b"
| stats quantile(1, took_ms) ⇒ | stats p100(took_ms)
| stats percentile(took_ms, 1) ⇒ | stats p1(took_ms)
| stats percentile(took_ms, 0.5) ≈ | stats p50(took_ms)
| timechart count by user ⇒ | stats count by bin(1m), user
"""


class LogWithoutMatches(LogFacts):
    """It has four fields, and no search finds anything in it."""

    def field_names(self):
        return ["path", "status", "took_ms", "user"]

    def has_field(self, name):
        return name in self.field_names()

    def finds(self, _search):
        return False


LOG = LogWithoutMatches()


@pytest.mark.parametrize("case", TRANSLATIONS.strip().splitlines())
def test_a_translation_is_ambiguous_unless_it_keeps_the_meaning(case):
    typed, arrow, meant = re.split(" ([⇒≈]) ", case)
    translation = rewriting.corrected(typed, LOG, reads_stages=True)

    assert meant == translation.query
    assert (arrow == "⇒") == ambiguities.are_resolved(translation.ambiguities, LOG)


@pytest.mark.parametrize(
    ("typed", "ending", "start"),
    [
        ('sum by (path) (rate({user="a"}[59m]))', "by bin(59m), path", None),
        ('sum by (path) (rate({user="a"}[1h]))', "by path", "1h"),
        ('sum(rate({user="a"}[1h]))', "by bin(1h)", None),
        ('topk(3, sum(rate({user="a"}[5m])) by (path))', "by path | sort rate desc | limit 3", "5m"),
    ],
)
def test_the_range_of_a_metric_becomes_a_step_or_the_time_range(typed, ending, start):
    translation = rewriting.corrected(typed, LOG, reads_stages=True)

    assert f"user=a | stats rate() as rate {ending}" == translation.query
    assert start == translation.parameters.get("from")


@pytest.mark.parametrize("typed", ['max(rate({user="a"}[5m]))', 'rate({user="a"}[5m]) / rate({user="b"}[5m])'])
def test_a_metric_of_single_streams_or_of_two_ranges_is_not_translated(typed):
    assert rewriting.corrected(typed, LOG, reads_stages=True) is None


@pytest.mark.parametrize(
    ("typed", "columns", "added", "is_sure"),
    [
        ("a | stats count()", {"by": "user"}, " by user", True),
        ("a | limit 5", {"group": "pth"}, " | stats count() by path", True),
        ("a | stats count()", {"by": "user", "of": "took_ms"}, " by user", False),
        ("a | top path", {"by": "user"}, "", False),
    ],
)
def test_the_groups_of_a_count_move_into_the_suggested_table(typed, columns, added, is_sure):
    table = rewriting.corrected(typed, LOG, columns=columns)

    assert typed + added == table.query
    assert {} == table.parameters
    assert is_sure == ambiguities.are_resolved(table.ambiguities, LOG)
