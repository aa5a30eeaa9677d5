"""Converts stored messages into the JSON bodies that clients receive.

It adds the fields that a search's stages extract, and the *extras* that the parameter `with` asks for, such as the
level or the spans to highlight. Nodes send messages as they are stored, so none of this counts toward the size limits
of a message or a reply.

RE2 cannot be interrupted, but it releases the GIL. So a message on which a search may take long is processed in a
thread, while the facade's own thread serves other requests.
"""

import asyncio
import json
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import repeat
from typing import Any

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from common import ids
from common.errors import OverrunError
from common.formats.unwrap_inner_message import unwrapped
from common.protocol.log_message import FieldValue, Message, canonical, raw_fields
from common.protocol.search import Search
from common.query.conditions.condition_tree import Builtin, Subject, terms
from common.query.conditions.message_matching import DecodedMessage, Span, merged
from common.query.conditions.search_cost_limits import INLINE_WORK, TimeBudget
from common.query.error_tracking.root_cause_exception import root_cause
from common.query.pipelines.single_message_stages import MessageRow
from common.query.protocol.search import search_cost, staged_of, stages_of
from common.query.records.derived_record_values import values_of
from common.query.records.original_number_spellings import as_sent
from common.query.records.service_and_host import source_of
from common.query.values.text_normalisation import HIDDEN, NOTES, SPELLINGS
from facade.auth.read_position_encryption import NO_SEAL, Seal
from facade.greenlet_scheduler import PACE_S, Scheduler, is_abandoned
from facade.query.schema import Highlights, MessageBody, RootCauseBody
from facade.regex_thread import offloaded

HIGHLIGHTS_S = 1.0  # One page gets this much processor time. An ordinary query takes 0.05 s for 1,000 messages.
HIGHLIGHTS_WAIT_S = 3.0  # One page waits for the thread at most this long.

# One step of highlighting gives the matching spans that it has found, by the text or field in which they are.
_Step = dict[Subject, list[Span]]

# All requests share this thread, which starts when it is first needed.
_highlights_thread = ThreadPoolExecutor(1, thread_name_prefix="highlights")


def message_body(entry: Message, default_topic: str | UnsetType = UNSET) -> MessageBody:
    """Convert a stored message to its JSON body. `default_topic` is the `topic` to show for the default topic."""
    # The fields are stored as JSON. Raw passes that text on without encoding it again, so `1.50` keeps its spelling.
    fields: Any = raw_fields(as_sent(entry.fields)) or UNSET
    return MessageBody(
        entry.id, ids.time_text(entry.id), entry.msg, fields, entry.node or UNSET, entry.topic or default_topic
    )


def service_of(text: str, fields: Mapping[str, FieldValue]) -> str | UnsetType:
    names = source_of(Builtin.SERVICE, text, fields)  # has one name, or none
    return next(iter(names.values()), UNSET)


def root_cause_body(text: str, fields: Mapping[str, FieldValue]) -> RootCauseBody | UnsetType:
    cause = root_cause(text, fields)
    if not cause:
        return UNSET
    return RootCauseBody(
        cause.type, cause.message, cause.frame, cause.kind, cause.line, cause.summary, cause.in_library
    )


@dataclass(frozen=True)
class Presenter:
    """Makes the bodies of messages, with the extras that a client has asked for. Equal presenters make equal bodies.

    Attributes:
        default_topic: see `message_body`.
        seal: for the positions that the client gets.
    """

    scheduler: Scheduler
    extras: frozenset[str]
    search: Search
    default_topic: str | UnsetType = UNSET
    seal: Seal = NO_SEAL

    def bodies(self, entries: Sequence[Message]) -> Iterator[MessageBody]:
        """Lazily convert messages to their JSON bodies, with any extracted fields and extras."""
        has_stages = bool(stages_of(self.search))
        if not (self.extras or has_stages):
            return map(message_body, entries, repeat(self.default_topic))
        highlighter = Highlighter(self.scheduler, self.search)
        return (self._with_extras(entry, highlighter, has_stages=has_stages) for entry in self.scheduler.paced(entries))

    def _with_extras(self, entry: Message, highlighter: "Highlighter", *, has_stages: bool) -> MessageBody:
        """Build a message's body with the fields that the search's stages compute, and the requested extras."""
        message = DecodedMessage(entry.msg, entry.fields, entry.topic, entry.id)
        shown = message  # Highlights refer to the fields that the client sees.
        body = message_body(entry, self.default_topic)

        # If the search has stages, the client sees the fields as they are after them.
        row = None
        if has_stages:
            row = after_stages(message, self.search, self.scheduler)
            body = replace(body, fields=_fields_as_sent(entry.fields, row) or UNSET)
            shown = DecodedMessage(entry.msg, canonical(row.fields()))

        if "level" in self.extras:
            body = replace(body, level=(row or message).level or UNSET)
        if "service" in self.extras:
            body = replace(body, service=service_of(entry.msg, message.fields))
        if "error" in self.extras:
            body = replace(body, error=root_cause_body(entry.msg, message.fields))
        if "record" in self.extras:
            body = replace(body, record=values_of(message.fields))
        if "text" in self.extras:
            text = unwrapped(entry.msg)[0]  # the text inside a wrapper, such as a JSON line
            if text != entry.msg:
                body = replace(body, text=text)
        if "matches" in self.extras:
            matches = highlighter.highlights(shown)
            if body.text is not UNSET:  # The unwrapped text has other offsets, so it is highlighted by itself.
                inner = highlighter.highlights(DecodedMessage(body.text, ""))
                matches = replace(matches, text=inner.msg, incomplete=inner.incomplete or matches.incomplete)
            body = replace(body, matches=matches)
        return body


def after_stages(message: DecodedMessage, search: Search, scheduler: Scheduler) -> MessageRow:
    """Apply the search's stages to a message, and return the resulting row. Costly stages run in a thread.

    Raises:
        CostlyQueryError: the thread is busy for too long.
    """
    work = partial(MessageRow(message).show, stages_of(search))
    return offloaded(scheduler, search_cost(search) * message.characters, work)


def _fields_as_sent(stored: str, row: MessageRow) -> dict[str, Any]:
    """Return a row's visible fields, with each stored number in its original spelling, such as `1.50`.

    `stored` is the message's fields as stored JSON. If a spelling differs from the canonical one, the internal field
    SPELLINGS records it. A field that a stage has copied or renamed keeps its spelling too.
    """
    fields: dict[str, Any] = {name: value for name, value in row.fields().items() if name not in HIDDEN}
    if SPELLINGS not in stored:
        return fields

    # Decode the fields as they were sent. A Raw number keeps its text when it is encoded again.
    original = json.loads(as_sent(stored), parse_float=msgspec.Raw, parse_int=msgspec.Raw)
    if SPELLINGS not in original:
        fields.pop(SPELLINGS, None)

    # Put the original value into each field. One that a stage has written has an original only if it is a copy of a
    # stored field, as after `rename`. One that a `format` stage has extracted has none.
    for name in fields:
        source_name = row.copied.get(name) if name in row.written else name
        if source_name in original and source_name not in row.formatted:
            fields[name] = original[source_name]
    return fields


class Highlighter:
    """Highlights the messages of one page."""

    def __init__(self, scheduler: Scheduler, search: Search) -> None:
        self._scheduler = scheduler
        self._terms = [term for term, is_positive in terms(staged_of(search).conditions) if is_positive]
        self._cost = search_cost(search)
        self._budget = TimeBudget(HIGHLIGHTS_S)
        self._waited_s = 0.0

    def highlights(self, message: DecodedMessage) -> Highlights:
        """Find the spans of a message's text and fields that the search matches.

        Once the page's time budget is used up, the result is flagged as incomplete.
        """
        steps = message.matches(self._terms)  # This is lazy, so the work can be paused or ended between two steps.
        done: list[_Step] = []
        is_complete = False

        # Run the steps in a thread if one may take long, and otherwise here in turns. OverrunError means that time is
        # up.
        with suppress(OverrunError):
            if self._cost * message.characters > INLINE_WORK:
                self._run_in_thread(steps, done)
            else:
                while not self._run_for_a_turn(steps, done):
                    self._scheduler.sleep(0.0)
            is_complete = True

        # Collect the spans of all finished steps by subject. A subject is a field's name, or the text.
        spans: _Step = {}
        for step in filter(None, done.copy()):  # It is copied, because after a timeout the thread may still add one.
            for subject, spans_of_step in step.items():
                spans.setdefault(subject, []).extend(spans_of_step)
        in_fields = {name: merged(spans[name]) for name in spans if isinstance(name, str) and name not in NOTES}
        return Highlights(merged(spans.get(Builtin.TEXT, ())), in_fields, incomplete=not is_complete or UNSET)

    def _run_for_a_turn(self, steps: Iterator[_Step], done: list[_Step]) -> bool:
        """Move highlighting results from `steps` to `done` for about PACE_S. Return True if all steps are finished."""
        ends_s = time.perf_counter() + PACE_S
        with self._budget:
            for step in steps:
                done.append(step)
                if time.perf_counter() > ends_s:
                    return False
        return True

    def _run_in_thread(self, steps: Iterator[_Step], done: list[_Step]) -> None:
        """Compute all highlighting `steps` of one message in the shared thread, and append their results to `done`.

        A page has two limits: `_budget` for processor time, and HIGHLIGHTS_WAIT_S for the time that it waits for the
        thread, which other requests use too. Raises OverrunError if either is used up, or if the client has left.
        """

        def run() -> None:
            while not self._run_for_a_turn(steps, done):
                pass

        self._budget.is_cancelled |= is_abandoned()
        self._budget.check()
        began_s = self._scheduler.time()
        future = asyncio.wrap_future(_highlights_thread.submit(run), loop=self._scheduler.loop)
        try:
            self._scheduler.wait(future, max(HIGHLIGHTS_WAIT_S - self._waited_s, 0.0))
        except TimeoutError as error:
            # A thread cannot be interrupted, but a cancelled budget stops it at its next check.
            self._budget.is_cancelled = True
            future.cancel()
            raise OverrunError from error
        self._waited_s += self._scheduler.time() - began_s
