"""Fuzzes the query parser: any text is refused with a position, or is a tree that nodes and facades evaluate alike."""

import random

from common import ids
from common.errors import QueryError
from common.protocol.log_message import Message, canonical
from common.query.conditions.condition_tree import terms
from common.query.conditions.message_matching import DecodedMessage
from common.query.pipelines.pipeline_plans import StagedQuery, combined
from common.query.pipelines.single_message_stages import is_found
from common.query.protocol.search import encoded_search, staged_of
from common.query.syntax import parser
from nodes.query.evaluation import apply_search_to_batch
from nodes.storage.arrow_batch_exports import MessageBatch
from tests.fuzz.outcome import Outcome

SYNTAX = (*' ()"\\-*=~<>!|[]{}^$.+?:\n\0', " ", " OR ", " AND ", "NOT ", "!=", ">=", "{999}", "(?i", "(" * 30)
ESCAPES = (r"\pL", r"\C", r"\Q", r"\b", r"\ud83d", r"\ude00", r"\u00e9")
WORDS = ("a", "n", "error", "1", "-2.5", "1e999", "9007199254740993", "ß", "İ", "e\u0301", "ς", "😀", "한")
STARTS = (" a=", " n>", " n<=", " msg~", " a~", " level>=", " level=", ' "a"!=', " @topic=", " @topic~", ' msg~"')
STAGES = (' | extract "<a> <n>"', ' | extract "', "<a>", "<_>", ' | regexp "(?P<n>', ')"', '" from a', " | ")
MESSAGES = [
    Message(ids.new_id(), f"{word} {word.upper()}", canonical({"a": word, "n": word}), topic="a" * (len(word) == 1))
    for word in WORDS
]


def run(*, count, seed):
    """Check `count` random texts."""
    rng, outcome, batch = random.Random(seed), Outcome("queries", count), MessageBatch(MESSAGES)
    while outcome.take():
        kinds = (SYNTAX, ESCAPES, WORDS, STARTS, STAGES, chr(rng.randrange(0xD800)))
        query = "".join(map(rng.choice, rng.choices(kinds, (6, 1, 8, 3, 3, 1), k=rng.choice((2, 3, 5, 8, 40)))))
        try:
            outcome.count(_check(query, batch))
        except Exception as error:
            outcome.found(repr(error), query.encode())
    return outcome.done()


def _check(query, batch):
    try:
        condition = parser.parse(query, has_topics=True)
    except QueryError as error:
        if 0 <= error.position <= len(query):
            return "refused"
        raise
    search, messages = (
        encoded_search(condition),
        [DecodedMessage(message.msg, message.fields, message.topic, message.id) for message in MESSAGES],
    )
    given, staged = condition if isinstance(condition, StagedQuery) else StagedQuery(condition, ()), staged_of(search)
    assert combined([given]) == combined([staged])
    assert [is_found(message, staged) for message in messages] == apply_search_to_batch.matching(
        batch, search
    ).to_pylist()
    for message in messages:
        list(message.matches(term for term, _ in terms(staged.conditions)))
    return "parsed"
