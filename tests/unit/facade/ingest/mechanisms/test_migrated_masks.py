"""The masks of a config.toml of 0.10.0 hide what they hid there, on random records."""

import json
import random
import subprocess
import sys
from pathlib import Path
from urllib.parse import quote_plus

import pytest

from tests.support.versions import checkout_of

WITH_MASK_FIELDS = "5b569b7d9"  # 0.10.0
NAMES = ["*password*", "token", "user.email", "client", "api_key"]
PATTERNS = [r"code (?P<value>\d+)", r'"pin":"\d+"']
KEYS = ("password", "db.password", "PasswordService", "token", "user.email", "email", "apiKey", "pin", "client", "user")
VALUES = ("ab", "42", "true", "abc", "billing", "hunter2", "correct horse", "k3Jd8sLq0ZpX7vTn", "a=b", 'x"y', 7, 4711)
FORMS = (
    *("$K=$V", '$K="$V"', "$K: $V", "--$K $V", "<$K>$V</$K>", "('$K', '$V')", "{'user': {'$K': '$V'}}", "code $V"),
    *("POST /oauth/$K: $V", "ERROR shop.$K: $V has expired", "INFO $K: the $V", "$V", "ann,$V,7", "sent $V to"),
    '$V - - [30/Dec/2025:04:00:00 +0000] "GET /?$K=$V HTTP/1.1" 200 2',
)
# Reads a configuration and records, and prints the records as they are stored, without and with parsing.
STORED = """
import json, sys
from common import config
from facade.ingest.encoding.message_maker import MessageMaker
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from facade.ingest.pipeline import IngestPipeline
from facade.ingest.protocols.body_formats import FormatOptions
from facade.ingest.record_types import LogRecord
tables, records = json.load(sys.stdin)
filters = Filters(config.check(tables).filters)
stored = []
for topic in ("", "web"):
    for reads_lines in (False, True):
        pipeline = IngestPipeline(MessageMaker(), filters, FormatOptions(reads_lines=reads_lines), topic=topic)
        for batch in pipeline.messages(LogRecord(text, fields) for text, fields in records):
            stored += zip(batch.texts, batch.fields)
print(json.dumps(stored))
"""


def random_fields(chance, depth=0):
    fields = {chance.choice(KEYS): chance.choice(VALUES) for _ in range(chance.randrange(3))}
    if depth < 2 and chance.random() < 0.4:
        fields[chance.choice(KEYS)] = chance.choice([random_fields(chance, depth + 1), [chance.choice(VALUES)]])
    return fields


def random_text(chance, depth=0):
    forms = chance.choices(FORMS, k=chance.randint(1, 4))
    pieces = [form.replace("$K", chance.choice(KEYS)).replace("$V", str(chance.choice(VALUES))) for form in forms]
    if depth < 2 and chance.random() < 0.4:
        inner = random_text(chance, depth + 1)
        wrapped = [json.dumps({"msg": inner, **random_fields(chance)}), quote_plus(inner), repr(inner)]
        pieces[chance.randrange(len(pieces)) :] = [chance.choice(wrapped)]
    return chance.choice([" ", ", ", "\n"]).join(pieces)


def stored_by(checkout, tables, records):
    given = json.dumps([tables, records]).encode()
    return json.loads(subprocess.check_output([sys.executable, "-c", STORED], cwd=checkout, input=given))


@pytest.mark.slow
@pytest.mark.parametrize(("key", "seed"), [("mask_fields", 1), ("mask_keys", 2)])
def test_records_are_stored_exactly_as_before(tmp_path, key, seed):
    chance = random.Random(seed)
    records = [(random_text(chance), random_fields(chance)) for _ in range(400)]
    masks = {key: NAMES, "mask_patterns": PATTERNS}
    tables = {"storage": masks | {"mask_secrets": False}, "topics": {"web": masks}}

    before = stored_by(checkout_of(WITH_MASK_FIELDS, tmp_path), tables, records)
    today = stored_by(Path(__file__).parents[5], tables, records)

    assert sum("[masked]" in text for text, _ in before) > len(before) / 2
    assert [] == [(old, new) for old, new in zip(before, today, strict=True) if old != new][:3]
