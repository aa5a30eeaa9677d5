"""Random queries, and random records to run them on."""

import fnmatch
import json
import operator
import re
import unicodedata
from decimal import Decimal, InvalidOperation
from typing import NamedTuple

from common import ids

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
