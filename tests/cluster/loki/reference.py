"""LogQL evaluated line by line and point by point, from its documentation and docs/reference/logql.md.

Nothing here uses the product, not even its parser: each function returns a construct's text and its meaning.
"""

import json
import math
import operator
import re
import statistics
from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import NamedTuple

from common.formats.ansi_colours import without_colours
from tests.cluster.loki.records import MS

STREAM_LABELS = {"service_name", "job", "app", "host", "container", "env"}  # the default labels that the records have
SECONDS = {"us": 1e-6, "ms": 1e-3, "s": 1, "m": 60, "h": 3_600}
BYTES = {"B": 1, "KB": 1_000, "KiB": 1_024, "MB": 1_000_000}
COMPARISONS = {
    "==": operator.eq,
    "!=": operator.ne,
    ">": operator.gt,
    ">=": operator.ge,
    "<": operator.lt,
    "<=": operator.le,
}
ARITHMETIC = {"+": operator.add, "-": operator.sub, "*": operator.mul, "/": operator.truediv}
AGGREGATES = {"sum": math.fsum, "count": len, "avg": statistics.fmean, "min": min, "max": max}


class Line(NamedTuple):
    """A line as the next stage of a pipeline sees it."""

    time_ns: int
    text: str
    labels: dict
    strings: Iterable  # the label and the value of the stored fields that line filters also search
    message: str

    def with_labels(self, labels):
        merged = {name: value for name, value in (self.labels | labels).items() if value}
        return self._replace(labels=merged)


class Predicate(NamedTuple):
    """A test of labels, in a selector or a label filter."""

    text: str
    holds: Callable  # of the labels


class Stage(NamedTuple):
    """One step of a pipeline."""

    text: str
    apply: Callable  # maps a line to a line, or to None
    named: Iterable = ()  # the labels that it makes or keeps


class Log(NamedTuple):
    """A log query with all its results."""

    text: str
    lines: list  # oldest first
    named: frozenset = frozenset()  # by its stages


class Metric(NamedTuple):
    """A metric query, which can be evaluated at any time."""

    text: str
    at: Callable  # maps milliseconds to {frozenset of label pairs: value}


def line_of(record):
    exact_last = sorted(record.fields, key=lambda name: label_name(name) == name)
    labels = {label_name(name): str(record.fields[name]) for name in exact_last}
    services = [labels[name] for name in ("service_name", "service", "app", "container", "job") if name in labels]
    labels |= {"service_name": next(iter(services), "unknown_service"), "detected_level": record.level}
    strings = tuple(
        (label_name(name), value)
        for name, value in record.fields.items()
        if isinstance(value, str) and not name.startswith("resource.") and name not in STREAM_LABELS
    )
    return Line(record.time_ns, record.text, {}, strings, record.message).with_labels(labels)


def label_name(field):
    return re.sub(r"[^A-Za-z0-9_]", "_", field.removeprefix("resource."))


def stream_of(line):
    return {name: value for name, value in line.labels.items() if name in STREAM_LABELS}


def converted(text, conversion):
    """The number that a text means, or None. The conversion is "duration", "bytes" or ""."""
    if not conversion:
        return float(text) if re.fullmatch(r"-?\d+(\.\d+)?", text) else None
    units = SECONDS if conversion == "duration" else BYTES
    term = rf"([\d.]+)({'|'.join(units)})"
    if not re.fullmatch(f"({term})+", text):
        return None
    return sum(float(amount) * units[unit] for amount, unit in re.findall(term, text))


def quoted(text):
    return f"`{text}`" if "\\d" in text else json.dumps(text, ensure_ascii=False)


def matcher(name, sign, value):
    expression = re.compile(value if "~" in sign else re.escape(value))
    return Predicate(
        f"{name}{sign}{quoted(value)}",
        lambda labels: bool(expression.fullmatch(labels.get(name, ""))) != sign.startswith("!"),
    )


def comparison(name, sign, bound, conversion=""):
    def holds(labels):
        value = converted(labels.get(name, ""), conversion)
        return value is not None and COMPARISONS[sign](value, converted(bound, conversion))

    return Predicate(f"{name} {sign} {bound}", holds)


def junction(left, word, right):
    combine = any if word == "or" else all
    return Predicate(
        f"({left.text} {word} {right.text})", lambda labels: combine((left.holds(labels), right.holds(labels)))
    )


def label_filter(predicate):
    return Stage(f"| {predicate.text}", lambda line: line if predicate.holds(line.labels) else None)


def line_filter(sign, *values):
    expression = re.compile("|".join(values if "~" in sign else map(re.escape, values)))

    def apply(line):
        matches = any(map(expression.search, (without_colours(line.text), *(value for _, value in line.strings))))
        return line if matches != sign.startswith("!") else None

    return Stage(f"{sign} " + " or ".join(map(quoted, values)), apply)


def parser(name, **paths):
    """`json` or `logfmt`. Ingestion has parsed the line, so only named paths add labels."""

    def apply(line):
        values = {"msg": line.message if name == "logfmt" else line.text} | line.labels
        return line.with_labels({label: values.get(label_name(path)) for label, path in paths.items()})

    return Stage(f"| {name} " + ", ".join(f'{label}="{path}"' for label, path in paths.items()), apply, tuple(paths))


def regexp(expression):
    def apply(line):
        match = re.search(expression, line.text, re.ASCII)
        return line.with_labels(match.groupdict()) if match else line

    return Stage(f"| regexp {quoted(expression)}", apply, tuple(re.compile(expression).groupindex))


def pattern(expression):
    prefix, *pieces = re.split(r"<(\w+)>", expression)

    def apply(line):
        if not line.text.startswith(prefix):
            return line
        rest, captures = line.text.removeprefix(prefix), {}
        for name, literal in zip(pieces[::2], pieces[1::2], strict=True):
            captures[name], _, rest = rest.partition(literal) if literal else (rest, "", "")
        return line.with_labels({name: value for name, value in captures.items() if value and name != "_"})

    return Stage(f"| pattern {quoted(expression)}", apply, frozenset(pieces[::2]) - {"_"})


def line_format(template):
    return Stage(
        f"| line_format {quoted(template)}", lambda line: line._replace(text=_rendered(template, line), strings=())
    )


def decolorize():
    return Stage("| decolorize", lambda line: line._replace(text=re.sub(r"\x1b\[\d+m", "", line.text)))


def label_format(name, template):
    return Stage(
        f"| label_format {name}={quoted(template)}",
        lambda line: line.with_labels({name: _rendered(template, line)}),
        (name,),
    )


def rename(name, source):
    def apply(line):
        return line.with_labels({name: line.labels.get(source) or line.labels.get(name), source: ""})

    return Stage(f"| label_format {name}={source}", apply, (name,))


def drop_or_keep(word, names):
    def apply(line):
        labels = {name: value for name, value in line.labels.items() if (name in names) == (word == "keep")}
        return line._replace(labels=labels)

    # Without the empty filter, a line filter `!= "a"` after this stage would belong to its last name.
    return Stage(f"| {word} {', '.join(names)} |= ``", apply, tuple(names) if word == "keep" else ())


def drop_if(name, value):
    return Stage(
        f"| drop {name}={quoted(value)}",
        lambda line: line.with_labels({name: ""}) if line.labels.get(name) == value else line,
    )


def select(lines, *matchers):
    text = "{" + ", ".join(predicate.text for predicate in matchers) + "}"
    names = {re.match(r"\w+", predicate.text)[0] for predicate in matchers}
    selected = [line for line in lines if all(predicate.holds(line.labels) for predicate in matchers)]
    return Log(
        text, [line._replace(strings=[pair for pair in line.strings if pair[0] not in names]) for line in selected]
    )


def piped(log, *stages):
    for stage in stages:
        log = Log(
            f"{log.text} {stage.text}", list(filter(None, map(stage.apply, log.lines))), log.named.union(stage.named)
        )
    return log


def over_time(function, log, range_ms, *, offset_ms=0, unwrap=None, by=None, quantile=None):
    """A range aggregation. `unwrap` is a label and its conversion; additive functions get `by` through `sum`."""
    text, samples = log.text, []
    for line in log.lines:
        names = STREAM_LABELS | log.named if by is None else _grouped_by(by)
        value = len(line.text.encode()) if function.startswith("bytes") else 1
        if unwrap:
            names, value = names - {unwrap[0]}, converted(line.labels.get(unwrap[0], ""), unwrap[1])
        if value is not None:
            samples.append((line.time_ns + offset_ms * MS, _only(line.labels.items(), names), value))

    def reduce(values):
        if function == "quantile_over_time":
            hundredths = statistics.quantiles(values, n=100, method="inclusive") if values[1:] else values * 99
            return hundredths[round(100 * quantile) - 1]
        total = AGGREGATES.get(function.removesuffix("_over_time"), math.fsum)(values)
        return total / (range_ms / 1_000) if function.endswith("rate") else total

    def at(time_ms):
        start_ns, end_ns = (time_ms - range_ms) * MS, time_ms * MS
        return _reduced(((key, value) for ns, key, value in samples if start_ns < ns <= end_ns), reduce)

    if unwrap:
        text += f" | unwrap {unwrap[1]}({unwrap[0]})" if unwrap[1] else f" | unwrap {unwrap[0]}"
    text += f" [{duration(range_ms)}]" + (f" offset {duration(offset_ms)}" if offset_ms else "")
    text = f"{function}({text})" if quantile is None else f"{function}({quantile}, {text})"
    if by is None:
        return Metric(text, at)
    if function.startswith(("avg", "min", "max", "quantile")):
        return Metric(f"{text} by ({', '.join(by)})", at)
    return Metric(f"sum by ({', '.join(by)}) ({text})" if by else f"sum({text})", at)


def aggregation(function, inner, word="by", names=()):
    def group(key):
        return _only(key, _grouped_by(names)) if word == "by" else key - _only(key, names)

    def at(time_ms):
        return _reduced(((group(key), value) for key, value in inner.at(time_ms).items()), AGGREGATES[function])

    clause = f" {word} ({', '.join(names)})" if names else ""
    return Metric(f"{function}({inner.text}){clause}", at)


def sum_of_extremes(function, count, inner):
    """The sum of a `topk` or `bottomk`, which does not depend on how ties are broken."""

    def at(time_ms):
        values = sorted(inner.at(time_ms).values(), reverse=function == "topk")[:count]
        return {frozenset(): math.fsum(values)} if values else {}

    return Metric(f"sum({function}({count}, {inner.text}))", at)


def vector(number):
    return Metric(f"vector({number})", lambda _: {frozenset(): number})


def binary(left, sign, right):
    """An operator between a metric and a metric or a number. A comparison may end with " bool"."""

    def at(time_ms):
        lefts = left.at(time_ms)
        rights = right.at(time_ms) if isinstance(right, Metric) else dict.fromkeys(lefts, right)
        if sign == "or":
            return rights | lefts
        shared = lefts.keys() & rights.keys()
        if sign in {"and", "unless"}:
            return {key: value for key, value in lefts.items() if (key in shared) == (sign == "and")}
        if sign in COMPARISONS:
            return {key: lefts[key] for key in shared if COMPARISONS[sign](lefts[key], rights[key])}
        compute = (ARITHMETIC | COMPARISONS)[sign.removesuffix(" bool")]
        return {key: float(compute(lefts[key], rights[key])) for key in shared}

    return Metric(f"({left.text} {sign} {right.text if isinstance(right, Metric) else right})", at)


def points(metric, start_ms, end_ms, step_ms=1):
    """{(labels, milliseconds): value} at the multiples of the step; the range is rounded outwards."""
    times = range(start_ms - start_ms % step_ms, end_ms + step_ms, step_ms)
    return {(key, time_ms): value for time_ms in times for key, value in metric.at(time_ms).items()}


def page(log, start_ns, end_ns, limit, direction="backward"):
    """The lines that a request returns, oldest first."""
    lines = [line for line in log.lines if start_ns <= line.time_ns < end_ns]
    return lines[:limit] if direction == "forward" else lines[-limit:]


def duration(ms):
    return next(f"{ms // size}{unit}" for unit, size in (("m", 60_000), ("s", 1_000), ("ms", 1)) if ms % size == 0)


def _rendered(template, line):
    return re.sub(r"\{\{ *\.(\w+) *\}\}", lambda match: line.labels.get(match[1], ""), template)


def _grouped_by(names):
    return set(names) - {"level"} if "detected_level" in names else set(names)


def _only(pairs, names):
    return frozenset(pair for pair in pairs if pair[0] in names)


def _reduced(samples, reduce):
    groups = defaultdict(list)
    for key, value in samples:
        groups[key].append(value)
    return {key: reduce(values) for key, values in groups.items()}
