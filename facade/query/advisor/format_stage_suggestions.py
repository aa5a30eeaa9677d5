"""Suggests adding a `format` stage when a query needs a field or level that was not parsed from older lines.

That happens when a line format is configured after lines were already stored. The stage parses them at query time. It
is suggested only if a search has found such a line. The nodes are not asked about a query that names nothing that a
format of its service could extract. Even an answer that looks right is checked, because newer lines with the field can
hide the older ones without it, but a check that found nothing is then not repeated for a minute.

A query for a level that names no service, such as errors by service, is checked for the services that have a configured
format. Its suggestion selects one of them, because the format may misread the lines of others.
"""

import functools
import re
import time
from collections.abc import Callable, Iterable

from common.formats.lines.catalog import FormatCatalog, builtins
from common.formats.lines.compile_and_parse import CompiledFormat
from common.formats.lines.format_schema import FORMAT_FIELD
from common.query.conditions.condition_tree import Builtin
from common.query.editor.editor_outline import outline
from common.query.grouping.group_by_dimensions import LEVEL
from common.query.records import service_and_host
from common.query.records.line_format_to_record import CONTAINERS
from common.query.stages.format import format_stage
from facade.api import query_string
from facade.ingest.parsing.format_from_source_name import names_in
from facade.query.advisor.field_and_value_lookups import StoredLog, range_of
from facade.query.advisor.findings import Correction, MissedServices
from facade.query.advisor.rewriting import CorrectedQuery, quote_masking
from facade.query.advisor.rewriting.insert_format_stage import LEVEL_NAME, UnformattedQuery, unformatted
from facade.query.handler_dependencies import QueryServices

KEPT_S = 60.0  # For so long, a check that has found nothing is not repeated for an answer that looks right.
KEPT_CHECKS = 1_000
MOST_SEARCHES = 6  # limit on the searches for a line, in one check


def correction(
    services: QueryServices,
    parameters: query_string.Parameters,
    must_end: Callable[[], bool],
    *,
    has_matches: bool | None,
    lacks_field: bool,
    reads_stages: bool,
) -> Correction | None:
    """Suggest a `format` stage if stored lines lack a field that the query needs. Return None if it would not help.

    `has_matches` says whether the query found anything (None if unknown), and `lacks_field` that it names a field that
    no message has. `reads_stages` says that the route accepts table queries.
    """
    # Only the last `q` is corrected. A format can matter only if a field is missing, or if a service may select one.
    # Otherwise the query is not even parsed. `unformatted` splits it, and gives None if it cannot take a `format`
    # stage.
    *other_queries, text = query_string.as_list(parameters.get("q", ""))
    has_named_services = any(description.services for description in services.formats.configured.values())
    may_apply = lacks_field or has_named_services or "service" in text
    query = unformatted(text, has_topics=services.has_topics) if may_apply else None
    # The stages of another `q` would run before the format.
    if not query or any("|" in other for other in other_queries):
        return None

    # Collect the fields that the request needs: those in the query, and those that it groups by or aggregates.
    columns = (name for key in ("by", "group", "of") for name in str(parameters.get(key, "")).split(","))
    names = query.names | {LEVEL_NAME if name == LEVEL else name for name in columns if name}
    names -= {"service"}  # The service only selects the lines, so no format need be compiled for it.

    # A query that names no service and misses no field is checked only if it filters by level, as `level>=error` does,
    # and only for the services that have a configured format.
    is_for_all_services = not (query.services or lacks_field)
    if not names or (is_for_all_services and not (has_named_services and _level_conditions(query))):
        return None

    # An answer that looks right is not checked again while an earlier check without a result is remembered.
    looks_right = has_matches is not False and not lacks_field
    cached_until_s = services.format_checks
    key = services.client.topics, repr([parameters.get(name) for name in ("q", "by", "group", "of", "from", "to")])
    if looks_right and time.monotonic() < cached_until_s.get(key, 0.0):
        return None

    # Search the log for a line that a format would improve.
    log = StoredLog(services, range_of(parameters), must_end)
    if is_for_all_services:
        if missed := _missed_services(services.formats, log, query):
            service, line_format = next(iter(missed.items()))
            narrowed = query.of_service(service)
            suggestion = _suggestion(services, narrowed, line_format, LEVEL_NAME, reads_stages=reads_stages)
            return MissedServices(suggestion, services=list(missed))
    else:
        for line_format in _candidate_formats(services.formats, log, query, names, lacks_field=lacks_field):
            if name := _missing_field(log, query, line_format, names, looks_right=looks_right):
                suggestion = _suggestion(services, query, line_format, name, reads_stages=reads_stages)
                # Without a service, the format might also fit the lines of other programs.
                return Correction(suggestion, may_run=has_matches is False and bool(query.services))

    # Nothing was found. Remember that for a while.
    if len(cached_until_s) >= KEPT_CHECKS:
        cached_until_s.clear()
    cached_until_s[key] = time.monotonic() + KEPT_S
    return None


def _level_conditions(typed: UnformattedQuery) -> list[str]:
    return [conjunct.text for conjunct in typed.conjuncts if conjunct.names == {LEVEL_NAME}]


def _missed_services(catalog: FormatCatalog, log: StoredLog, query: UnformattedQuery) -> dict[str, CompiledFormat]:
    """Find the services, with their formats, whose unparsed lines would match the level filter once parsed."""
    levels = " ".join(_level_conditions(query))
    formats = [(service, configured) for service in log.service_names() if (configured := catalog.of_service(service))]
    missed = {}
    for service, line_format in formats[:MOST_SEARCHES]:
        # Keep the query's conditions that do not depend on the format, such as `@service=web @host=a`. Then look for a
        # line that was stored without the format and fails the level filter, but passes it once it is parsed.
        selection = query.of_service(service).selection(_extracted_names(line_format, query.names, may_be_pairs=True))
        unparsed_lines = f"{selection} -{FORMAT_FIELD}={quote_masking.phrase(line_format.name)}"
        if log.finds(f"{unparsed_lines} -({levels}) | {format_stage(line_format.name)} | where {levels}"):
            missed[service] = line_format
    return missed


def _candidate_formats(
    catalog: FormatCatalog, log: StoredLog, query: UnformattedQuery, names: set[str], *, lacks_field: bool
) -> list[CompiledFormat]:
    """Return the line formats that belong to the query's services and may extract one of the fields `names`."""
    services = query.services or list(log.service_names())
    formats = _formats_of_sources(catalog, services, services)
    # The name of a log file or a container image can also identify a format. Those are only in the messages, so fetch
    # one.
    may_be_detected = lacks_field or (catalog.detects and not names.isdisjoint(_builtin_names()))
    if not formats and may_be_detected:
        newest = log.newest(" ".join(conjunct.text for conjunct in query.conjuncts if conjunct.is_on_service))
        if newest:
            of_service = service_and_host.source_of(Builtin.SERVICE, "", newest.fields).values()
            formats = _formats_of_sources(catalog, of_service, names_in([newest.fields]))
    return [line_format for line_format in formats if _extracted_names(line_format, names, may_be_pairs=lacks_field)]


def _formats_of_sources(catalog: FormatCatalog, services: Iterable[str], names: Iterable[str]) -> list[CompiledFormat]:
    """The formats that are configured for `services`, then those that are detected from the source `names`."""
    configured = [line_format.name for line_format in map(catalog.of_service, services) if line_format]
    # Detect formats even if `detect_formats` is off, because the `format` stage works without that setting.
    detecting = FormatCatalog()
    detected = [line_format.name for line_format in detecting.detected(names)]
    return list(map(catalog.named, dict.fromkeys(configured + detected)))


@functools.cache
def _builtin_names() -> set[str]:
    """The names of the fields that detected formats may give. It compiles none of them."""
    described = (kind.pattern + kind.regexp + kind.extras for kind in builtins().values() if kind.names)
    return {name for texts in described for text in texts for name in re.findall(r"<([\w.]+)>", text)}


def _extracted_names(line_format: CompiledFormat, names: set[str], *, may_be_pairs: bool) -> set[str]:
    """Return those of the field `names` that the format can extract from a line.

    With `may_be_pairs`, a format whose lines carry their own field names, as JSON or `key=value` pairs do, is assumed
    to extract any name except the level.
    """
    described = set(line_format.names)
    if line_format.description.levels or line_format.description.level_field:
        described.add(LEVEL_NAME)

    # A part such as `<json>` or `<pairs>` (CONTAINERS) holds further fields, whose names only the line itself gives.
    if may_be_pairs and not described.isdisjoint(CONTAINERS):
        described |= names - {LEVEL_NAME}
    return (names & described) - {"service"}  # The service only selects the lines.


def _missing_field(
    log: StoredLog, query: UnformattedQuery, line_format: CompiledFormat, names: set[str], *, looks_right: bool
) -> str:
    """Search for a stored line that would gain one of the fields `names` from the format, and return that name.

    The level also counts if the format would change it so that the query matches. Returns "" if no such line is found.
    `looks_right` says that the query's answer gave no reason for suspicion, which allows a cheaper search.
    """
    # List (field, condition) pairs. A line gains a field if it fails the condition now, and passes it after the format.
    extracted = _extracted_names(line_format, names, may_be_pairs=not looks_right)
    tests = [
        (name, "level=*" if name == LEVEL_NAME else f"{quote_masking.phrase(name)}=*") for name in sorted(extracted)
    ]
    if LEVEL_NAME in extracted:  # A line may also have a wrong level, such as the default of syslog.
        tests[:0] = [(LEVEL_NAME, test) for test in _level_conditions(query)]

    selection = query.selection(extracted)
    if looks_right:  # Indexes rule out the lines that the format has read already.
        selection += f" -{FORMAT_FIELD}={quote_masking.phrase(line_format.name)}"
    for name, test in tests[:MOST_SEARCHES]:
        failing_lines = f"{selection} -({test})"
        # Applying a format is slow. If the field's name must stand in the line, as in `status=500`, first check quickly
        # that some line contains that name, or a `\u`, with which JSON could have escaped one of its letters.
        if _is_named_by_line(name, line_format) and log.finds(rf'{failing_lines} msg~"{name}|\x5cu"') is False:
            continue
        if log.finds(f"{failing_lines} | {format_stage(line_format.name)} | where {test}"):
            return name
    return ""


def _is_named_by_line(name: str, line_format: CompiledFormat) -> bool:
    """Check whether the format can extract the field only from lines that contain its name, as in `name=value`.

    A name with `.` or `_` does not qualify, because it may have been joined from nested keys.
    """
    return name.isascii() and name.isalnum() and name not in (*line_format.names, LEVEL_NAME, "levelname")


def _suggestion(
    services: QueryServices,
    query: UnformattedQuery,
    line_format: CompiledFormat,
    name: str,
    *,
    reads_stages: bool,
) -> CorrectedQuery:
    """Rewrite a query to apply a format, and explain that stored lines lack the field `name`."""
    extracted = _extracted_names(line_format, query.names, may_be_pairs=True)
    corrected = query.with_format(line_format.name, extracted)
    is_table = reads_stages and outline(corrected, has_topics=services.has_topics).table is not None
    missing_part = "their level" if name == LEVEL_NAME else f"the field {name}"
    sentence = f"Some lines were stored without {missing_part}, which the format {line_format.name} gives."
    return CorrectedQuery(corrected, {}, [sentence], is_table)
