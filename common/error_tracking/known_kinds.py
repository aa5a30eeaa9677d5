"""Remembers which kinds of messages have occurred, so that an alert rule can tell which are new.

A *form* is a message's text with its values masked (see `masking_for_patterns`). A *kind* is a template that merges
similar forms, as in the Patterns view. It is new if none of its forms has occurred within the rule's duration. So "user
eve left" is not new after "user <*> left" has occurred with other names.

Unlike that view, it also tells forms apart by the *signature* of their error (see `exception_dimensions`), because a
text such as "unhandled exception" may stand for any bug. A *group* is the values of the rule's `by`. A *family* is the
forms that could merge: those with the same group, signature and punctuation.

The form of an exception may end with the program's own words (see `own_words`). Other words make another kind. But the
exception without any words may have come from any place, so it makes all words known, and any words make it known.
"""

import heapq
import itertools
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from common import fair_shares
from common.error_tracking.merging_similar_kinds import merged_forms
from common.query.error_tracking import own_words
from common.query.error_tracking.exception_dimensions import AFTER_DOUBTFUL_NAME, BEFORE_NAMES, BEFORE_SIGNATURE
from common.query.grouping import group_by_dimensions
from common.query.pipelines.column_types import TIME, Cell
from common.query.pipelines.expressions import Aggregate, Dimension, Value
from common.query.pipelines.pipeline_plans import Plan
from common.query.reducers import message_templates
from common.query.stages.math import Math
from common.query.stages.stats import Stats

MOST_FORMS = 20_000  # limit on the forms that are remembered
KEPT_SHARE = 0.9  # the share of MOST_FORMS that stays when the limit is reached
COMPARED_FORMS = 1_000  # limit on the known forms of one punctuation that are merged at once, which bounds the time
TEMPLATE_FORMS = 50  # forms that are enough to stand for a template, so that endless names fill no memory
THINNING_FORMS = 250  # further forms of one punctuation after which those beyond TEMPLATE_FORMS are dropped
OPEN_NAMES = 50  # An error that is known with so many names has values there, so a further one is not new.
DOUBTFUL_NAMES = 6  # the same for missing keys without a trace, and for properties in one function of Node.js

_Group = tuple[str | None, ...]
_Scope = tuple[_Group, str]
_Family = tuple[_Scope, str]


class GroupForm(NamedTuple):
    """A form with its cause (`masking_for_patterns.with_cause`) in one group, and the signature of its error."""

    group: _Group
    form: str
    signature: str = ""

    @classmethod
    def of(cls, values: _Group) -> "GroupForm":
        """The inverse of `values`. A quote is dropped, because records with different ones may be one kind."""
        return cls(values[:-1], *own_words.form_and_signature((values[-1] if values else None) or ""))

    @property
    def without_words(self) -> "GroupForm | None":
        """The same exception without the program's own words, or None if it has none."""
        message, _, words = self.form.partition(own_words.AFTER_MESSAGE)
        return GroupForm(self.group, message, self.signature) if words else None

    @property
    def values(self) -> _Group:
        """A value for each of `dimensions_of`."""
        return (*self.group, f"{self.form}{BEFORE_SIGNATURE}{self.signature}" if self.signature else self.form)

    @property
    def scope(self) -> _Scope:
        """Forms of different scopes are never merged."""
        return self.group, self.signature

    @property
    def unnamed_family(self) -> _Family:
        return self._replace(signature=self.signature.partition(BEFORE_NAMES)[0]).family

    @property
    def family(self) -> _Family:
        """Only the forms of one family can be of the same kind."""
        return self.scope, message_templates.punctuation(self.form)


class MessageKind(NamedTuple):
    """A template with some of its forms, the earliest first."""

    template: str
    forms: list[GroupForm]

    @property
    def group(self) -> _Group:
        return self.forms[0].group


class FormRow(NamedTuple):
    """A row of `forms_plan`: the number of messages with a form in a group, and the bounds of their times."""

    key: GroupForm
    messages: int
    first_ms: int
    last_ms: int

    @classmethod
    def of(cls, cells: Sequence[Cell]) -> "FormRow":
        *values, form, messages, first_ms, last_ms = cells
        group = tuple(None if value is None else str(value) for value in values)
        key = GroupForm.of((*group, str(form or "")))
        return cls(key, int(messages or 0), int(first_ms or 0), int(last_ms or 0))


def dimensions_of(by: Sequence[str]) -> tuple[str, ...]:
    """What a rule groups by."""
    return (*by, group_by_dimensions.RECORD_KEY)


def forms_plan(by: Sequence[str]) -> Plan:
    """Build the table query that counts each form in each group, with the times of its first and last message."""
    names = dimensions_of(by)
    named = tuple(Dimension(f"by{index}", Value(name)) for index, name in enumerate(names))
    columns = Aggregate("n", "count"), Aggregate("first", "min", Value(TIME)), Aggregate("last", "max", Value(TIME))

    # `math first as first` converts a time to a number of milliseconds.
    as_numbers = Math("first", Value("first")), Math("last", Value("last"))
    return Plan((Stats(columns, named), *as_numbers))


class KnownKinds:
    """The forms that have occurred.

    Args:
        sender_of: returns the sender of a group. When the memory is full, the sender with the most forms gives way.

    Attributes:
        last_ms: the time of the latest message of each form.
        lost_ms: the latest of these times that it has dropped for lack of room; 0 if there was room for all.
    """

    def __init__(self, duration_ms: int, sender_of: Callable[[_Group], Hashable] = lambda _group: None) -> None:
        self.last_ms: dict[GroupForm, int] = {}
        self.lost_ms = 0
        self._duration_ms = duration_ms
        self._sender_of = sender_of
        self._families: dict[_Family, dict[GroupForm, None]] = {}  # in the order of their addition
        self._added: dict[_Family, int] = {}  # to each family, since it was thinned
        self._name_counts = Counter[_Family]()  # for each error without its names, the number of its families
        self._latest_words: dict[GroupForm, GroupForm] = {}  # for an exception without words, its latest form with some

    def has(self, key: GroupForm, time_ms: int) -> bool:
        """True if a form has occurred within the duration before a time, or after that time."""
        oldest_ms = time_ms - self._duration_ms
        if self.last_ms.get(key, oldest_ms) > oldest_ms:
            return True
        relative = key.without_words or self._latest_words.get(key)
        return relative is not None and self.last_ms.get(relative, oldest_ms) > oldest_ms

    def recognise(self, key: GroupForm) -> None:
        """A subclass with a further source of known forms looks a form up there."""

    def add(self, key: GroupForm, time_ms: int) -> None:
        """Note that a *form*, a message with its values masked, has occurred at a time.

        A *family* is the forms that could merge into one template. Memory is bounded in two ways: a growing family
        keeps only a few forms of each template, and the largest sender loses its oldest when there are too many in all.
        """
        if whole := key.without_words:
            latest = self._latest_words.get(whole)
            if latest is None or self.last_ms[latest] <= time_ms:
                self._latest_words[whole] = key
        if key in self.last_ms:
            self.last_ms[key] = max(self.last_ms[key], time_ms)
            return
        family = key.family
        self.last_ms[key] = time_ms
        if family not in self._families:
            # Count with how many different identifiers (such as column names) this error is known.
            self._name_counts[key.unnamed_family] += 1
        self._families.setdefault(family, {})[key] = None

        # After every THINNING_FORMS additions to a family, thin out its newest forms.
        self._added[family] = self._added.get(family, 0) + 1
        if self._added[family] >= THINNING_FORMS:
            self._added[family] = 0
            newest_first = reversed(self._families[family])
            self._thin(list(itertools.islice(newest_first, COMPARED_FORMS)))

        if len(self.last_ms) > MOST_FORMS:
            self._evict_oldest()

    def _evict_oldest(self) -> None:
        """Forget the least recent forms of the largest senders, until only KEPT_SHARE of MOST_FORMS remain."""
        newest_first = sorted(self.last_ms, key=self.last_ms.__getitem__)[::-1]
        # The groups of one sender, such as its environments, share its part in the same way.
        ranked = fair_shares.by_turns(newest_first, lambda key: key.group)
        _, oldest = fair_shares.within_limit(
            ranked, int(KEPT_SHARE * MOST_FORMS), lambda key: self._sender_of(key.group)
        )
        newest_dropped_ms = max(self.last_ms[key] for key in oldest)
        self.lost_ms = max(self.lost_ms, newest_dropped_ms)  # The memory is incomplete up to this time.
        self._drop(oldest)

    def expire(self, before_ms: int) -> None:
        """Drop the forms that have not occurred since a time."""
        self._drop([key for key, last_ms in self.last_ms.items() if last_ms < before_ms])

    def new_kinds(self, first_ms: Mapping[GroupForm, int]) -> list[MessageKind]:
        """Return the kinds of messages that are new among some forms, earliest first.

        A *form* is a message with its values masked, and `first_ms` has the time of each. An unseen form is merged with
        the known forms of its *family*, those with the same group, error and punctuation. So "user eve left" is not new
        if "user <*> left" is known.
        """
        unseen = defaultdict(list)
        for key, time_ms in first_ms.items():
            if not self.has(key, time_ms) and not self._is_known_with_many_names(key):
                unseen[key.family].append(key)

        # Merge them with the family's most recently seen forms, and judge each resulting template.
        kinds: list[MessageKind] = []
        for family, keys in unseen.items():
            known = heapq.nlargest(COMPARED_FORMS, self._families.get(family, ()), key=self.last_ms.__getitem__)
            for template, members in _merged({*keys, *known}):
                kinds += self._new_kinds_of_template(template, members, first_ms)
        return sorted(kinds, key=lambda kind: (first_ms[kind.forms[0]], kind.template))

    def _is_known_with_many_names(self, error: GroupForm) -> bool:
        """Check whether an error has already occurred with many different names, as in "no such column: NAME".

        Such names evidently come from users' input, so one more does not make a new error. Fewer names are enough if
        they are often users' input anyway, like a missing key. The error's signature then ends with
        AFTER_DOUBTFUL_NAME.
        """
        is_likely_user_input = error.signature.endswith(AFTER_DOUBTFUL_NAME)
        enough_names = DOUBTFUL_NAMES if is_likely_user_input else OPEN_NAMES
        error_without_name = error.unnamed_family
        return self._name_counts[error_without_name] >= enough_names

    def _new_kinds_of_template(
        self, template: str, members: list[GroupForm], arrival_ms: Mapping[GroupForm, int]
    ) -> Iterator[MessageKind]:
        """Yield what is new among the messages (`members`) that fit one template, such as "user <*> left".

        `arrival_ms` has the arrival time of the members that are being judged; the others were seen before. If no
        member is known, the whole template is new. Otherwise a member is new only if it has an alarming word, such as
        "failed", in place of a wildcard.
        """
        unseen = [member for member in members if member in arrival_ms and not self.has(member, arrival_ms[member])]
        if not unseen:
            return
        unseen.sort(key=lambda member: (arrival_ms[member], member.form))
        earliest_ms = arrival_ms[unseen[0]]
        is_template_known = any(self.has(member, earliest_ms) for member in members)
        if not is_template_known:
            yield MessageKind(template, unseen)
            return
        for member in unseen:
            has_alarming_word = message_templates.adds_trouble(member.form, template)
            if has_alarming_word:
                yield MessageKind(template=member.form, forms=[member])

    def _thin(self, keys: Iterable[GroupForm]) -> None:
        """Save memory by forgetting all but the latest TEMPLATE_FORMS forms of each template among `keys`.

        A form with a word such as "failed" where its template varies is always kept.
        """
        for template, members in _merged(keys):
            plain = [key for key in members if not message_templates.adds_trouble(key.form, template)]
            plain.sort(key=self.last_ms.__getitem__, reverse=True)
            self._drop(plain[TEMPLATE_FORMS:])

    def _drop(self, keys: Iterable[GroupForm]) -> None:
        """Forget some forms (messages with masked values), and the bookkeeping of each family that becomes empty.

        A family is the forms that could merge. `_name_counts` counts the families of one error that differ only in
        identifiers.
        """
        for key in keys:
            family = key.family
            del self.last_ms[key], self._families[family][key]
            if (whole := key.without_words) and self._latest_words.get(whole) == key:
                del self._latest_words[whole]
            if not self._families[family]:
                del self._families[family], self._added[family]
                self._name_counts[key.unnamed_family] -= 1
                if not self._name_counts[key.unnamed_family]:
                    del self._name_counts[key.unnamed_family]


def _merged(keys: Iterable[GroupForm]) -> Iterator[tuple[str, list[GroupForm]]]:
    """`merged_forms` for the forms of one group."""
    by_form = {key.form: key for key in keys}
    for template, forms in merged_forms(by_form):
        yield template, [by_form[form] for form in forms]
