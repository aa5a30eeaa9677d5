"""Compares two answers, and says in a few words how they differ."""

import math
import re
from collections import Counter, defaultdict
from typing import NamedTuple

from tests.tools.compare_loki.cases import Case
from tests.tools.compare_loki.streams import MS, START_MS

EQUAL = "equal"
WE_REFUSE = "we refuse"
LOKI_REFUSES = "Loki refuses"
BOTH_REFUSE = "both refuse"
DIFFERENT = "DIFFERENT"
TOLERANCE = 1e-9  # relative, and absolute near zero
SHOWN_CHARACTERS = 200  # of one text
RANK = re.compile(r"\b((?:topk|bottomk)\s*(?:(?:by|without)\s*\([^)]*\)\s*)?\(\s*)\d+")


class Verdict(NamedTuple):
    """The outcome of a case. `topic` is the same for cases that probably have the same cause."""

    case: Case
    outcome: str
    topic: str = ""
    detail: str = ""


def judge(case, ours, ask_loki, ignored=()):
    """The verdict about our answer. `ask_loki` gives Loki's answer to a case, and `ignored` names labels."""
    theirs = ask_loki(case)
    if ours.status not in {200, 400}:
        return Verdict(case, DIFFERENT, f"our status is {ours.status}", ours.error)
    if theirs.status != 200:
        outcome = LOKI_REFUSES if ours.status == 200 else BOTH_REFUSE
        return Verdict(case, outcome, _gist(theirs.error), theirs.error[:SHOWN_CHARACTERS])
    if ours.status != 200:
        return Verdict(case, WE_REFUSE, _gist(ours.error), ours.error[:SHOWN_CHARACTERS])

    our_items = _without_labels(ours.items, ignored)
    their_items = _without_labels(theirs.items, ignored)
    if case.limit:
        difference = _line_difference(case, our_items, their_items)
    elif case.route.startswith("query"):
        difference = _sample_difference(our_items, their_items) or _order_difference(case, our_items, their_items)
        if difference and RANK.search(case.query):
            candidates = ask_loki(case._replace(query=RANK.sub(r"\g<1>10000", case.query))).items
            if _differs_by_ties(our_items, their_items, _without_labels(candidates, ignored)):
                difference = None
    else:
        difference = _item_difference(case.route.rpartition("/")[2], our_items, their_items)
    if difference is None:
        return Verdict(case, EQUAL, "not empty" if their_items else "empty")
    topic, detail = difference
    if ours.warnings:
        detail += f"\nour warning: {ours.warnings[0]}"
    return Verdict(case, DIFFERENT, topic, detail)


def _line_difference(case, ours, theirs):
    if len(ours) == len(theirs) == case.limit:
        # Any of the lines that have the last time may fill the limit.
        last_ns = (max if case.forward else min)(item.time_ns for item in theirs)
        ours = [item for item in ours if item.time_ns != last_ns] + _blanked(ours, last_ns)
        theirs = [item for item in theirs if item.time_ns != last_ns] + _blanked(theirs, last_ns)
    return _item_difference("lines", ours, theirs)


def _blanked(items, time_ns):
    return [item._replace(value="(at the limit)", labels=()) for item in items if item.time_ns == time_ns]


def _item_difference(noun, ours, theirs):
    """None, or the topic and the details."""
    extra = sorted((Counter(ours) - Counter(theirs)).elements())
    lacking = sorted((Counter(theirs) - Counter(ours)).elements())
    if not extra and not lacking:
        return None
    counts = f"we have {len(ours)}, Loki {len(theirs)}; {len(extra)} only ours, {len(lacking)} only Loki's"
    surplus = Counter(item.time_ns for item in extra)
    surplus.subtract(item.time_ns for item in lacking)
    for item in lacking:
        if surplus[item.time_ns] < 0:
            return f"{noun}: we lack some", f"{counts}\nonly Loki: {_shown(item)}"
    for item in extra:
        if surplus[item.time_ns] > 0:
            return f"{noun}: we have more", f"{counts}\nonly ours: {_shown(item)}"
    their = lacking[0]
    our = _nearest(their, [item for item in extra if item.time_ns == their.time_ns])
    if our.value != their.value:
        return f"{noun}: text", f"{counts}\nours: {_shown(our)}\nLoki: {_shown(their)}"
    topic, detail = _label_difference(our, their)
    return f"{noun}: {topic}", f"{counts}\nin {_shown(their._replace(labels=()))}\n{detail}"


def _sample_difference(ours, theirs):
    our_series = {item.labels: item for item in ours}
    their_series = {item.labels: item for item in theirs}
    extra = [item for labels, item in our_series.items() if labels not in their_series]
    lacking = [item for labels, item in their_series.items() if labels not in our_series]
    counts = f"we have {len(our_series)} series, Loki {len(their_series)}"
    if extra and lacking:
        topic, detail = _label_difference(_nearest(lacking[0], extra), lacking[0])
        return f"series: {topic}", f"{counts}\n{detail}"
    if lacking:
        return "series: we lack some", f"{counts}\nonly Loki: {_shown(lacking[0])}"
    if extra:
        return "series: we have more", f"{counts}\nonly ours: {_shown(extra[0])}"
    our_values = _grouped(ours, lambda item: item._replace(value=""))
    their_values = _grouped(theirs, lambda item: item._replace(value=""))
    points = sorted(our_values.keys() | their_values.keys())
    wrong = [point for point in points if not _are_close(our_values[point], their_values[point])]
    if not wrong:
        return None
    values = f"ours {our_values[wrong[0]]}, Loki {their_values[wrong[0]]}"
    return "samples", f"{len(wrong)} of {len(points)} differ; {values} at {_shown(wrong[0])}"


def _order_difference(case, ours, theirs):
    if case.route != "query" or not case.query.startswith("sort"):
        return None
    our_values = [item.value for item in ours]
    their_values = [item.value for item in theirs]
    return None if _are_close(our_values, their_values) else ("order", f"ours {our_values}\nLoki {their_values}")


def _differs_by_ties(ours, theirs, candidates):
    """True if `topk` has only chosen other series among those with equal values."""
    known = _grouped(candidates, lambda item: item._replace(value=""))
    if not all(_are_close([item.value], known[item._replace(value="")]) for item in ours):
        return False
    our_values = _grouped(ours, lambda item: item.time_ns)
    their_values = _grouped(theirs, lambda item: item.time_ns)
    return all(_are_close(our_values[time], their_values[time]) for time in our_values.keys() | their_values.keys())


def _grouped(items, key):
    values = defaultdict(list)
    for item in sorted(items, key=lambda item: (math.isnan(item.value), item.value)):
        values[key(item)].append(item.value)
    return values


def _are_close(ours, theirs):
    return len(ours) == len(theirs) and all(
        math.isclose(our, their, rel_tol=TOLERANCE, abs_tol=TOLERANCE) or (math.isnan(our) and math.isnan(their))
        for our, their in zip(ours, theirs, strict=True)
    )


def _nearest(item, others):
    return min(others, key=lambda other: len(set(other.labels) ^ set(item.labels)))


def _label_difference(our, their):
    extra = sorted(set(our.labels) - set(their.labels))
    lacking = sorted(set(their.labels) - set(our.labels))
    name = min(name for name, _ in extra + lacking).partition(" ")[0]
    return f"label {name}", f"only ours: {_shown_labels(extra)}\nonly Loki: {_shown_labels(lacking)}"


def _without_labels(items, names):
    return [
        item._replace(labels=tuple(pair for pair in item.labels if pair[0].partition(" ")[0] not in names))
        for item in items
    ]


def _shown(item):
    time = f"{(item.time_ns - START_MS * MS) / 1e9:.3f} s" if item.time_ns else ""
    value = "" if item.value == "" else repr(item.value)[:SHOWN_CHARACTERS]
    return " ".join(filter(None, (time, value, _shown_labels(item.labels) if item.labels else "")))


def _shown_labels(labels):
    return "{" + ", ".join(f"{name}={value!r}" for name, value in labels)[:SHOWN_CHARACTERS] + "}"


def _gist(error):
    """The beginning of an error, without the details of one query."""
    return re.sub(r"\d+", "N", re.split(r"[{\n]", error)[0])[:70]
