"""A query that the grammar of Grafana's editor accepts works, or is refused with the name of what is missing."""

import json
import os
import random
import re
import subprocess
from pathlib import Path

import pytest

from tests.cluster.loki.generator import SEEDS
from tests.cluster.loki.records import MS, START_MS
from tests.support.selection.requirements import SHIPPERS

pytestmark = pytest.mark.needs("node", "shippers/node_modules")

# All of LogQL. Semicolons separate alternatives, and « » mark the name of a construct that may be refused.
GRAMMAR = {
    "query": "$log; $metric; $metric; ($log); $metric # a comment",
    "log": "$selector; $selector $stage; $selector $stage $stage; $selector\n\t$stage # a comment\n$stage $stage",
    "selector": '{job="shop"}; { job =~ `s.*` , $matcher }; {job="shop",$matcher,$matcher}',
    "matcher": "$name=$string; $name != $string; $name=~$string; $name !~ $string",
    "name": "app; status; detected_level; _x1; Host; count; rate; ip; duration; bytes; msg",
    "string": r'"web"; ""; `a"b`; "a\"b"; "\\d+"; "\u00e9\t"; "#}|"; `ü`',
    "stage": "$line_filter; | $parser; | $predicate; | $format",
    "line_filter": """|= $string; != $string; |~ $string; !~ $string; |= "a" or "b"; !~ "a" or `b` or "c";
        |= «ip»("10.0.0.0/8"); «|>» "<_> full"; «!>» "disk <_>" """,
    "parser": r"""«json»; «logfmt»; «json» status; «json» a="http.route", status; «json» a="http[\"route\"]";
        «json» a="list[0]"; «logfmt» a="user", took; «logfmt» «--strict»; «logfmt» --keep-empty user; «unpack»;
        regexp `(?P<a>\w+) (\d+)`; regexp "(?<a>.)"; pattern "<a> <_>" """,
    "predicate": """$test; $test; $test and $predicate; $test or $predicate; $test, $predicate; $test $test;
        ($predicate)""",
    "test": """$matcher; __error__=""; __error__!="JSONParserErr"; $name $comparison $number; $name = $number;
        took $comparison $duration; took > 1.5s; took < 900us; size $comparison $size; host = «ip»("10.0.0.1")""",
    "comparison": "==; !=; >; >=; <; <=",
    "number": "0; 200; 2.5; -1; +3; 1e3; .5",
    "duration": "5m; 90s; 1h30m; 1500ms; 1d; 1w",
    "size": "20B; 1.5KiB; 2kB; 3MB; 1GB",
    "format": """line_format "{{.app}}: {{ .status }}"; line_format `{{- .app -}}`; line_format ""; decolorize;
        line_format "{{__line__}}"; line_format "{{.app | «upper»}}"; line_format "{{«if» .app}}a{{end}}";
        label_format a=$name; label_format a="{{.app}}", b=host; label_format a="{{«div» .cost 2}}";
        drop $name; drop __error__, $matcher; keep $name, host; keep $matcher""",
    "range": "[$duration]; [$duration]; [$duration] offset $duration",
    "lines": "$log $range; $log$range; ($log) $range; $selector $range $stage; ($log $range)",
    "values": '$log | $unwrap $range; $log | $unwrap | __error__="" $range; $selector $range | $unwrap',
    "unwrap": "unwrap cost; unwrap bytes; unwrap duration(took); unwrap duration_seconds(took); unwrap bytes(size)",
    "grouping": "; by ($name); by(host, $name); by (); without ($name)",
    "over_time": """$of_lines($lines); $of_lines ($lines); $of_values($values) $grouping; $of_sums($values);
        quantile_over_time(0.9, $values) $grouping""",
    "of_lines": "count_over_time; rate; bytes_over_time; bytes_rate; absent_over_time",
    "of_sums": "sum_over_time; rate; «rate_counter»",
    "of_values": """avg_over_time; min_over_time; max_over_time; first_over_time; last_over_time;
        stddev_over_time; stdvar_over_time""",
    "metric": "$over_time; $over_time; $aggregation; $binary",
    "aggregation": """$function($metric) $grouping; $function $grouping ($metric); topk(3, $metric) $grouping;
        bottomk $grouping (1, $metric); sort($metric); sort_desc($metric); «approx_topk»(2, $metric);
        label_replace($metric, "a", "b", "app", ".*")""",
    "function": "sum; SUM; avg; min; max; count; stddev; stdvar",
    "binary": """$metric $operator $number; $number $operator $metric; ($metric) $operator $metric;
        $metric or vector(0); $metric and $metric; $metric unless $metric; $over_time / $matching $over_time""",
    "operator": "+; -; *; /; %; ^; $comparison; $comparison bool",
    "matching": "on (app); ignoring (host); on (app) group_left; on () group_right (host)",
}


def expanded(rng, symbol):
    alternative = rng.choice(GRAMMAR[symbol].split(";")).strip()
    return re.sub(r"\$(\w+)", lambda match: expanded(rng, match[1]), alternative)


def accepted_by_editor(queries):
    environ = os.environ | {"NODE_PATH": str(SHIPPERS / "node_modules")}
    command = ["node", Path(__file__).with_name("editor.js")]
    return json.loads(subprocess.check_output(command, input=json.dumps(queries), env=environ, text=True, timeout=120))


def test_accepted_queries(loki):
    """None of them is a syntax error or a failure of the server."""
    marked = [expanded(random.Random(seed), "query") for seed in range(3 * SEEDS)]
    refusable = {re.sub("[«»]", "", query): re.findall("«(.+?)»", query) for query in marked}
    queries = accepted_by_editor(list(refusable))
    assert len(queries) > len(refusable) / 2

    unexplained = []
    for query in sorted(queries, key=len):
        reply = loki.get("query_range", query=query, start=START_MS * MS, end=(START_MS + 60_000) * MS, step=60)
        construct, refusal, _ = reply.document.get("message", "").partition(" is not supported")
        is_explained = reply.status == 400 and refusal and any(name in construct for name in refusable[query])
        is_ambiguous = reply.status == 400 and re.match("many-to-many|multiple matches|label_replace gives", construct)
        if reply.status != 200 and not (is_explained or is_ambiguous):
            unexplained.append(f"{query!r}: {reply.status} {reply.document['message']}")

    assert not unexplained, "\n".join(unexplained)
