"""Adds warnings to a LogQL response when the query probably does not do what its author expects.

What a query means depends on how its lines arrived. A line that was *pushed* through Loki's API needs a parser such as
`| json` before its properties can be filtered, whereas a *collected* line was parsed when it was stored. Forgetting the
parser is easy, and would silence an alert rule. Conversely, only a pushed JSON line is still stored as it was written.
A *reading* (`PushReading`) is the lookup of one label of a pushed line, at one point in the pipeline.
"""

from collections.abc import Collection, Iterable, Iterator
from contextlib import closing
from functools import cached_property
from itertools import takewhile

from common.protocol.requests_and_replies import Read
from common.protocol.search import TREE_CHARACTERS
from common.query.conditions.condition_tree import And, Condition, Contains, Not, Or
from common.query.conditions.message_matching import DecodedMessage
from common.query.labels.host_pod_file_labels import IS_COLLECTED
from common.query.labels.loki_labels import DEFAULTS, DETECTED_LEVEL, Label
from common.query.loki import filters_to_conditions
from common.query.loki.logql_syntax_tree import (
    FieldParser,
    Keep,
    LabelFilter,
    LabelFormat,
    LabelMatcher,
    LineFormat,
    LogQuery,
    PipelineStage,
    Placeholder,
    TextParser,
    names_in,
)
from common.query.loki.pushed_line_expressions import Asked, PushReading, may_change
from common.query.loki.run_pipeline_on_line import ERROR, ERROR_LABELS, JSON_ERROR
from common.query.protocol.search import encoded_search
from facade.loki.logql.metrics.node_aggregation_plans import LINE_COUNT
from facade.loki.logql.node_access import LogSource
from facade.loki.logql.translate_to_search import IS_PUSHED, either, selected_subject

SAMPLED_LINES = 20
NEEDS_PARSER = (
    "Some pushed lines have `{}` only inside the line. As in Loki, a selector tests only the labels of a stream, "
    'and a property of the line needs a parser for its format, as in {{app="web"}} | json | status="500". '
    "Lines that are pushed with ?labels=fields need none."
)
REBUILT = (
    "Some collected lines were JSON. Sizes, `pattern` and `regexp` read them as a log query shows them: "
    "without blanks and without their time, and with the message as `msg`."
)
NOT_JSON = (
    "The filter on `__error__` leaves out collected lines that are not JSON, or have only a message and a time. "
    'Their fields need no parser, as in {service_name="nginx"} | status="500".'
)
NO_ERRORS = "Collected lines were parsed when they were stored. Only `| json` gives them an `__error__`."


class HintFinder:
    """Samples the lines of a log query between two ids, and appends any warnings to `source.hints`."""

    def __init__(self, source: LogSource, query: LogQuery, after: str, before: str) -> None:
        self._source = source
        self._query = query
        self._after = after
        self._before = before

    def check(self, named: Collection[str] = (), *, counts_bytes: bool = False) -> None:
        """Add the warnings. `named` has the labels that are read after the last stage, as by `by` or `unwrap`."""
        # Find the labels for which a parser may be missing. Those that no stage affects are sampled separately, because
        # lines that lack them are unlikely, and are therefore counted before any is fetched.
        readings = [reading for reading in dict.fromkeys(self._readings(named)) if _may_be_only_in_line(reading)]
        self._check_pushed([reading for reading in readings if not reading.stages])
        self._check_pushed([reading for reading in readings if reading.stages])
        self._check_collected_line(counts_bytes=counts_bytes)
        self._check_collected_errors()

    def _readings(self, named: Collection[str]) -> Iterator[PushReading]:
        """Yield a *reading* for each label that the query uses: its name, with the stages that run before that use.

        For `{app="web"} | json | status="500"`, these are `app` without stages, and `status` after `json`. `named` are
        the labels that are used after the last stage, as in `by (host)`.
        """
        stages = self._query.stages
        yield from (PushReading(Asked.STREAM_LABEL, matcher.label) for matcher in self._query.selector)
        for index, stage in enumerate(stages):
            yield from (PushReading.after(stages[:index], Asked.LABEL, name) for name in _labels_read_by(stage))
        for name in sorted(named):
            if name != "level" or DETECTED_LEVEL not in named:  # Grafana asks for both, and needs only one.
                yield PushReading.after(stages, Asked.LABEL, name)

    def _check_pushed(self, readings: list[PushReading]) -> None:
        """Warn if the query uses a label that pushed lines have only inside their text, and no parser extracts it.

        For example, `{app="web"} | status="500"` finds no line `{"status":500}` that was pushed through Loki's API,
        because `| json` is missing. Each of the `readings` is a label that the query uses, with the stages before that
        use. A few lines are sampled to find out.
        """
        if not readings:
            return

        # Sample such pushed lines that have one of the labels only in their text.
        selected = [self._selected_or_in_text(matcher) for matcher in self._query.selector]
        has_label_only_in_text = Or(tuple(map(_has_field_but_no_label, readings)))
        condition = And((IS_PUSHED, has_label_only_in_text, *selected))
        sample = self._sample(condition, is_likely=bool(readings[0].stages))

        # Warn about a label if the query's parsers extract it from none of the sampled lines that have it.
        for reading in readings:
            with_field = [message for message in sample if message.satisfies(_has_field_but_no_label(reading))]
            # Only the parsers run here, because their time is linear and other stages do not make this label.
            parsers = tuple(stage for stage in reading.stages if isinstance(stage, FieldParser))
            parsed = PushReading(reading.asked, reading.label, tuple(dict.fromkeys(parsers)))
            if with_field and not any(parsed.of_entry(message.pushed) for message in self._source.paced(with_field)):
                self._warn(NEEDS_PARSER.format(reading.label))

    def _selected_or_in_text(self, matcher: LabelMatcher) -> Condition:
        """Return a condition for the lines that a matcher such as `{level="error"}` selects, or was meant to select.

        The latter were pushed through Loki's API without that label, but have a matching field in their text, as in
        `{"level":"error"}`. They are included because the mistake to warn about may be in the selector itself.
        """
        lacks_label = _has_field_but_no_label(PushReading(Asked.STREAM_LABEL, matcher.label))
        field_matches = filters_to_conditions.label_condition(matcher, lambda name: Label(name).subject)
        return Or((self._selector_condition(matcher), And((lacks_label, field_matches))))

    def _check_collected_line(self, *, counts_bytes: bool) -> None:
        """Warn if the query needs the original text of JSON lines from the collector, which is not stored.

        Such a line is stored as a message and fields. So `pattern`, `regexp` and, with `counts_bytes`, its size give
        other results than the user may expect. After `line_format`, the original no longer matters.
        """
        stages = self._query.stages
        before_line_format = tuple(takewhile(lambda stage: not isinstance(stage, LineFormat), stages))
        parses_original = any(isinstance(stage, TextParser) for stage in before_line_format)
        measures_original = counts_bytes and before_line_format == stages
        reads_line = parses_original or measures_original

        # `_collected` is a sample of the selected collected records, and `json_lines` is empty unless one was JSON.
        if reads_line and any(message.json_lines("") for message in self._source.paced(self._collected)):
            self._warn(REBUILT)

    def _check_collected_errors(self) -> None:
        """Warn if a filter on `__error__` drops all sampled collected lines, or expects errors that they never have.

        *Collected* lines come from `threefold collect`, and `_collected` is a sample of them. `| json | __error__=""`
        drops those that are not JSON, and `| __error__!=""` may find none at all.
        """
        stages = self._query.stages
        tests = (
            test for stage in stages if isinstance(stage, LabelFilter) for test in filters_to_conditions.tests_in(stage)
        )
        matchers = [test for test in tests if isinstance(test, LabelMatcher) and test.label == ERROR]
        parses_json = any(isinstance(stage, FieldParser) and stage.kind == "json" for stage in stages)

        # Only `| json` can fail on a collected line. Otherwise its `__error__` is always empty, so a filter
        # that rejects "" drops every such line.
        if parses_json:
            drops_errors = not all(filters_to_conditions.matches(matcher, JSON_ERROR) for matcher in matchers)
            sample = self._collected if drops_errors else []
            if sample and all(message.json_error for message in self._source.paced(sample)):
                self._warn(NOT_JSON)
        elif not all(filters_to_conditions.matches(matcher, "") for matcher in matchers) and self._collected:
            self._warn(NO_ERRORS)

    @cached_property
    def _collected(self) -> list[DecodedMessage]:
        """The first collected lines of the selector."""
        return self._sample(And((IS_COLLECTED, *map(self._selector_condition, self._query.selector))), is_likely=True)

    def _selector_condition(self, matcher: LabelMatcher) -> Condition:
        return filters_to_conditions.label_condition(matcher, selected_subject)

    def _sample(self, condition: Condition, *, is_likely: bool) -> list[DecodedMessage]:
        """Fetch up to SAMPLED_LINES records that match a condition, or none if it is too long for a search.

        Unless matches are likely, they are counted first, which the indexes can do without a scan.
        """
        search = encoded_search(condition)
        if len(search.tree) > TREE_CHARACTERS:
            return []
        if not is_likely:
            [[matches]] = self._source.rows(search, self._after, self._before, LINE_COUNT)
            if not matches:
                return []
        request = Read(after=self._after, before=self._before, search=search, limit=SAMPLED_LINES)
        with closing(self._source.pages(request, SAMPLED_LINES)) as pages:
            messages = next((page.entries for page in pages if page.entries), ())
        return [DecodedMessage(message.msg, message.fields, message_id=message.id) for message in messages]

    def _warn(self, hint: str) -> None:
        if hint not in self._source.hints:
            self._source.hints.append(hint)


def _may_be_only_in_line(reading: PushReading) -> bool:
    """Check whether a label that the query uses could be missing for lack of a parser such as `| json`.

    `reading` is the label with the stages before its use. The answer is no for the labels that always exist, for
    `__error__`, after `line_format`, and if a stage sets or removes the label by name. A parser without arguments does
    not settle it, because it may be the wrong one for the line.
    """
    if reading.label in (*DEFAULTS, *ERROR_LABELS) or LineFormat in map(type, reading.stages):
        return False
    changing = (stage for stage in reading.stages if may_change(stage, reading.label))
    return all(isinstance(stage, FieldParser) and not stage.paths for stage in changing)


def _has_field_but_no_label(reading: PushReading) -> Condition:
    """The condition for pushed records that have a field with the label's name, but were sent without the label.

    An example is the label `level`, and the line `{"level":"error"}` in the stream `{app="web"}`.
    """
    field = Label(reading.label).subject
    # Every value contains "", so that tests for existence. The new reading has none of the pipeline's stages, so it
    # sees the labels as they were sent.
    return And((Contains(field, ""), Not(Contains(either(field, PushReading(reading.asked, reading.label)), ""))))


def _labels_read_by(stage: PipelineStage) -> Iterable[str]:
    """The labels that a stage reads."""
    match stage:
        case LineFormat(template):
            return [part.label for part in template if isinstance(part, Placeholder) and part.label]
        case LabelFormat(assignments):
            labels: list[str] = []
            for _target, value in assignments:
                if not isinstance(value, str):  # a template
                    labels += _labels_read_by(LineFormat(value))
                elif value:  # a rename, `new=old`
                    labels.append(value)
            return labels
        case Keep(choices):
            return names_in(choices)
    return [test.label for test in filters_to_conditions.tests_in(stage)] if isinstance(stage, LabelFilter) else ()
