"""The shortcuts of `extract` give the fields that RE2 finds in each single text."""

import math
import random

import pyarrow as pa
import pytest

from common.formats.extract_pattern_to_regex import regexp_expression
from common.query.conditions.condition_tree import Builtin
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.pipelines.column_types import column_name
from common.query.stages.extract import Extract, from_template
from nodes.query import shortcut_hooks, shortcuts
from nodes.query.evaluation.arrow_rows_for_stages import BatchRows, TableRows
from nodes.query.shortcuts import cutting
from tests.unit.nodes.query.small_logs import NOW_MS, indexed_batch, message

PIECES = [" ", " ", "s", "K", "aab", "a", ".*?", "\\", "x "]
NOISE = [*PIECES * 3, "S", "k", "AAB", "é", "\u017f", "\u212a", "\u0301", "\n", "\r", "\0", "\x1b[1m"]


@pytest.fixture(autouse=True)
def _with_shortcuts(monkeypatch):
    shortcuts.load()
    monkeypatch.setattr(shortcut_hooks, "switched_off", set())
    monkeypatch.setattr(cutting, "FEW_TEXTS", 0)


def check(stage, rows, texts):
    stage.apply(rows)
    for name in stage.names:
        assert rows.field(name).to_pylist() == [stage.fields(text or "").get(name) for text in texts], stage.pattern
    assert rows.caveats.unmatched == sum(text is None or stage.captures(text) is None for text in texts), stage.pattern


def check_column(stage, texts):
    check(stage, TableRows({"text": pa.array(["cut off", *texts])[1:]}, TimeBudget(math.inf)), texts)


@pytest.mark.parametrize("templates", [25, pytest.param(250, marks=pytest.mark.slow)])
def test_cutting_gives_the_fields_of_any_template(templates):
    chance, taken = random.Random(templates), shortcut_hooks.taken["cutting"]
    for _ in range(templates):
        template = chance.choice(["", "", *PIECES]) + "<a>"
        for placeholder in chance.choices(["<a>", "<b>", "<_>"], k=chance.randrange(3)):
            template += chance.choice(PIECES) + placeholder
        template += chance.choice(["", "", "", *PIECES])
        texts = ["".join(chance.choices(NOISE, k=chance.randrange(16))) for _ in range(40)]
        check_column(from_template("text", template), [*texts[:20], None, *texts[20:]])
    assert shortcut_hooks.taken["cutting"] == taken + templates


@pytest.mark.parametrize(
    "pattern",
    [r"a(?P<v>.*?)", r"a(?P<v>[^ \n]*)b", r"a(?P<v>[^\r\n]*)b", r"(?P<v>[^\r\n]*).*?b", "é(?P<v>.*?)b", "(?P<v>.*?)b?"],
)
def test_an_expression_that_only_resembles_a_template_keeps_its_meaning(pattern):
    check_column(Extract("text", *regexp_expression(pattern)), ["a1b2b", "a 1b a2b", "É1b", "c"])


@pytest.mark.parametrize("template", ["from <ip> port", "7 from <ip>", "absent <word>"])
@pytest.mark.parametrize("wrappers", [[], ['{"msg":"fr\\u006fm e port"}', 'level=info msg="from f port"']])
async def test_shapes_rule_out_only_texts_that_do_not_fit(template, wrappers):
    texts = ["from skipped port", "idle", "7 FROM a Port 1", "from b", "fr\x1b[1mom c port", "1from d port", *wrappers]
    batch = await indexed_batch([message(text, ms=NOW_MS + number) for number, text in enumerate(texts)])
    rows = BatchRows(batch, pa.array([False] + [True] * len(texts[1:])), TimeBudget(math.inf))
    taken = shortcut_hooks.taken["normalised_extract"]

    check(from_template(Builtin.TEXT, template), rows, texts[1:])

    assert shortcut_hooks.taken["normalised_extract"] == taken + 1


async def test_the_shapes_of_the_stored_texts_do_not_rule_out_a_rewritten_text():
    rows = BatchRows(await indexed_batch([message("idle")]), pa.array([True]), TimeBudget(math.inf))
    rows.write(column_name(Builtin.TEXT), pa.array(["from a port"]))

    check(from_template(Builtin.TEXT, "from <ip> port"), rows, ["from a port"])
