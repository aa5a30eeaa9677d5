"""Which forms merge into a template, and which kinds of messages are new."""

import pytest

from common.error_tracking import known_kinds
from common.error_tracking.known_kinds import GroupForm, KnownKinds
from common.query.levels.log_levels import LEVELS
from common.query.reducers import message_templates
from common.query.reducers.message_templates import Seen
from common.query.values import masking_for_patterns

NAMES = ["ann", "bob", "cy", "di", "ed", "flo", "gus", "hal", "ida", "jo"]
INFO, WARN = LEVELS.index("info"), LEVELS.index("warn")
EVE = "user eve left"


def left(name, group=()):
    return GroupForm(group, f"user {name} left")


@pytest.mark.parametrize(
    ("form", "words", "merges"),
    [
        ("user {} left", NAMES[:4], True),
        ("user {} left", NAMES[:3], False),
        ("user {}", NAMES[:4], False),
        ("user {} 0 at_0", NAMES[:4], True),
        ("user {} 0", NAMES[:4], False),
        ("the job {}", ["began", "ended", "paused", "failed"], False),
        ("the job {}", [*NAMES[:9], "failed"], True),
    ],
)
def test_forms_merge_if_a_word_varies_like_a_name_among_enough_fixed_words(form, words, merges):
    merged = [template for template, _ in message_templates.merged(map(form.format, words))]
    assert (merged == [form.format(masking_for_patterns.ANY_WORD)]) == merges


@pytest.mark.parametrize(
    ("earlier", "form", "recent", "is_new"),
    [
        ([Seen(5, INFO)] * 10, EVE, Seen(10, INFO), False),
        ([Seen(5, INFO)] * 9, EVE, Seen(1, INFO), True),
        ([Seen(5, INFO)] * 10, EVE, Seen(11, INFO), True),
        ([Seen(5, INFO)] * 9 + [Seen(50, INFO)], EVE, Seen(100, INFO), False),
        ([Seen(5, INFO)] * 10, EVE, Seen(1, WARN), True),
        ([Seen(5, INFO)] * 10, "user failed left", Seen(1, INFO), True),
        ([Seen(5, INFO)] * 9 + [Seen(5, WARN)], EVE, Seen(1, INFO), True),
        ([Seen(5, WARN)] * 9 + [Seen(1, WARN)], EVE, Seen(1, WARN), False),
    ],
)
def test_a_further_word_is_expected_only_among_many_and_if_it_is_like_them(earlier, form, recent, is_new):
    known = {left(name).form: seen for name, seen in zip(NAMES, earlier, strict=False)}
    assert bool(list(message_templates.new_among({form: recent}, known))) == is_new


def test_a_form_is_known_for_the_duration_after_its_latest_message():
    known = KnownKinds(100)
    known.add(left("ann"), 50)
    known.add(left("ann"), 10)
    assert known.has(left("ann"), 149)
    assert not known.has(left("ann"), 150)

    known.expire(50)
    assert known.has(left("ann"), 50)
    known.expire(51)
    assert not known.has(left("ann"), 50)


def test_a_further_name_is_new_only_in_another_group_or_after_the_duration_or_as_a_trouble():
    known = KnownKinds(100)
    for name in NAMES:
        known.add(left(name), 0)

    assert not known.new_kinds({left("eve"): 50})
    assert known.new_kinds({left("eve", ("other",)): 50})
    assert known.new_kinds({left("eve"): 100})
    assert [kind.template for kind in known.new_kinds({left("failed"): 50})] == ["user failed left"]


def test_new_kinds_and_their_forms_begin_with_the_earliest():
    times_ms = {left("ann"): 9, left("bob"): 8, left("cy"): 7, left("di"): 2, GroupForm((), "a start"): 5}
    users, start = KnownKinds(100).new_kinds(times_ms)
    assert users.forms == [left("di"), left("cy"), left("bob"), left("ann")]
    assert start.template == "a start"


def test_each_class_of_a_cause_is_a_kind_of_its_own():
    forms = [
        GroupForm((), masking_for_patterns.with_cause("the call has failed", f"{name}: gone"), name)
        for name in NAMES[:4]
    ]
    assert len(KnownKinds(100).new_kinds(dict.fromkeys(forms, 0))) == 4


def test_a_full_memory_drops_the_forms_that_were_silent_longest_and_notes_until_when(monkeypatch):
    monkeypatch.setattr(known_kinds, "MOST_FORMS", 3)
    known = KnownKinds(100)
    for name, time_ms in [("ann", 1), ("bob", 2), ("cy", 3), ("ann", 4), ("di", 5)]:
        known.add(left(name), time_ms)
    assert known.last_ms.keys() == {left("ann"), left("di")}
    assert known.lost_ms == 3


def test_a_template_keeps_only_its_latest_forms_and_those_with_a_trouble(monkeypatch):
    monkeypatch.setattr(known_kinds, "THINNING_FORMS", 11)
    monkeypatch.setattr(known_kinds, "TEMPLATE_FORMS", 2)
    known = KnownKinds(100)
    for time_ms, name in enumerate(["failed", *NAMES]):
        known.add(left(name), time_ms)
    assert known.last_ms.keys() == {left("failed"), left("ida"), left("jo")}
    assert known.lost_ms == 0


def test_causes_without_a_class_merge_like_other_words():
    forms = [
        GroupForm((), masking_for_patterns.with_cause("the call has failed", f"user {name} is gone"))
        for name in NAMES[:4]
    ]
    assert len(KnownKinds(100).new_kinds(dict.fromkeys(forms, 0))) == 1


def test_a_known_form_is_not_reported_beside_a_new_one_although_it_names_a_trouble():
    known = KnownKinds(100)
    for name in [*NAMES, "failed"]:
        known.add(left(name), 0)
    assert not known.new_kinds({left("failed"): 50, left("eve"): 50})


def test_a_template_keeps_the_forms_with_the_latest_messages_and_is_thinned_only_now_and_then(monkeypatch):
    monkeypatch.setattr(known_kinds, "THINNING_FORMS", 5)
    monkeypatch.setattr(known_kinds, "TEMPLATE_FORMS", 2)
    known = KnownKinds(100)
    for name, time_ms in zip(NAMES, [1, 9, 2, 8, 3, 4, 4, 4], strict=False):
        known.add(left(name), time_ms)
    assert list(known.last_ms) == [left(name) for name in ("bob", "di", "flo", "gus", "hal")]
