"""Random queries over random messages, recent and sealed, agree with a naive evaluator."""

import asyncio
import fnmatch
import json
import operator
import random
import re
import unicodedata
from collections import Counter
from decimal import Decimal, InvalidOperation
from typing import NamedTuple

import pytest

from common import ids
from common.protocol.log_message import Message, canonical
from common.query.protocol.search import Matcher
from facade.query import search_params
from tests.support.nodes.journals import commit_own, opened, range_of

WORDS = ("disk", "DISK", "isk", "Straße", "STRASSE", "café", "cafe\u0301", "cafe", "İzmir", "izmir", "ΟΔΟΣ", "οδος")
ODD = ("a\0b", "x\ny", 'q"\\', "%_.", "😀", "", "500", "true", "1500", "ORD500", "0500.1", "5\u066300")
DIGITS = ("500", "50", "0500", "1", "0", "00", "503")
NUMBERS = (0, 1, 1.0, "1", -2.5, 500, "503", 1e22, 2**53, 2**53 + 1, 10**30)
NAMES = ("host", "Host", "n", "msg", "id", "é", "e\u0301", "a b", *(f"rare{number}" for number in range(3)))
LEVELS = {"DEBUG": "debug", 30: "info", "Warning": "warn", "err": "error", 60: "fatal"}
RELATIONS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


class Sample(NamedTuple):
    """A message with the level that it was given."""

    id: str
    text: str
    fields: dict
    level: str

    def values(self, name):
        """The spellings of its values for a name."""
        return [spelled(value) for stored, value in self.fields.items() if nfc(stored) == nfc(name)]


def nfc(text):
    """Ignore composition."""
    return unicodedata.normalize("NFC", text)


def fold(text):
    """Ignore case, too."""
    return nfc(text.replace("İ", "i").casefold())


def spelled(value):
    """A value as users see it."""
    return value if isinstance(value, str) else json.dumps(value)


def compares(value, relation, number):
    """False for a value that is no number."""
    try:
        return RELATIONS[relation](Decimal(value), Decimal(number))
    except InvalidOperation:
        return False


def is_found(word, value):
    """A word finds a part of a text, or an equal number."""
    if isinstance(value, str):
        return fold(word) in fold(value)
    return value is not True and word in map(spelled, NUMBERS) and json.loads(word) == value


def has_number(digits, value):
    """A bare number finds a text in which no other digit touches it, or an equal number."""
    return digits in re.findall("[0-9]+", value) if isinstance(value, str) else is_found(digits, value)


def host_of(sample):
    """The first of its names for a host that has a value, or ""."""
    return next(filter(None, sample.values("host") + sample.values("Host")), "")


def random_sample(rng):
    """A message at any time within ten minutes, so that segments and rows overlap."""
    names = rng.choices(NAMES, [100] * 8 + [1] * 3, k=rng.randrange(5))
    fields = {name: rng.choice(NUMBERS if name == "n" else (*WORDS, *ODD, *NUMBERS, True)) for name in names}
    text, level = "> " + " ".join(rng.choices(WORDS + ODD, k=3)), rng.choice([*LEVELS, None])
    if level and rng.random() < 0.3:
        text = f"[{LEVELS[level]}] {text}"
    elif level:
        fields[rng.choice(("level", "Severity"))] = level
    message_id = ids.id_at((1_767_225_600 + rng.randrange(600)) * 10**9, rng.getrandbits(60))
    return Sample(message_id, text, fields, LEVELS.get(level, ""))


def random_term(rng):
    """A term as text, and as a predicate."""
    name, word, value = rng.choice(NAMES), rng.choice(WORDS), spelled(rng.choice(WORDS + ODD + NUMBERS))
    relation, number, level = rng.choice([*RELATIONS]), spelled(rng.choice(NUMBERS)), rng.choice([*LEVELS.values()])
    glob, pattern = rng.choice(("*", "d*", "*SS*e", "*é", "x*y", "5*0")), rng.choice(("^d.sk", "caf(é|x)", "[0-9]{3}"))
    field, rank = json.dumps(name), [*LEVELS.values()].index

    def has(part):
        return lambda m: any(is_found(part, v) for v in (m.text, *m.fields.values()))

    digits = rng.choice(DIGITS)
    terms = [
        *[(digits, lambda m: any(has_number(digits, v) for v in (m.text, *m.fields.values())))] * 3,
        (f"*{digits}*", has(digits)),
        (word, has(word)),
        (f'"{number}"', has(number)),
        (f"@host={word}", lambda m: fold(host_of(m)) == fold(word)),
        (json.dumps(value), has(value)),
        (f"{field}={json.dumps(value)}", lambda m: fold(value) in map(fold, m.values(name))),
        (f"{field}!={word}", lambda m: fold(word) not in map(fold, m.values(name))),
        (f"{field}={glob}", lambda m: any(fnmatch.fnmatchcase(fold(v), fold(glob)) for v in m.values(name))),
        (f"{field}{relation}{number}", lambda m: any(compares(v, relation, number) for v in m.values(name))),
        (f"{field}~{pattern}", lambda m: any(re.search(f"(?i){pattern}", nfc(v)) for v in m.values(name))),
        (f'msg~"{pattern}"', lambda m: re.search(f"(?i){pattern}", nfc(m.text))),
        (f"level={level}", lambda m: m.level == level),
        (f"level{relation}{level}", lambda m: m.level and RELATIONS[relation](rank(m.level), rank(level))),
    ]
    return rng.choice(terms)


def random_query(rng, depth=2):
    """A query as text, and as a predicate."""
    if not depth or rng.random() < 0.4:
        return random_term(rng)
    (a, is_a), (b, is_b), (c, is_c) = (random_query(rng, depth - 1) for _ in range(3))
    forms = [
        (f"{rng.choice(('-', 'NOT '))}({a})", lambda m: not is_a(m)),
        (f"({a} AND {b})", lambda m: is_a(m) and is_b(m)),
        (f"({a} OR {b} {c})", lambda m: is_a(m) or (is_b(m) and is_c(m))),
    ]
    return rng.choice(forms)


def all_answers(get, path, cursor, **params):
    """The messages or steps of all pages."""
    items, position = [], ""
    while True:
        answer = get(path, **params, **{cursor: position})
        items += answer[path]
        if not answer.get("more", position := answer["next"]):
            return items


async def fill(journal, messages, erased):
    """Seal two thirds of the messages, and erase one."""
    journal.maintenance.sealing = True
    for start in (0, 100, 200):
        await journal.commit([range_of(messages[start : start + 100], after=start)], None)
        if start < 200:
            await journal.engine.sealer.seal_all()
    await commit_own(journal, await journal.plan_erasure(erased))


@pytest.mark.parametrize(("seed", "queries"), [(1, 1), pytest.param(2, 16, marks=pytest.mark.slow)])
def test_every_kind_of_read_agrees_with_a_naive_evaluator(system, get, tmp_path, seed, queries):
    """Pages in both orders, positions, counts, field lists, and the filter of live streams."""
    rng = random.Random(seed)
    samples = [random_sample(rng) for _ in range(300)]
    messages = [Message(m.id, m.text, canonical(m.fields) if m.fields else "") for m in samples]
    with opened(tmp_path / "journal.sqlite") as journal:
        asyncio.run(fill(journal, messages, samples.pop(0).id))
        assert list(tmp_path.rglob("*.parquet"))
        asyncio.run(system.tables.journal.commit([range_of(messages)], None))  # gives the nodes their version vector
        for node in system.nodes.values():
            node.journal = journal
        for _ in range(queries):
            q, holds = random_query(rng)
            journal.scan_s, order = rng.choice((0.0, 60.0)), rng.choice(("asc", "desc"))
            matches = [sample for sample in samples if holds(sample)]
            expected = [sample.id for sample in matches]

            paged = all_answers(get, "messages", "after", q=q, order=order, limit=90)
            assert sorted(expected, reverse=order == "desc") == [message["id"] for message in paged], q
            assert expected == [message["id"] for message in all_answers(get, "messages", "position", q=q)], q
            assert expected == [m.id for m in filter(Matcher(search_params.search({"q": q})).matches, messages[1:])], q

            counted = Counter()
            for step in all_answers(get, "counts", "after", q=q, step="5m", by="@level"):
                groups = step["by"] | {"": step["messages"] - sum(step["by"].values())}
                counted.update({(step["time"], level): count for level, count in groups.items()})
            assert (
                Counter((ids.text_of_ms(ids.time_ms(m.id) // 300_000 * 300_000), m.level) for m in matches) == counted
            )

            journal.scan_s = 60.0
            listed = get("fields", q=q, top=100)["fields"]
            values = {(field["name"], top["value"]): top["messages"] for field in listed for top in field["values"]}
            assert Counter((name, spelled(value)) for m in matches for name, value in m.fields.items()) == values, q
