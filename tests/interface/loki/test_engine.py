"""Seeded queries on pushed streams, and panels on collected lines, compared with Loki's real engine in logcli."""

import functools

import pytest

from scripts.launcher.background_processes import ROOT
from tests.support.clusters import compact_all
from tests.support.host import running_host
from tests.tools.compare_loki.answers import Server, with_levels
from tests.tools.compare_loki.cases import Case, random_cases, whole_case
from tests.tools.compare_loki.collected import collect_machine
from tests.tools.compare_loki.logcli import PROGRAM, Logcli
from tests.tools.compare_loki.streams import END_MS, START_MS, random_streams
from tests.tools.compare_loki.verdicts import DIFFERENT, EQUAL, judge

# logcli is older than the Loki whose answers we give, 3.7.6. After a change of the streams or the generator,
# `python -m tests.tools.compare_loki` tells whether a difference is ours.
SEED = 0
QUERIES = 25  # Each starts logcli, which takes 0.15 s of CPU time.
# Whole streams. The versions also differ where a line has an empty key.
WHOLE = (
    '{service_name=~".+"}',
    '{service_name=~"broken|db"} | json',
    '{service_name=~"worker|billing|nginx|console"} | logfmt',
)
PANELS = (
    'sum by (service_name, host, filename, namespace, pod, container) (count_over_time({host=~".+"}[1m]))',
    'sum by (container) (count_over_time({host="web-1"} |~ "(?i)err" [1m]))',
    'sum by (pod) (rate({namespace="prod"} |= "471" != "cart" [1m]))',
    'sum by (service_name) (rate({host="web-1"} |= `"level": "warn"` or `"status": "502"` [1m]))',
    'sum by (service_name) (rate({host="web-1"} != "status" != "cause" [1m]))',
    'avg_over_time({service_name="nginx"} | json | status < 500 | unwrap request_time [1m]) by (host)',
    'sum by (who) (rate({filename=~".*auth.log"} |= "Invalid" | pattern "<_> user <who> <_>" [1m]))',
    'sum by (level, container) (rate({container=~".*worker"} | logfmt | took > 300ms [1m]))',
)


@pytest.mark.needs(PROGRAM)
def test_an_answer_is_lokis_or_a_refusal(module_host, tmp_path):
    """That holds for rows of the journal and for indexed segments, and few queries are refused."""
    streams = random_streams(SEED)
    cases = [whole_case(query) for query in WHOLE] + random_cases(streams, SEED, QUERIES)
    cases = [for_logcli(case) for case in cases]
    streams = [alike_in_both_versions(stream) for stream in streams]
    threefold = Server(f"http://{module_host.settings.facade.address}")
    threefold.push(streams)
    logcli = Logcli(ROOT / "build" / PROGRAM, tmp_path, with_levels(streams, threefold))
    ask_loki = functools.cache(logcli.ask)

    verdicts = [judge(case, threefold.ask(case), ask_loki) for case in cases]
    compact_all(module_host)
    verdicts += [judge(case, threefold.ask(case), ask_loki) for case in cases]

    differences = [f"{verdict.case}\n{verdict.detail}" for verdict in verdicts if verdict.outcome == DIFFERENT]
    assert not differences, "\n\n".join(differences)
    assert sum(verdict.outcome == EQUAL for verdict in verdicts) >= 0.7 * len(verdicts)


@pytest.fixture
def empty_host(tmp_path_factory):
    with running_host(tmp_path_factory.mktemp("collected")) as running:
        yield running


@pytest.mark.needs(PROGRAM)
def test_panels_on_collected_lines_are_lokis(empty_host, tmp_path):
    """That holds for rows of the journal and for segments."""
    url = f"http://{empty_host.settings.facade.address}"
    logcli = Logcli(ROOT / "build" / PROGRAM, tmp_path, collect_machine(tmp_path / "machine", url))
    ask_loki = functools.cache(logcli.ask)
    cases = [Case("query_range", panel, START_MS, END_MS, 60_000) for panel in PANELS]

    verdicts = [judge(case, Server(url).ask(case), ask_loki) for case in cases]
    compact_all(empty_host)
    verdicts += [judge(case, Server(url).ask(case), ask_loki) for case in cases]

    assert not [verdict for verdict in verdicts if (verdict.outcome, verdict.topic) != (EQUAL, "not empty")]


def alike_in_both_versions(stream):
    """The stream without lines that repeat a key, a label or metadata, which 3.5 and 3.7 parse differently."""

    def differs(line):
        return "twice" in line.text or any(f'"{name}"' in line.text for name in (*line.metadata, *stream.labels))

    return stream._replace(lines=[line for line in stream.lines if not differs(line)])


def for_logcli(case):
    """The case without what only a server does: categories of labels, and rounding a range to its step."""
    shift_ms = case.start_ms % case.step_ms if case.step_ms else 0
    return case._replace(start_ms=case.start_ms - shift_ms, end_ms=case.end_ms - shift_ms, categorize=False)
