"""A scan skips the messages without evidence of an error, and still finds all that the plain reading finds."""

import json
import random

import pyarrow as pa
import pytest

from common.formats.stack_trace_languages.catalog import LANGUAGES
from common.query.error_tracking import classify_record, exception_dimensions
from common.query.error_tracking.exception_dimensions import ErrorFeatures
from common.query.error_tracking.exceptions import prefilter
from common.query.error_tracking.root_cause_exception import root_cause
from nodes.query.evaluation.error_tracking import error_dimensions
from nodes.storage.arrow_batch_exports import MessageBatch
from tests.support.selection.cases import quick_only
from tests.unit.nodes.query.small_logs import message

REQUEST = '"GET /index.php?table=7 HTTP/1.1" 200 5 "https://shop.example/property/s_error.png" "Mozilla/5.0 (X11)"'
# Each has a result for another reason.
FINDINGS = [
    ("Parse error: syntax in /srv/cart.phtml on line 3, referer: /index.php", {}),
    ("#0 /srv/a.php(5): pay()", {}),
    ("Gone: ".ljust(598, "x") + " ixxn /a.php:3".ljust(254, "x"), {}),
    ("a.php: Table 'carts' is full", {}),
    ("a.php: Ta\x1b[1m KeyErr\x1b[0mor: 7", {}),
    ("a.php: pay is not a function", {}),
    ("a.php: Undefined index: total", {}),
    ("a.php\\n#0 b(5): pay()", {}),
    ("a.php#012#0 b(5): pay()", {}),
    ("panic: a.php", {}),
    ("at pay (/a.js:1:2)", {}),
    ('["/srv/a.php:3"]', {}),
    ('{"msg": "a.php", "err": {"type": "Gone"}}', {}),
    ('{"\\u006dsg": "a.php", "err": {"type": "Gone"}}', {}),
    ("level=info msg=a.php exc_type=Gone", {}),
    ("2024-01-02T03:04:05Z stderr F #0 /srv/a.php(5): pay()", {}),
    ("a.php: table", {"error": "'carts' of a.php"}),
    (REQUEST, {"exc_type": "Gone"}),
    (REQUEST, {"name": "KeyError"}),
    (REQUEST, {"systemd.failed_unit": "php.service"}),
]
LINES = [text for text, _ in FINDINGS]
LINES += [line for language in LANGUAGES.values() for trace in language.examples for line in trace.text.split("\n")]


def is_empty(text, fields):
    marks = {classify_record.features_of(text, fields), exception_dimensions.features_of(text, fields)}
    return marks == {ErrorFeatures()} and not root_cause(text, fields)


def batch_of(records):
    return MessageBatch([message(text, **fields) for text, fields in records]), pa.repeat(True, len(records))


def random_text(chance):
    """Pieces of traces, with a clue at any place."""
    words = []
    for line in chance.choices(LINES, k=chance.randint(1, 2)):
        some = line.split(" ")
        start = chance.choice([0, chance.randrange(len(some))])
        words += some[start : start + chance.randint(1, 8)]
    words.insert(chance.randint(0, len(words)), chance.choice(["/a.php", "column", REQUEST]))
    text = " ".join(words)
    return chance.choice([text, text, text, text.lower(), json.dumps({chance.choice(["log", "uri"]): text})])


def test_each_finding_among_many_requests_is_read_and_no_request_is():
    records = [(REQUEST, {"path": "/index.php"})] * 60
    records = records + FINDINGS + records
    suspects = error_dimensions.SuspectMessages(*batch_of(records))

    assert [record for record in FINDINGS if is_empty(*record)] == []
    assert suspects.contents(pa.repeat(True, len(suspects.texts))) == FINDINGS
    distinct, _, numbers = error_dimensions.features(*batch_of(records), classify_record.features_of)
    assert [distinct[number] for number in numbers.to_pylist()] == [
        classify_record.features_of(*record) for record in records
    ]


@pytest.mark.parametrize("seed", quick_only([0], range(5)))
def test_the_plain_reading_finds_nothing_in_a_skipped_message(seed):
    chance = random.Random(seed)
    records = []
    for _ in range(2_000 if seed else 400):
        names = chance.sample(["path", "error", "err.stack", "name", "attr.error"], chance.choice([0, 0, 1]))
        records.append((random_text(chance), {name: random_text(chance) for name in names}))
    is_read = error_dimensions.SuspectMessages(*batch_of(records)).mask.to_pylist()
    skipped = [record for record, flag in zip(records, is_read, strict=True) if not flag]

    assert len(skipped) > len(records) / 10
    assert [record for record in skipped if not is_empty(*record)] == []


@pytest.mark.parametrize(
    ("pattern", "expression"),
    [(r"(?<!\w)a++(?>b*+)\Z", r"(?:|\w)a+(?:b*)$"), (r"\++[*+\]]\(?=", r"\++[*+\]]\(?="), ("a{,3}+", "a{0,3}")],
)
def test_the_names_of_a_language_may_use_syntax_that_re2_lacks(pattern, expression):
    assert prefilter._widened(pattern) == expression
