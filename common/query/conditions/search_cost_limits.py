"""Estimates the worst-case cost of a search, and limits the processor time that it really takes.

RE2 needs linear time, but up to 4 ns for each byte and instruction, which is 0.7 s for one pattern on one long message.
Most patterns are a thousand times faster than that. So the estimate only decides how much work is done in one step, and
a search is refused only for the time that it has actually taken.
"""

import time
from collections import Counter

from common.errors import OverrunError
from common.query.conditions.condition_tree import (
    Builtin,
    Condition,
    HasElement,
    HasShape,
    Pattern,
    Regex,
    Subject,
    Term,
    Wildcard,
    WildWord,
    compiled,
    terms,
)

FIELDS_PER_TEXT = 4  # reading so many fields takes about as long as searching the texts
SHAPE_COST = 32  # A shape usually takes 20 ns for each byte, and 350 ns at worst.
FORM_COST = 8  # of the forms of texts that have no index
# Work is a cost times the bytes that are searched.
STEP_WORK = 48_000_000  # of one step of a scan; at worst 0.35 s
INLINE_WORK = 1_000_000  # limit on the work that a facade does without letting other requests run; at worst 7 ms


class TimeBudget:
    """Processor time for some work, whose steps run in `with` blocks, one at a time, in any thread.

    Waiting does not count, so a busy machine refuses no more than an idle one. A step that has begun is finished.
    """

    def __init__(self, limit_s: float) -> None:
        self.limit_s = limit_s
        self.spent_s = 0.0
        self.is_cancelled = False
        self._began_s = 0.0

    def check(self) -> None:
        """Raise OverrunError if nothing is left."""
        if self.is_cancelled or self.spent_s > self.limit_s:
            raise OverrunError

    def __enter__(self) -> None:
        self.check()
        self._began_s = time.thread_time()

    def __exit__(self, *_error: object) -> None:
        self.spent_s += time.thread_time() - self._began_s


def cost_of(condition: Condition) -> int:
    """Estimate the worst-case work of a condition per byte of a message. The unit is one search for a plain word."""
    # A subject is what a term examines: a field, whose name is a `str`, or a built-in such as the message's text.
    by_subject = Counter[Subject]()
    for term, _ in terms(condition):
        if not isinstance(term, HasElement):  # it adds little to the Equals or Wildcard beside it
            by_subject[term.subject] += term_cost(term)
    if Builtin.JSON_LINE in by_subject:
        # A line filter of LogQL is repeated for each form in which a line may be stored. A message has only one of
        # them, so only the most expensive counts.
        forms = Builtin.JSON_LINE, Builtin.TEXT, Builtin.ANY_TEXT
        by_subject[Builtin.ANY_TEXT] = max(by_subject.pop(form, 0) for form in forms)
    # Different fields are different bytes of a message, so the work on them does not add up.
    of_fields = [by_subject.pop(subject) for subject in list(by_subject) if isinstance(subject, str)]
    return max(1, by_subject.total() + max(of_fields, default=0) + len(of_fields) // FIELDS_PER_TEXT)


def term_cost(term: Term) -> int:
    """Estimate the worst-case work of one term per byte. For a regular expression it grows with the compiled size."""
    # `parts` are the pieces between wildcards, so an array search with several of them costs as much as a wildcard.
    if isinstance(term, HasElement) and len(term.parts) > 1:
        return term_cost(Wildcard(term.subject, term.parts))
    if isinstance(term, HasShape):
        return SHAPE_COST
    if isinstance(term, Pattern):
        return FORM_COST
    if isinstance(term, Regex) and term.digits:  # It is searched for like a word.
        return 1
    return max(1, compiled(term.expression).programsize // 2) if isinstance(term, Regex | Wildcard | WildWord) else 1
