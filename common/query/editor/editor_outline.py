"""Describes the structure of a typed query for an editor, such as the web page, so that it needs no parser of its own.

A *part* is one typed filter or stage (see `split_query_text`).
"""

import dataclasses
import json
from collections.abc import Sequence
from typing import Annotated, Literal

from msgspec import Meta, Struct

from common.errors import QueryError
from common.formats.lines.catalog import FormatCatalog
from common.query.grouping.group_by_dimensions import LEVEL
from common.query.grouping.time_buckets import text_of_step
from common.query.pipelines.column_types import TIME, ColumnType, Schema
from common.query.pipelines.pipeline_plans import SEARCH_STAGES, schema_after
from common.query.stages.base import Stage, TableStage
from common.query.stages.fields import SelectFields
from common.query.stages.stats import Stats
from common.query.stages.where import Where
from common.query.syntax import parser
from common.query.syntax.split_query_text import (
    Part,
    SplitQuery,
    joined,
    merged_filters,
    read_pipeline,
    selection_of,
    without_filters,
)


class FilterPlace(Struct, frozen=True):
    """Where a further term goes: `before`, the `filter` with that term, and `after` make a query together."""

    before: Annotated[str, Meta(description="The start of the query")]
    filter: Annotated[str, Meta(description="The condition that is there; it may be empty")]
    after: Annotated[str, Meta(description="The stages that follow")]


class FilterPlaces(Struct, frozen=True):
    """Each place is after the stages that make fields of messages, so that a term can test these."""

    query: Annotated[FilterPlace, Meta(description="In the whole query")]
    search: Annotated[FilterPlace, Meta(description="In `search`")]
    unfiltered: Annotated[FilterPlace, Meta(description="In `search` without its filters")]


class OutlinedStage(Struct, frozen=True):
    """A stage as it was typed."""

    name: Annotated[str, Meta(description="Its keyword")]
    text: Annotated[str, Meta(description="With its keyword, and without the `|`")]
    kind: Annotated[Literal["filter", "row", "table"], Meta(description="`table` needs all rows")]


class OutlinedColumn(Struct, frozen=True):
    """A column of a table."""

    name: Annotated[str, Meta(description="As in the response of /v1/table")]
    kind: Annotated[str, Meta(description="`text`, `number` or `time`")]
    unit: Annotated[str, Meta(description="`seconds`, `milliseconds`, `bytes`, `level`, or empty")]
    is_dimension: Annotated[bool, Meta(description="The rows are grouped by it")]
    is_step: Annotated[bool, Meta(description="It has the starts of steps of time")]
    source: Annotated[str | None, Meta(description="The field or dimension of `search` whose values it has")]
    when_quiet: Annotated[float | None, Meta(description="Its value in a step without messages")]
    precision: Annotated[str, Meta(description="How to show its numbers: `exact`, `float` (drop noise) or `rounded`")]


class OutlinedSeries(Struct, frozen=True):
    """With a step, this table has the same columns over time. It lacks the stages that choose among the groups."""

    query: Annotated[str, Meta(description="For /v1/table")]
    time: Annotated[str, Meta(description="The column with the steps")]


class OutlinedTable(Struct, frozen=True):
    """The table that a query computes."""

    query: Annotated[str, Meta(description="For /v1/table; further stages can be appended, and see its columns")]
    columns: Annotated[list[OutlinedColumn], Meta(description="In their order")]
    is_grouped: Annotated[bool, Meta(description="A row stands for a group, and not for a message")]
    step: Annotated[str | None, Meta(description="The step of its `bin(…)`, such as `5m` or `week`")]
    needs_step: Annotated[bool, Meta(description="It needs `step`")]
    needs_start: Annotated[bool, Meta(description="It needs `from`")]
    series: Annotated[OutlinedSeries | None, Meta(description="Null if its columns have no values over time")]


class QueryOutline(Struct, frozen=True):
    """The structure of a query."""

    search: Annotated[str, Meta(description="Selects its messages, as `q` of /v1/messages and /v1/counts")]
    table: Annotated[OutlinedTable | None, Meta(description="Null if it lists messages")]
    stages: Annotated[list[OutlinedStage], Meta(description="All that follow the first filter")]
    fields: Annotated[list[str], Meta(description="The fields that the stages of `search` make")]
    places: Annotated[FilterPlaces, Meta(description="Where a further term goes")]
    is_computed: Annotated[bool, Meta(description="A rule with this query computes a table")]


def outline(query: str, *, has_topics: bool = False, formats: FormatCatalog | None = None) -> QueryOutline:
    """Describe the structure of a query for an editor. Raises QueryError if the query is not valid.

    A query is a *table* if it computes rows or fixes their columns, instead of listing messages.
    """
    pipeline = read_pipeline(query, has_topics=has_topics, formats=formats)
    if pipeline.mistake:
        raise pipeline.mistake
    is_table = pipeline.needs_all_rows or not pipeline.schema.is_open
    if not is_table:
        parser.parse(query, has_topics=has_topics)  # `read_pipeline` does not check the limits of a search.

    # The selection is the start of the query that a search can run: its filters, and the stages that add fields.
    parts = pipeline.parts
    selection = _searchable(selection_of(parts))
    search_parts = merged_filters(selection)
    return QueryOutline(
        search=joined(search_parts),
        table=_outline_table(query, pipeline, selection, formats, has_topics=has_topics) if is_table else None,
        stages=[_outline_stage(part) for part in parts[1:]],
        fields=made_fields(schema_after(_stages_of(selection))),
        places=FilterPlaces(
            query=_filter_place(selection, parts[len(selection) :]),
            search=_filter_place(search_parts),
            unfiltered=unfiltered_place(selection),
        ),
        is_computed=pipeline.needs_all_rows,
    )


def is_table_query(query: str, *, has_topics: bool = False) -> bool:
    """True if a query has a stage that needs all rows.

    It is also true for an invalid query with stages, because the parser of tables explains a mistake in any of them.
    """
    pipeline = read_pipeline(query, has_topics=has_topics)
    return pipeline.needs_all_rows or bool(pipeline.mistake and any(part.keyword for part in pipeline.parts))


def made_fields(schema: Schema) -> list[str]:
    """The fields that stages have added to messages."""
    return [name for name in schema.shown if name not in (TIME, LEVEL)]


def unfiltered_place(parts: Sequence[Part]) -> FilterPlace:
    """Where a term goes in a search that has the stages of `parts` that add fields, but none of their filters."""
    return _filter_place(without_filters(selection_of(parts)))


def _stages_of(parts: Sequence[Part]) -> list[Stage]:
    return [stage for part in parts for stage in part.stages]


def _searchable(selection: list[Part]) -> list[Part]:
    """The first parts that fit a search, which may have fewer stages than a table."""
    while sum(not isinstance(stage, Where) for stage in _stages_of(selection)) > SEARCH_STAGES:
        selection = selection[:-1]
    return selection


def _filter_place(search_parts: Sequence[Part], later_parts: Sequence[Part] = ()) -> FilterPlace:
    """Split a query into (before, filter, after), so that an editor can add a term to the filter in the middle.

    `search_parts` has the leading parts of the query, which select messages and add fields. `later_parts` has the parts
    after them. For `error | stats count()`, the result is ("", "error", " | stats count()"). If `search_parts` does not
    end with a filter, an empty `| where` is added for the term.
    """
    after = "".join(f" | {part.written}" for part in later_parts)
    *earlier, last = search_parts
    if not earlier:  # The first part of a query is always a filter, and has no `where`.
        return FilterPlace("", last.text, after)
    if last.is_filter:
        return FilterPlace(f"{joined(earlier)} | where ".lstrip(), last.text, after)
    return FilterPlace(f"{joined(search_parts)} | where ", "", after)


def _outline_stage(part: Part) -> OutlinedStage:
    """Describe one stage of a pipeline for the API, and classify it as a filter, a row stage or a table stage."""
    if part.is_filter:
        # A filter's `text` is only its condition, whereas `written` begins with `where`.
        return OutlinedStage(Where.keyword, part.written, "filter")
    return OutlinedStage(part.keyword, part.text, "row" if part.has_only_row_stages else "table")


def _outline_table(
    query: str, pipeline: SplitQuery, search_parts: Sequence[Part], formats: FormatCatalog | None, *, has_topics: bool
) -> OutlinedTable:
    """Describe the table that a pipeline computes: its query, its columns, and its equivalent over time for a chart.

    `search_parts` is the start of the pipeline that can run as a search: its filters, and the stages that add fields.
    """
    step_ms = 1 if pipeline.has_step else 0  # The columns do not depend on the length of the step.
    plan = parser.parse_table(query, step_ms=step_ms, has_topics=has_topics, formats=formats).plan
    later_stages = _stages_of(pipeline.parts[len(search_parts) :])
    last_stage = plan.stages[-1]
    has_default_columns = pipeline.schema.is_open
    if has_default_columns and isinstance(last_stage, SelectFields):
        # The parser has appended this `fields` stage. Write it into the query, so that the columns stay the same when
        # the editor appends a further stage.
        later_stages.append(last_stage)
        # A `str` subject is a stored field. Built-in ones stay bare, because `"msg"` in quotes would mean a field.
        names = (_quoted(name) if isinstance(subject, str) else name for name, subject in last_stage.columns)
        query = f"{query} | fields {', '.join(names)}"

    schema = _schema_with_sources(_stages_of(search_parts), later_stages)
    return OutlinedTable(
        query=query,
        columns=[_outline_column(name, column) for name, column in schema.shown.items()],
        is_grouped=schema.is_grouped,
        step=text_of_step(pipeline.own_step) if pipeline.own_step else None,
        needs_step=pipeline.has_step,
        needs_start=plan.needs_start,
        series=_outline_series(pipeline, has_topics=has_topics),
    )


def _outline_column(name: str, column: ColumnType) -> OutlinedColumn:
    """Convert the parser's type of a column to its description in the API.

    `source` is given only for a stored field. It is None for a computed column, and for a built-in such as the text.
    """
    return OutlinedColumn(
        name=name,
        kind=column.kind.name.lower(),
        unit=column.unit.value,
        is_dimension=column.dimension is not None,
        is_step=column.is_step,
        source=column.source if isinstance(column.source, str) else None,
        when_quiet=column.when_quiet,
        precision=column.precision.name.lower(),
    )


def _schema_with_sources(search_stages: list[Stage], later_stages: list[Stage]) -> Schema:
    """Work out the columns of a table, each with its `source`: the field of the searched messages that it comes from.

    `search_stages` are those that can run as a search, and `later_stages` turn its results into the table.
    """
    schema = schema_after(search_stages)
    for name in made_fields(schema):  # A field that the search itself adds, as with `extract`, is its own source.
        schema.columns[name] = schema.columns[name]._replace(source=name)
    for stage in later_stages:
        stage.advance(schema)  # This updates the columns in place, and keeps track of their sources.
    return schema


def _outline_series(pipeline: SplitQuery, *, has_topics: bool) -> OutlinedSeries | None:
    """Rewrite a table query so that it computes the same columns for each time step, as a chart needs them.

    Stages that sort or drop groups are left out. The result is None if the query has no such equivalent, for example
    because it has two `stats`.
    """
    stats_indexes = [index for index, part in enumerate(pipeline.parts) if part.keyword == Stats.keyword]
    if len(stats_indexes) != 1:  # a second `stats` would mean something else for each step than for the whole range
        return None
    has_lost_by_column = len(pipeline.schema.dimension_names()) < pipeline.schema.dimensions
    if has_lost_by_column:  # A chart could not tell the groups apart.
        return None

    parts = _parts_for_series(pipeline, stats_index=stats_indexes[0])
    if parts is None:
        return None
    query = joined(parts)
    try:
        # The query need not mention time: with any `step_ms` above 0, the parser makes `stats` group by it.
        schema = parser.parse_table(query, step_ms=1, has_topics=has_topics).plan.schema()
    except QueryError:  # for example, the step makes a column too many
        return None
    return OutlinedSeries(query, schema.step_column) if schema.step_column else None


def _parts_for_series(pipeline: SplitQuery, stats_index: int) -> list[Part] | None:
    """Rewrite the parts of a table query for a chart over time, by dropping the stages that sort or remove rows.

    For example, `| stats count() as n by host | sort n` loses its `sort`. `stats_index` is the position of `stats`. The
    result is None if dropping a filter would change the values of a later column.
    """
    parts = pipeline.parts[: stats_index + 1]
    has_omitted_filter = False
    for part in pipeline.parts[stats_index + 1 :]:
        stage = part.stages[-1]
        computes_across_rows = part.writes_columns and not part.has_only_row_stages
        if has_omitted_filter and computes_across_rows:
            # A column such as a total would now include the rows that the omitted filter drops.
            return None

        if isinstance(stage, SelectFields) and not (pipeline.has_step or pipeline.own_step):
            # A `fields` stage would drop the column with the time steps, so add that to it.
            columns = (f"{_quoted(str(subject))} as {_quoted(name)}" for name, subject in stage.columns)
            parts.append(dataclasses.replace(part, text=f"fields {TIME}, {', '.join(columns)}"))
        elif part.writes_columns or stage.uses_range():  # The latter keeps `fill`, which adds the empty steps.
            parts.append(part)
        else:
            # The part is omitted. It counts as a filter unless it only sorts the rows.
            only_sorts = isinstance(stage, TableStage) and stage.only_orders
            if not only_sorts:
                has_omitted_filter = True
    return parts


def _quoted(name: str) -> str:
    return json.dumps(name, ensure_ascii=False)
