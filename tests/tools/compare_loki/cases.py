"""Seeded requests over all of LogQL. Each query is built around one pushed line, so most answers are not empty."""

import json
import random
import re
from typing import NamedTuple

from tests.tools.compare_loki.streams import END_MS, START_MS

ALL_LINES = 5_000
# Each divides the time of the streams, so that an aligned range needs no rounding.
STEPS_MS = (15_000, 30_000, 60_000, 60_000, 120_000, 300_000)
RANGES = ("30s", "1m", "1m", "90s", "2m", "5m", "5m", "10m", "1h", "37s123ms")
NUMBER = r"-?\d+(\.\d+)?"
DURATION = r"([\d.]+(µs|ms|s|m))+"
SIZE = r"[\d.]+[KM]?i?B"
COMPARISONS = ("==", "!=", ">", ">=", "<", "<=")
ARITHMETIC = ("+", "-", "*", "/", "/", "%", "^")
EXPRESSIONS = ("err", "(?i)error|fail", r"\d{3}", "^.[a-z]", "[a-z]$", r"\s$", "time.?out", "(?i)ZOË", ".*", ".+", "")
ABSENT_WORDS = ("stderr", "shop", "h1", "n1", "health", "debug", "ERROR", '"level":"error"', "status=200", "1.50", "")
# For each format: a pattern, and an expression with the same captures.
EXTRACTIONS = {
    "json": (
        ('<_>"status":<code>,<_>', r'"status":(?P<code>[^,]*),'),
        ('{"<first>":<rest>', r'^\{"(?P<first>[^"]*)":(?P<rest>.*)'),
        ('<_>"user":"<pod>"<_>', r'"user":"(?P<pod>[^"]*)"'),
    ),
    "logfmt": (
        ("<_> took=<spent> <_>", r" took=(?P<spent>\S+)"),
        ("<_> user=<host> <_>", r" user=(?P<host>\S+)"),
        ("<first> <level> <_>", r"^(?P<first>\S+) (?P<level>\S+)"),
    ),
    "access": (
        (
            '<ip> - <user> [<_>] "<method> <path> <_>" <status> <sent> <_>',
            r'^(?P<ip>\S+) - (?P<user>\S+) \[.*\] "(?P<method>\w+) (?P<path>\S+) \S+" (?P<status>\d+) (?P<sent>\d+)',
        ),
        ('<host> <_>" <status> <_>', r'^(?P<host>\S+) .*?" (?P<status>\d+)'),
    ),
    "plain": (
        ("<first> <rest>", r"^(?P<first>\S+) (?P<rest>.*)"),
        ("<_>sent <amount> items<_>", r"sent (?P<amount>\d+) items|(?P<other>done)"),
    ),
}


class Case(NamedTuple):
    """A request. `route` is its path below /loki/api/v1/, and the fields that the route does not take are 0."""

    route: str
    query: str
    start_ms: int
    end_ms: int
    step_ms: int = 0
    limit: int = 0
    forward: bool = False
    categorize: bool = False

    def __str__(self):
        options = [self.route, f"{(self.start_ms - START_MS) / 1_000:g}..{(self.end_ms - START_MS) / 1_000:g} s"]
        if self.step_ms:
            options.append(f"step {self.step_ms / 1_000:g} s")
        if self.limit not in {0, ALL_LINES}:
            options.append(f"{'first' if self.forward else 'last'} {self.limit}")
        if self.categorize:
            options.append("categorized")
        return f"{self.query}    [{', '.join(options)}]"


def random_cases(streams, seed, count):
    """Log queries and metric queries. A larger count only adds cases."""
    rng = random.Random(seed)
    cases = []
    for _ in range(count):
        query = _Pipeline(rng, streams).text if rng.random() < 0.45 else _metric(rng, streams)
        cases.append(case_of(query, rng))
    return cases


def case_of(query, rng):
    """A request for a query, with random parameters."""
    if query.lstrip().startswith("{"):
        start_ms, end_ms = rng.choice(((0, 0), (0, 0), (-1_000, 1_000), (60_000, -120_000), (1, -29_999)))
        return Case(
            "query_range",
            query,
            START_MS + start_ms,
            END_MS + end_ms,
            limit=rng.choice((ALL_LINES, ALL_LINES, ALL_LINES, 5)),
            forward=rng.random() < 0.5,
            categorize=rng.random() < 0.5,
        )
    if rng.random() < 0.4:
        time_ms = END_MS - rng.choice((0, 0, 30_000, 60_000, 59_999, 123_456))
        return Case("query", query, time_ms, time_ms)
    shift_ms = rng.choice((0, 0, 0, 0, 0, 7_000))
    return Case("query_range", query, START_MS + shift_ms, END_MS + shift_ms, step_ms=rng.choice(STEPS_MS))


def stream_cases(streams):
    """Each stream as it is, and through the parser of its format. These show most faults in their simplest form."""
    queries = []
    for stream in streams:
        queries.append(selector_of(stream.labels))
        if stream.format in {"json", "logfmt"}:
            queries.append(f"{selector_of(stream.labels)} | {stream.format}")
    return [whole_case(query) for query in queries]


def whole_case(query):
    """A request for all lines of a log query."""
    return Case("query_range", query, START_MS - 1_000, END_MS + 1_000, limit=ALL_LINES, categorize=True)


def list_cases(streams):
    """Requests for labels, their values, and series. They cover all lines, since Loki's index has only rough times."""
    names = sorted({name for stream in streams for name in stream.stored_labels})
    selectors = ('{app="api"}', '{service_name=~".+", env!="dev"}', '{host=~"h[12]"}', '{node="n1"}', '{job="4711"}')
    requests = [("labels", query) for query in ("", *selectors)]
    requests += [(f"label/{name}/values", "") for name in (*names, "user", "trace_id", "detected_level")]
    requests += [(f"label/{name}/values", query) for name in ("pod", "service_name") for query in selectors]
    requests += [("series", query) for query in ('{service_name=~".+"}', *selectors)]
    return [Case(route, query, START_MS - 1_000, END_MS + 1_000) for route, query in requests]


def selector_of(labels):
    """The selector for exactly these values."""
    return "{" + ", ".join(f"{name}={_quoted(value)}" for name, value in labels.items()) + "}"


class _Pipeline:
    """A random log query. `labels` and `line` are roughly what its stages make of one line, to guide the next one."""

    def __init__(self, rng, streams, *, wants_numbers=False, is_for_metric=False):
        self._rng = rng
        self._is_for_metric = is_for_metric
        stream = rng.choice(streams)
        line = rng.choice(stream.lines)
        self._format = stream.format
        self._stream_labels = stream.stored_labels
        self.line = line.text
        self.labels = stream.stored_labels | {_label_name(name): value for name, value in line.metadata.items()}
        self.may_fail = False
        self.text = self._selector()
        stages = {
            self._line_filter: 4,
            self._label_filter: 6,
            self._parser: 1,
            self._extraction: 1,
            self._line_format: 1.5,
            self._label_format: 1.5,
            self._drop_or_keep: 2,
            self._decolorize: 0.5,
            self._rare_stage: 0.4,
        }
        if rng.random() < 0.3:
            self.text += " " + self._line_filter()
        if wants_numbers or rng.random() < 0.6:
            self.text += " " + (self._parser() if self._format in {"json", "logfmt"} else self._extraction())
        for stage in rng.choices(list(stages), list(stages.values()), k=rng.choice((0, 1, 1, 1, 2, 2, 3))):
            self.text += " " + stage()

    def names(self, count):
        """At most `count` names of labels, of which a few are missing or special."""
        names = self._rng.sample(sorted(self.labels), min(count, len(self.labels)))
        if self._rng.random() < 0.2 or (count and not names):
            names[-1:] = [self._rng.choice(("missing", "detected_level", "level", "msg", "user", "status"))]
        return list(dict.fromkeys(names))

    def quantities(self):
        """(name, conversion) of each label that has a number, a duration or a size."""
        forms = {"": NUMBER, "duration": DURATION, "bytes": SIZE}
        return [
            (name, conversion)
            for name, value in self.labels.items()
            for conversion, form in forms.items()
            if re.fullmatch(form, value)
        ]

    def _selector(self):
        rng = self._rng
        names = sorted(self._stream_labels)
        name = rng.choice(names)
        value = self._stream_labels[name]
        exact = f"{name}={_quoted(value)}"
        matchers = [rng.choice((exact, exact, exact, f'{name}=~".+"', f"{name}=~{_quoted(_escaped(value) + '|db-1')}"))]
        if rng.random() < 0.35:
            name = rng.choice((*names, "user", "level", "node"))
            matchers.append(self._matcher(name, self._stream_labels.get(name, "")))
        return "{" + ", ".join(matchers) + "}"

    def _matcher(self, name, value):
        """The expressions avoid the forms that Loki turns into a search for a part of the value."""
        choices = (
            *[("=", value)] * 4,
            ("!=", "" if value else "x"),
            ("!=", self._rng.choice(("info", "200", "h2", "api", "eve"))),
            ("=~", f"{_escaped(value or 'x')}|#error|!404"),
            ("=~", f"(?i){_escaped(value.upper())}"),
            ("=~", f"{_escaped(value[:2])}.{{0,99}}"),
            ("=~", f".{{0,99}}{_escaped(value[-2:])}"),
            ("=~", self._rng.choice((".+", ".*", _escaped(value[1:])))),
            ("!~", self._rng.choice(("2..", "debug|info", "a.+", "e", ""))),
        )
        operator, operand = self._rng.choice(choices)
        return f"{name}{operator}{_quoted(operand)}"

    def _line_filter(self):
        rng = self._rng
        start = rng.randrange(len(self.line) + 1)
        part = self.line[start : start + rng.randint(2, 14)]
        word = rng.choice(re.findall(r"\w+", self.line) or ["a"])
        other = rng.choice(ABSENT_WORDS)
        return rng.choice(
            (
                f"|= {_quoted(part)}",
                f"|= {_quoted(part)}",
                f"|= `{word}`",
                f"|= {_quoted(other)}",
                f"|= {_quoted(other)} or {_quoted(word)}",
                f"!= {_quoted(other)}",
                f"!= {_quoted(other)} or {_quoted(rng.choice(ABSENT_WORDS))}",
                f"|~ {_quoted(_escaped(part))}",
                f"|~ {_quoted('(?i)' + word.upper())}",
                f"|~ `{rng.choice(EXPRESSIONS)}`",
                f"|~ `{rng.choice(EXPRESSIONS)}` or `{word}`",
                f"!~ `{rng.choice(EXPRESSIONS)}`",
            )
        )

    def _label_filter(self):
        rng = self._rng
        forms = ("{}",) * 8 + ("{} and {}", "{}, {}", "{} {}", "{} or {}", "{} or {} and {}", "{} and {} or {}")
        form = rng.choice((*forms, "({} or {}) and {}", "{} or {}, {}", "{}, {} or {}", "{} or {} {}"))
        return "| " + form.format(self._predicate(), self._predicate(), self._predicate())

    def _predicate(self):
        rng = self._rng
        if self.may_fail and rng.random() < 0.15:
            return rng.choice(('__error__=""', '__error__=""', '__error__!=""', '__error__="JSONParserErr"'))
        if self.quantities() and rng.random() < 0.5:
            self.may_fail = True
            name, conversion = rng.choice(self.quantities())
            bound = rng.choice({"": ("1.5", "200", "404"), "duration": ("250ms", "1s"), "bytes": ("2KB",)}[conversion])
            if conversion != "bytes":  # Loki's server rounds a size to two digits when it passes a query on
                bound = rng.choice((bound, self.labels[name]))
            return f"{name} {rng.choice(COMPARISONS)} {bound}"
        name = self.names(1)[0]
        if name == "detected_level":
            return self._matcher(name, rng.choice(("error", "info", "warn", "unknown")))
        return self._matcher(name, self.labels.get(name, ""))

    def _parser(self):
        rng = self._rng
        self.may_fail = True
        parser = "json" if self.line.lstrip().startswith("{") else "logfmt"
        if rng.random() < 0.05:
            parser = rng.choice(("json", "logfmt"))
        values = _json_values(self.line) if parser == "json" else _logfmt_values(self.line)
        paths = [path for path in values if re.fullmatch(r"[A-Za-z_][\w.]*", path, re.ASCII)]
        # In a grouped metric query, Loki's logfmt loses the value of a key that it is to rename.
        if not paths or rng.random() < 0.7 or (parser == "logfmt" and self._is_for_metric):
            self._add({_label_name(path): value for path, value in values.items() if path})
            return f"| {parser}"
        parameters = {}
        for name in rng.sample(("a", "b", "pod", "host", "node"), rng.randint(1, 2)):
            path = rng.choice(paths)
            if rng.random() < 0.2:
                path = rng.choice(("http", "tags", "tags[0]", "error", "app", "missing")) if parser == "json" else "job"
            if path in parameters:  # Loki's logfmt would fill only one of the two names, at random.
                continue
            is_short = rng.random() < 0.3 and path.isidentifier()
            parameters[path] = path if is_short else f'{name}="{path}"'
            self._add({path if is_short else name: values.get(path, "")})
        return f"| {parser} {', '.join(parameters.values())}"

    def _extraction(self):
        pattern, expression = self._rng.choice(EXTRACTIONS[self._format])
        if match := re.search(expression, self.line):
            self._add(match.groupdict(""))
        return self._rng.choice((f"| pattern `{pattern}`", f"| regexp `{expression}`"))

    def _add(self, parsed):
        for name, value in parsed.items():
            self.labels[f"{name}_extracted" if name in self._stream_labels else name] = value

    def _template(self):
        """A template, and its result."""
        parts = [("{{." + name + "}}", self.labels.get(name, "")) for name in self.names(self._rng.randint(1, 2))]
        if self._rng.random() < 0.2:
            parts.append(("{{ __line__ }}", self.line))
        separator = self._rng.choice((" ", " x=", ": "))
        return separator.join(part for part, _ in parts), separator.join(value for _, value in parts)

    def _line_format(self):
        if "log" in self.labels:
            self.line = self.labels["log"]
            return '| line_format "{{.log}}"'
        template, self.line = self._template()
        return f'| line_format "{template}"'

    def _label_format(self):
        target = self._rng.choice(("title", "title", "env", "level", "node"))
        if self._rng.random() < 0.5:
            template, self.labels[target] = self._template()
            return f'| label_format {target}="{template}"'
        source = self.names(1)[0]
        self.labels[target] = self.labels.pop(source, "")
        return f"| label_format {target}={source}"

    def _drop_or_keep(self):
        rng = self._rng
        if self.may_fail and rng.random() < 0.2:
            return rng.choice(("| drop __error__", "| drop __error__, __error_details__"))
        names = self.names(rng.randint(1, 3))
        items = [self._matcher(name, self.labels.get(name, "")) if rng.random() < 0.2 else name for name in names]
        word = rng.choice(("drop", "keep"))
        self.labels = {name: value for name, value in self.labels.items() if (name in names) == (word == "keep")}
        return f"| {word} {', '.join(items)}"

    def _decolorize(self):
        self.line = re.sub(r"\x1b\[[\d;]*m", "", self.line)
        return "| decolorize"

    def _rare_stage(self):
        """A stage that Threefold may refuse. If it does not, the answer must be right."""
        self.may_fail = True
        return self._rng.choice(
            (
                "| unpack",
                "| logfmt --strict",
                "| logfmt --keep-empty",
                '|> "<_>e<_>"',
                '!> "<_> done<_>"',
                '|= ip("10.0.0.0/16")',
                '| ip = ip("10.0.0.0/16")',
                '| line_format "{{.service_name | upper}}"',
                '| line_format "{{if .user}}{{.user}}{{else}}nobody{{end}}"',
                '| line_format "{{- .service_name -}} ."',
            )
        )


def _metric(rng, streams):
    metric = _aggregation(rng, streams)
    match rng.randrange(16):
        case 0:
            grouping = rng.choice(("", "", " by (service_name) "))
            metric = f"{rng.choice(('topk', 'bottomk'))}{grouping}({rng.randint(1, 3)}, {metric})"
        case 1:
            metric = f"{rng.choice(('sort', 'sort_desc'))}({metric})"
        case 2:  # No result is so near these numbers that rounding could decide.
            operator = rng.choice((">", ">", ">=", "<", "!=", "> bool", "<= bool"))
            metric += f" {operator} {rng.choice(('0.01379', '1.01379'))}"
        case 3:
            form = rng.choice(("{} * 60", "100 - {}", "{} / 0", "2 + {} * 3", "{} ^ 2", "-1 * {} / 4 - 1"))
            metric = form.format(metric)
        case 4 | 5:
            metric = _binary(rng, streams)
        case 6:
            metric += f" {rng.choice(('or', 'or on()'))} vector({rng.choice((0, 0, 1.5))})"
        case 7:
            target = rng.choice(("short", "short", "env"))
            replacement = rng.choice(("$1", "${1}-x", "$2$1", "fixed", ""))
            source = rng.choice(("service_name", "pod", "host", "missing"))
            expression = rng.choice(("(.*)", "(.)(.*)", "(a).*", "(.*)-(.)", "p"))
            metric = f'label_replace({metric}, "{target}", "{replacement}", "{source}", "{expression}")'
        case 8:
            pipeline = _Pipeline(rng, streams, is_for_metric=True)
            metric = f"absent_over_time({pipeline.text} [{rng.choice(('10s', '30s', '1m'))}])"
    return metric


def _binary(rng, streams):
    """Counts of some lines and of all lines of the same streams, so that series have partners."""
    pipeline = _Pipeline(rng, streams, is_for_metric=True)
    selector = re.match(r'\{("(\\.|[^"\\])*"|[^"}])*\}', pipeline.text)[0]
    both = "service_name, host"
    left, right, matching = rng.choice(
        (
            *[("", "", ""), ("service_name", "service_name", ""), (both, both, "")] * 2,
            (both, "service_name", "on (service_name) group_left"),
            ("service_name", both, "ignoring (host) group_right"),
            ("service_name", both, "on (service_name) group_left (host)"),
            (both, both, "on (service_name, host)"),
            (both, "service_name", "ignoring (host)"),
            ("service_name", "", "on ()"),
        )
    )
    operators = (*ARITHMETIC, ">", "==", "<= bool")
    if "group" not in matching:
        operators += ("and", "or", "unless") * 2
    window = rng.choice(RANGES)
    some = f'sum by ({left}) (count_over_time({pipeline.text} | __error__="" [{window}]))'
    everything = f"sum by ({right}) (count_over_time({selector}[{window}]{rng.choice(('', '', ' offset 1m'))}))"
    return " ".join(filter(None, (some, rng.choice(operators), matching, everything)))


def _aggregation(rng, streams):
    """A range function, mostly within an aggregation."""
    unwraps = rng.random() < 0.4
    pipeline = _Pipeline(rng, streams, is_for_metric=True, wants_numbers=unwraps)
    log = pipeline.text
    function = rng.choice(("count_over_time",) * 4 + ("rate", "rate", "bytes_over_time", "bytes_rate"))
    parameter = grouping = ""
    if unwraps and pipeline.quantities():
        name, conversion = rng.choice(pipeline.quantities())
        log += f" | unwrap {conversion}({name})" if conversion else f" | unwrap {name}"
        pipeline.may_fail = True
        kind = rng.choice(("sum", "avg", "min", "max", "quantile") * 4 + ("stddev", "stdvar", "first", "last"))
        function = "rate" if kind == "sum" and rng.random() < 0.3 else f"{kind}_over_time"
        if kind == "quantile":
            parameter = f"{rng.choice((0, 0.5, 0.9, 0.99, 1))}, "
        # The first and the last value of several streams are arbitrary if their times are equal.
        if kind not in {"sum", "first", "last"} and rng.random() < 0.7:
            grouping = " " + _grouping(rng, pipeline)
    if pipeline.may_fail and rng.random() < 0.8:
        log += ' | __error__=""'
    offset = rng.choice(("",) * 8 + (" offset 1m", " offset 1ms"))
    metric = f"{function}({parameter}{log} [{rng.choice(RANGES)}]{offset}){grouping}"
    for _ in range(rng.choice((0, 1, 1, 1, 1, 2))):
        aggregate = rng.choice(("sum",) * 12 + ("count", "avg", "min", "max") * 2 + ("stddev", "stdvar"))
        form = rng.choice(("{0}({2})", "{0} {1} ({2})", "{0} {1} ({2})", "{0}({2}) {1}"))
        metric = form.format(aggregate, _grouping(rng, pipeline), metric)
    return metric


def _grouping(rng, pipeline):
    return f"{rng.choice(('by', 'by', 'by', 'without'))} ({', '.join(pipeline.names(rng.choice((0, 1, 1, 1, 2))))})"


def _json_values(line):
    """The scalars of a JSON object as texts, by their paths."""

    def members(value, path):
        if isinstance(value, dict):
            for key, member in value.items():
                yield from members(member, (*path, key))
        elif isinstance(value, str | bool):
            yield ".".join(path), value if isinstance(value, str) else json.dumps(value)

    try:
        return dict(members(json.loads(line, parse_int=str, parse_float=str), ()))
    except ValueError:
        return {}


def _logfmt_values(line):
    return {name: value.strip('"') for name, value in re.findall(r'([\w.-]+)=("[^"]*"|\S*)', line)}


def _label_name(name):
    return re.sub(r"^(?=\d)|\W", "_", name.strip(), flags=re.ASCII)


def _quoted(text):
    return json.dumps(text, ensure_ascii=False)


def _escaped(text):
    return re.sub(r"[\\.+*?()|\[\]{}^$]", r"\\\g<0>", text)
