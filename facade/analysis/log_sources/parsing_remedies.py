"""Finds a *remedy* for a badly parsed log: a change of configuration that would extract more from its lines.

`GET /v1/sources` shows these to users. A remedy may assign an existing line format, or
propose a newly drafted one. Each is first tried on a sample of the source's newest lines. In this module, a *table* is
a `[formats.NAME]` section of the TOML configuration, and a line's *reading* is the result of parsing it.
"""

import glob
import itertools
import re
import shlex
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Annotated, Literal, NamedTuple

import msgspec
from msgspec import Meta, Struct

from common.formats.ansi_colours import without_colours
from common.formats.key_value_pairs import LINE_CHARACTERS
from common.formats.lines.catalog import SERVICE_CHARACTERS, FormatCatalog, builtins
from common.formats.lines.compile_and_parse import CompiledFormat
from common.formats.lines.format_schema import FORMAT_FIELD, FormatDescription
from common.formats.site_name_from_path import site_of
from common.formats.timestamps import Timestamps
from common.formats.unwrap_inner_message import unwrapped
from common.query.conditions.condition_tree import Builtin
from common.query.levels.log_level_from_fields import ERROR, FATAL, LEVELS, WARN
from common.query.records.service_and_host import COLLECTOR_HOST, source_of
from common.query.stages.format import format_stage
from facade.analysis.log_sources.line_format_guessing import drafts
from facade.analysis.log_sources.reparse_sample_lines import JOURNAL_FIELD, SampledLine
from facade.analysis.log_sources.split_stack_trace_detection import (
    find_fragments,
    guess_start_regex,
    record_start_lines,
    starts_record_at_each,
    would_join_fragments,
)
from facade.analysis.log_sources.unparsed_timestamps import find_unread_times, guess_time_format, parse_times_ns
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.parsing.dry_run import FIELDS_PER_LEVEL, PLAIN_TEXT, Gain, LineReading, fitting_formats
from facade.ingest.parsing.format_choice import FormatChoice
from facade.ingest.parsing.format_from_source_name import FILE_FIELDS

TRIED_LINES = 4  # Every format is tried on this many lines of a sample, and only the best ones on all lines.
TRIED_FORMATS = 3
LEAST_SHARE = 0.3  # A format must improve this share of a sample. Fewer lines are probably a banner or a crash.
EXAMPLE_CHARACTERS = 300
PROBLEM_LEVELS = (WARN, ERROR, FATAL)
COLLECTOR_SERVICE = "collector.service"  # the field with the service that the collector has guessed


class Remedy(Struct, frozen=True):
    """What would read a source better."""

    kind: Annotated[
        Literal["format", "description", "zone", "service", "fragments", "time", "level", "encoding"],
        Meta(description="What it changes, or what it fixes"),
    ]
    advice: Annotated[str, Meta(description="What is missing and what to do, in sentences for people")]
    config: Annotated[str, Meta(description="TOML for the configuration of each host; empty if it needs no change")]
    format: Annotated[str, Meta(description="The format that then reads the lines")]
    example: Annotated[str, Meta(description="The start of a stored line that it reads better")]
    query: Annotated[str, Meta(description="A table query that reads the stored lines with that format, if possible")]
    command: Annotated[str, Meta(description="If times or boundaries are wrong: the command that reads a file again")]
    is_important: Annotated[bool, Meta(description="Without it, searches by level, time or service miss lines")]
    levels: Annotated[dict[str, int], Meta(description="If it changes levels: the sampled lines that then have each")]
    collector_config: Annotated[str, Meta(description="TOML for the collector's file of sources; usually empty")] = ""


@dataclass(frozen=True, slots=True)
class SourceSample:
    """A source with its newest lines. `query` selects all its lines, and `service` is "" if it has none.

    `siblings` are samples of the sources with the same service, to which a table in `[formats]` would also apply.
    """

    service: str
    query: str
    lines: Sequence[SampledLine]
    siblings: Sequence[Sequence[SampledLine]] = ()


class _Improvement(NamedTuple):
    """A line that a format reads better, and what it gains."""

    line: SampledLine
    reading: LineReading
    gain: Gain

    @property
    def is_important(self) -> bool:
        """True if the line gains a level, or turns out to be a warning or worse.

        New fields are less important, and so is a timestamp: without one, a live line has its time of arrival.
        """
        reveals_problem = self.reading.level in PROBLEM_LEVELS and self.line.level not in PROBLEM_LEVELS
        return self.gain.level or reveals_problem

    @property
    def is_trivial(self) -> bool:
        """True if it adds only a few fields to a line that has its time and its level."""
        is_complete = self.line.has_time and self.line.has_level
        return is_complete and not self.gain.states_level and len(self.gain.fields) < FIELDS_PER_LEVEL


class _Draft(NamedTuple):
    """A drafted format, the lines that it improves, and sentences about what the user should check in it."""

    format: CompiledFormat
    improvements: list[_Improvement]
    advice: str


class _Proposal(NamedTuple):
    """A remedy, and the name of the `[formats.NAME]` table that it adds to the configuration, if it adds one."""

    remedy: Remedy | None
    table: str = ""


class RemedyFinder:
    """Finds the remedies of several sources, so that all of them can be pasted into one configuration file.

    No table name is proposed with two meanings, and no service is assigned twice. Call `add` for each source, and then
    `remedies`. The private `_..._remedy` methods return None if they do not apply.
    """

    def __init__(self, catalog: FormatCatalog) -> None:
        self._catalog = catalog
        self._proposed_tables: dict[str, FormatDescription] = {}  # by name, without their services
        self._table_by_service: dict[str, str] = {}  # by service, the name of its proposed table
        self._proposals: list[_Proposal] = []  # one for each source

    def add(self, source: SourceSample) -> None:
        """Find the simplest remedy for a source: an existing format, or a newly drafted one.

        Split errors matter more than missing fields, so their remedy comes before other formats.
        """
        self._proposals.append(
            self._fragments_remedy(source)
            or self._existing_format_remedy(source)
            or self._new_format_remedy(source)
            or self._time_remedy(source)
            or _Proposal(remedy=None)
        )

    def remedies(self) -> Iterator[Remedy | None]:
        """Yield the remedy, or None, for each added source.

        A remedy that proposes a `[formats.NAME]` table gets its TOML only now, because the table must list the services
        of all sources that use it. `services` takes glob patterns, so their names are escaped.
        """
        for remedy, table in self._proposals:
            if remedy and table:
                services = tuple(
                    glob.escape(service) for service, owner in self._table_by_service.items() if owner == table
                )
                description = msgspec.structs.replace(self._proposed_tables[table], services=services)
                yield msgspec.structs.replace(remedy, config=_toml(table, description))
            else:
                yield remedy

    def _fragments_remedy(self, source: SourceSample) -> _Proposal | None:
        """Advise how to join the lines of stack traces that were stored as separate records (fragments).

        In order of preference, the advice is to change the sender, or to configure a regular expression (`start`) for
        the first line of each record.

        Return None if there are no fragments, if their cause is already fixed, or if a built-in multiline format fits,
        which `_existing_format_remedy` proposes.
        """
        lines = source.lines
        fragments = find_fragments(lines)
        if not fragments or any(self._multiline_formats(source)):
            return None
        example = fragments[0]
        problem = f"{len(fragments)} of {len(lines)} sampled records seem to continue the error above them."

        # If the current formats would join the lines, the fault is not in the formats.
        if would_join_fragments(FormatChoice(self._catalog), lines, len(fragments)):
            is_from_file_or_journal = collected_path(example) or JOURNAL_FIELD in example.stored_fields
            if is_from_file_or_journal:
                return None  # They were stored under an earlier configuration or release.
            advice = (
                f"{problem} Their sender forwards each line separately. Add multiline=true to its URL for Loki's API or"
                " OTLP, turn on its own multiline option, or let `threefold collect` read the file or the journal."
            )
            return _Proposal(_problem_remedy("fragments", advice, example))

        # No existing format joins them, so draft an expression that matches only the first line of each record.
        record_starts = record_start_lines(lines)
        start_regex = guess_start_regex(record_starts, fragments)
        if not start_regex:
            advice = (
                f"{problem} Make the program log each error in one call, or as JSON. Or describe its lines in"
                " [formats], with a `start` that matches only the first line of each record."
            )
            return _Proposal(_problem_remedy("fragments", advice, example))
        return self._start_remedy(replace(source, lines=record_starts), start_regex, problem, example)

    def _start_remedy(
        self, record_starts: SourceSample, start_regex: str, problem: str, example: SampledLine
    ) -> _Proposal:
        """Advise joining split stack traces with `start_regex`, which matches the first line of each record.

        If the source has a configured format, the user should add it there as `start`. Otherwise a new `[formats.NAME]`
        table is proposed. `record_starts` holds only the sampled lines that begin records.

        A new table is recorded in `_proposed_tables`. Its TOML is written later, when all its services are known.
        """
        format_counts = Counter(line.reading.format for line in record_starts.lines)
        current_format, _ = format_counts.most_common(1)[0]
        service_format = self._catalog.of_service(record_starts.service)
        if current_format in self._catalog.configured or service_format:
            name = service_format.name if service_format else current_format
            advice = f"{problem} To join them, set start = {toml_string(start_regex)} in [formats.{name}]."
            return _Proposal(_problem_remedy("fragments", advice, example, format_name=name))

        # Propose a new table. It extends the current built-in format, or a drafted one if that extracts more.
        advice = f"{problem} With this table, a record begins only at a line that matches `start`."
        description = FormatDescription(base=current_format if current_format in builtins() else "", start=start_regex)
        drafted = self._best_draft(record_starts)
        if drafted:
            description = msgspec.structs.replace(drafted.format.description, start=start_regex)
            advice += drafted.advice
        name = self._unused_table_name(record_starts.service, description)
        # A table applies to all logs of a service (`siblings`). Assign it to the service only if `start_regex` suits
        # each of them, because otherwise a whole file could become one record.
        candidate = CompiledFormat(name, description)
        suits_all_logs = all(
            starts_record_at_each(candidate, record_start_lines(sample) or sample) for sample in record_starts.siblings
        )
        self._proposed_tables[name] = description
        if suits_all_logs:
            advice += self._assign_or_explain(record_starts, name)
        else:
            advice += f" It does not suit the service's other logs, so apply it to this log only, with --format {name}."
        return _Proposal(_problem_remedy("fragments", advice, example, format_name=name), table=name)

    def _time_remedy(self, source: SourceSample) -> _Proposal | None:
        """Advise how to parse a timestamp that many sampled lines show, but that no format reads.

        If the timestamp is in a field whose layout can be guessed, the advice has a `[formats.NAME]` table for the
        configuration. Return None if there is nothing to advise.
        """
        unread = find_unread_times(source.lines)
        if len(unread.lines) < max(LEAST_SHARE * len(source.lines), 1):
            return None
        example = unread.lines[0]
        service_format = self._catalog.of_service(source.service)
        # If the service's format already reads that field, the lines were merely stored before it was configured.
        reads_same_field = service_format and unread.field and service_format.time_name == unread.field
        if service_format and reads_same_field and parse_times_ns(service_format, unread):
            return None

        # State the problem, and then propose a table if the layout can be guessed, or else give general advice.
        place = f" in the field {unread.field} ({unread.example})" if unread.field else ""
        advice = f"{len(unread.lines)} of {len(source.lines)} sampled lines show a time{place} that was not read."
        advice += " They were stored with their arrival time or their file's time."
        description = guess_time_format(unread) if unread.field else None
        if not description:
            advice += " Make the program write times such as 2026-11-04T08:00:00Z, or give their layout as `time` in"
            advice += " a table of [formats]."
            return _Proposal(_problem_remedy("time", advice, example))

        advice += " This table reads it."
        advice += _date_order_warning(description)
        name = self._unused_table_name(source.service, description)
        self._proposed_tables[name] = description
        advice += self._assign_or_explain(source, name)
        return _Proposal(_problem_remedy("time", advice, example, format_name=name), table=name)

    def _existing_format_remedy(self, source: SourceSample) -> _Proposal | None:
        """Advise using the built-in or configured format that improves the sample most, if one improves enough.

        The advice assigns the format to the source's service if that is possible. Otherwise it tells the user to name
        the format at the sender.
        """
        # Shortlist the formats on a few evenly spaced lines that no format reads yet.
        unparsed = [line for line in source.lines if FORMAT_FIELD not in line.reading.fields]
        tried = unparsed[:: max(1, len(unparsed) // TRIED_LINES)][:TRIED_LINES]
        scores = Counter[CompiledFormat]()
        for line in tried:
            for candidate in fitting_formats(self._catalog, line.text):
                scores[candidate] += _score(self._identifying_improvements(candidate, [line]))

        # Try the best ones on all unparsed lines. The unary plus drops the formats with a score of 0.
        results = [
            (candidate_format, self._identifying_improvements(candidate_format, unparsed))
            for candidate_format, _ in (+scores).most_common(TRIED_FORMATS)
        ]

        # Keep the formats that improve enough of the sample. If none does, try the multiline formats.
        results = [result for result in results if len(result[1]) >= LEAST_SHARE * len(source.lines)]
        results = results or list(self._multiline_formats(source))
        if not results:
            return None
        best, improvements = max(results, key=lambda result: _score(result[1]))

        advice = f"The format {best.name} {_summary(improvements, source)}."
        # A built-in layout with a short year is its program's own, whereas one with a long year follows a locale.
        if best.name in self._catalog.configured or "%Y" in best.description.time:
            advice += _date_order_warning(best.description)

        # Say how to apply it. A configured format has a table already, while a built-in one needs a new table. If the
        # service cannot be listed there, because it has another format or no usable name, the sender must name the
        # format.
        table = ""
        if best.name in self._catalog.configured:
            if self._can_assign(source.service, best.name):
                advice += f" Add {toml_string(glob.escape(source.service))} to `services` in its table."
            else:
                advice += self._naming_advice(source, best.name)
        elif self._can_assign(source.service, best.name):
            table = best.name
            self._proposed_tables[table] = FormatDescription()
            self._table_by_service[source.service] = table
        else:
            advice += self._naming_advice(source, best.name)
        return _Proposal(_format_remedy("format", advice, best, source, improvements), table)

    def _identifying_improvements(self, candidate: CompiledFormat, lines: Sequence[SampledLine]) -> list[_Improvement]:
        """Parse lines with a candidate format, and return the results that are evidence that it is the right format.

        A line must gain enough, compared with how it is parsed now. A single new field, such as an IP address, is not
        enough, because many logs have one.
        """
        improvements = _improvements(lines, FormatChoice(self._catalog, candidate))
        return [
            improvement
            for improvement in improvements
            if improvement.gain.identifies_format and not improvement.is_trivial
        ]

    def _multiline_formats(self, source: SourceSample) -> Iterator[tuple[CompiledFormat, list[_Improvement]]]:
        """Yield each built-in multiline format that would extract more if the sampled lines were joined.

        Each comes with its improvements. A format qualifies if it gains more from whole records than from their first
        lines alone.
        """
        lines = source.lines

        # There is nothing to gain if no line is bare text without time and level, or if a format already applies.
        if all(line.reading.has_time or line.has_level or line.reading.format != PLAIN_TEXT for line in lines):
            return
        current_choice = FormatChoice(self._catalog).within(lines[0].source_fields)
        if current_choice.chosen or any(FORMAT_FIELD in line.reading.fields for line in lines):
            return

        for candidate in (self._catalog.named(name) for name, description in builtins().items() if description.start):
            checkpoint()

            # This format is tried on the source already, so proposing it would change nothing.
            if candidate in current_choice.detected:
                continue

            # Join the lines into records as this format would, the oldest first.
            records: list[SampledLine] = []
            for line in reversed(lines):
                if candidate.starts_record(line.text, records[-1].text if records else ""):
                    records.append(line)
                elif records:
                    records[-1] = records[-1]._replace(text=f"{records[-1].text}\n{line.text}"[:LINE_CHARACTERS])

            # Compare what it extracts from the whole records with what it extracts from their first lines.
            formats = FormatChoice(self._catalog, candidate)
            record_start_lines = [record._replace(text=record.text.partition("\n")[0]) for record in records]
            improvements = _improvements(records, formats)
            if _score(improvements) > _score(_improvements(record_start_lines, formats)):
                yield candidate, improvements

    def _new_format_remedy(self, source: SourceSample) -> _Proposal | None:
        """Propose a newly drafted format for plain lines that lack a level or a time, if a draft improves them."""
        drafted = self._best_draft(source)
        if not drafted:
            return None
        best = drafted.format
        advice = f"This start of a description {_summary(drafted.improvements, source)}.{drafted.advice}"
        self._proposed_tables[best.name] = best.description
        advice += self._assign_or_explain(source, best.name)
        return _Proposal(_format_remedy("description", advice, best, source, drafted.improvements), table=best.name)

    def _best_draft(self, source: SourceSample) -> _Draft | None:
        """Guess new line formats for the plain text lines that lack a level or a time. Return the best one, or None.

        A guess (draft) must extract more from most of those lines, and must not take the level away from a warning or
        an error. Of equally good drafts, the one whose parsed time is closest to the stored time wins.
        """
        plain_lines = [line for line in source.lines if line.reading.format == PLAIN_TEXT]
        incomplete_lines = [line for line in plain_lines if not (line.has_level and line.has_time)]
        min_lines = max(LEAST_SHARE * len(source.lines), 1)
        if len(incomplete_lines) < min_lines:
            return None

        usable_drafts: list[_Draft] = []
        for draft in drafts([line.text for line in incomplete_lines], [line.text for line in plain_lines]):
            try:
                candidate = CompiledFormat(self._unused_table_name(source.service, draft), draft)
            except ValueError:  # The characters between the words of a line may not form a valid template.
                continue
            formats = FormatChoice(self._catalog, candidate)
            if any(_loses_problem_level(line, formats) for line in plain_lines):
                continue
            improvements = _improvements(incomplete_lines, formats)
            improves_most_lines = len(improvements) > len(incomplete_lines) / 2
            if len(improvements) >= min_lines and improves_most_lines:
                usable_drafts.append(_Draft(candidate, improvements, advice=""))
        if not usable_drafts:
            return None

        most_improvements = max(len(option.improvements) for option in usable_drafts)
        tied = [option for option in usable_drafts if len(option.improvements) == most_improvements]
        best = min(tied, key=lambda option: _time_error_ms(option.format, option.improvements))

        # Point out what the user must check.
        advice = _date_order_warning(best.format.description)
        if not best.format.description.time and not any(line.has_time for line in incomplete_lines):
            advice += " It finds no time. If the lines show one, put <time> into `pattern`, and its layout into `time`."
        return best._replace(advice=advice)

    def _assign_or_explain(self, source: SourceSample, table_name: str) -> str:
        """Assign the source's service to the proposed table `[formats.NAME]`, if possible. The caller stores the table.

        Return a sentence to append to the advice. It is "" if the service was assigned, and otherwise tells the user to
        name the format where the lines are sent.
        """
        if not self._can_assign(source.service, table_name):
            return self._naming_advice(source, table_name)
        self._table_by_service[source.service] = table_name
        return ""

    def _can_assign(self, service: str, table: str) -> bool:
        """True if `[formats.TABLE]` may list a service: its name is valid, and no other format has claimed it."""
        is_valid = service and len(glob.escape(service)) <= SERVICE_CHARACTERS
        return (
            bool(is_valid)
            and not self._catalog.of_service(service)
            # No table has been proposed for the service yet, or only this one.
            and self._table_by_service.get(service, table) == table
        )

    def _naming_advice(self, source: SourceSample, name: str) -> str:
        """The advice to name a format at the sender, for a source whose service cannot select it."""
        configured = self._catalog.of_service(source.service)
        other = configured.name if configured else self._table_by_service.get(source.service)
        reason = f"The service has the format {other}" if other else "No service can select these lines"
        return f" {reason}, so name this one where they are sent: --format {shlex.quote(name)}, or ?parse={name}."

    def _unused_table_name(self, service: str, draft: FormatDescription) -> str:
        """An unused name for `[formats.NAME]`, derived from the service. An equal draft may reuse its name."""
        # The service "Shop API" gives `shop-api`, then `shop-api-2`, and so on. A name must begin with a letter.
        stem = "-".join(re.findall("[a-z0-9]+", service.lower()))[:40].lstrip("0123456789-") or "mine"
        taken = {"auto", "none", *builtins(), *self._catalog.configured}  # The first two are reserved words.
        names = itertools.chain([stem], (f"{stem}-{number}" for number in itertools.count(2)))
        return next(name for name in names if name not in taken and self._proposed_tables.get(name, draft) == draft)


def format_query(query: str, name: str) -> str:
    """The table query that applies a format to the stored lines of a source."""
    return f"{query} | {format_stage(name)}".lstrip()


def lacking_parts(lines: Sequence[SampledLine]) -> list[Literal["level", "time"]]:
    """Which of level and timestamp many lines of a sample lack. Lines with a known format count as complete."""
    plain = [line for line in lines if line.reading.format == PLAIN_TEXT]
    counts: dict[Literal["level", "time"], int] = {
        "level": sum(not line.has_level for line in plain),
        # A line with `shift` has a time, which was only read in the wrong zone.
        "time": sum(not line.has_time and not line.shift for line in plain),
    }
    return [part for part, count in counts.items() if count > LEAST_SHARE * len(lines)]


def example_of(line: SampledLine) -> str:
    return without_colours(line.text).partition("\n")[0][:EXAMPLE_CHARACTERS]


def collected_path(line: SampledLine) -> str:
    """The path of a line's file; "" unless our collector has read it."""
    path = line.stored_fields.get(FILE_FIELDS[0])
    return path if COLLECTOR_HOST in line.stored_fields and isinstance(path, str) and path.startswith("/") else ""


def given_service(line: SampledLine) -> str:
    """Return the service of a collected line if the collector would not guess it from the path; otherwise ""."""
    service_by_field = source_of(Builtin.SERVICE, "", line.stored_fields)
    if "service" in service_by_field and "service" not in line.reading.fields:
        return service_by_field["service"]
    # A site keeps the name that it had before its collector knew about sites.
    guessed = service_by_field.get(COLLECTOR_SERVICE, "")
    site = site_of(collected_path(line))
    return guessed if site and site.name != guessed else ""


def again_command(line: SampledLine) -> str:
    """The command that reads a line's file and its rotated copies again; "" unless it is from a collected file.

    It names the topic and the service. `--again` adds what no stored line shows, such as the source's drops and zone.
    """
    path = collected_path(line)
    if not path:
        return ""
    words = ["threefold", "collect", "--once", "--again", f"{glob.escape(path)}*"]
    if line.topic:
        words += ["--topic", line.topic]
    if service := given_service(line):
        words += ["--field", f"service={service}"]

    # Without this field, no query could tell the earlier readings from the new one, to erase them.
    earlier = str(line.stored_fields.get("reading"))
    reading = int(earlier) + 1 if re.fullmatch("[0-9]{1,6}", earlier) else 2
    return shlex.join([*words, "--field", f"reading={reading}"])


def _date_order_warning(description: FormatDescription) -> str:
    """Return a sentence to append to the advice if a format could mistake the day for the month; otherwise ""."""
    layout = description.time
    if "%d" not in layout or "%m" not in layout or 0 <= layout.find("%Y") < layout.find("%m") < layout.find("%d"):
        return ""
    order = "day before the month" if layout.find("%d") < layout.find("%m") else "month before the day"
    return f" Check the order of day, month and year in `time`: {layout} reads the {order}."


def has_wrong_boundaries(line_format: CompiledFormat, lines: Sequence[SampledLine]) -> bool:
    """True if a format would have joined one of some stored lines to the record before it."""
    if not line_format.description.start:
        return False
    return not all(line_format.starts_record(unwrapped(line.text)[0]) for line in lines)


def _improvements(lines: Sequence[SampledLine], formats: FormatChoice) -> list[_Improvement]:
    """Parse lines with `formats`, and return those that gain over the current configuration and lose nothing."""
    improvements = []
    for line in lines:
        before, after = line.reading, line.read_by(formats)
        is_worse = (before.has_time and not after.has_time) or (before.level and not after.level)
        if FORMAT_FIELD not in after.fields or is_worse:
            continue
        gain = after.gain({*before.fields, *line.stored_fields}, has_level=line.has_level, has_time=line.has_time)
        if gain.score:
            improvements.append(_Improvement(line, after, gain))
    return improvements


def _loses_problem_level(line: SampledLine, formats: FormatChoice) -> bool:
    """True if `formats` would take the level of a warning or an error away from a line."""
    return line.reading.level in PROBLEM_LEVELS and line.read_by(formats).level not in PROBLEM_LEVELS


def _levels_with(line_format: CompiledFormat, lines: Sequence[SampledLine]) -> dict[str, int]:
    """Count the lines of each level under a format, the most severe first. Return {} if it changes no level."""
    formats = FormatChoice(FormatCatalog(), line_format)
    levels = [line.read_by(formats).level or line.level for line in lines]
    if levels == [line.level for line in lines]:
        return {}
    return {level: levels.count(level) for level in reversed(LEVELS) if level in levels}


def _score(improvements: Sequence[_Improvement]) -> int:
    return sum(improved.gain.score for improved in improvements)


def _time_error_ms(line_format: CompiledFormat, improvements: Sequence[_Improvement]) -> float:
    """Return how far the time that a format parses in the newest line is from that line's stored time.

    This decides between layouts that both fit a date such as 03/04: the closer one wins. `improvements` has the newest
    line first.
    """
    line = improvements[0].line
    fit = line_format.fit(unwrapped(line.text)[0], Timestamps())
    return abs((fit.time_ns or 0) / 1e6 - line.time_ms) if fit else 0.0


def _summary(improvements: Sequence[_Improvement], source: SourceSample) -> str:
    """Describe what a format gains, as in `finds the level and fields (pid) in 90 of 100 sampled lines`."""
    gains = []
    if any(improved.gain.time for improved in improvements):
        gains.append("the time")
    if any(improved.gain.level for improved in improvements):
        gains.append("the level")
    fields = Counter(name[:40] for improved in improvements for name in improved.gain.fields)
    if fields:
        gains.append(f"fields ({', '.join(name for name, _ in fields.most_common(6))})")
    return f"finds {' and '.join(gains)} in {len(improvements)} of {len(source.lines)} sampled lines"


def _format_remedy(
    kind: Literal["format", "description"],
    advice: str,
    line_format: CompiledFormat,
    source: SourceSample,
    improvements: Sequence[_Improvement],
) -> Remedy:
    """Build the Remedy (advice with its settings) for a line format that parses the sampled lines better.

    `improvements` are the lines from which it extracts more, and the one that gains most becomes the example.
    """
    example = max(improvements, key=lambda improved: improved.gain.score).line
    has_wrong_times = any(improved.gain.time for improved in improvements)
    # A query can apply the format to stored lines, but only reading the file again corrects their times or joins them.
    must_read_again = has_wrong_times or has_wrong_boundaries(line_format, source.lines)
    return Remedy(
        kind=kind,
        advice=advice,
        config="",
        format=line_format.name,
        example=example_of(example),
        query=format_query(source.query, line_format.name),
        command=again_command(example) if must_read_again else "",
        is_important=any(improved.is_important for improved in improvements),
        levels=_levels_with(line_format, source.lines),
    )


def _problem_remedy(
    kind: Literal["fragments", "time"], advice: str, example: SampledLine, format_name: str = ""
) -> Remedy:
    """Build a Remedy for a problem that no query can correct in stored lines: split errors, or unread times.

    If `format_name` is given, the remedy includes the command that reads the lines' file again.
    """
    return Remedy(
        kind=kind,
        advice=advice,
        config="",
        format=format_name or example.reading.format,
        example=example_of(example),
        query="",
        command=again_command(example) if format_name else "",
        is_important=kind == "fragments",  # A live line without a time has that of its arrival, which is close.
        levels={},
    )


def _toml(name: str, description: FormatDescription) -> str:
    """Render a format description as a `[formats.NAME]` table of the configuration file."""
    lines = [f"[formats.{name}]"]
    if description.base:
        lines.append(f"base = {toml_string(description.base)}")
    if description.services:
        lines.append(f"services = [{', '.join(map(toml_string, description.services))}]")
    if description.pattern:
        lines.append(f"pattern = {toml_string(description.pattern[0])}")
    texts = {"start": description.start, "time": description.time, "time_field": description.time_field}
    lines += (f"{key} = {toml_string(text)}" for key, text in texts.items() if text)
    if description.levels:
        pairs = ", ".join(f"{word} = {toml_string(level)}" for word, level in description.levels.items())
        lines.append(f"levels = {{ {pairs} }}")
    return "".join(f"{line}\n" for line in lines)


def toml_string(text: str) -> str:
    """Quote text as a TOML string. Unprintable characters are escaped, so it can be copied from a terminal."""
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    return (
        '"'
        + "".join(character if character.isprintable() else f"\\U{ord(character):08x}" for character in escaped)
        + '"'
    )
