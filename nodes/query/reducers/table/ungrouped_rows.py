"""Collects messages as the rows of a table, for a query that sorts or lists them without grouping them first.

An example is `error | sort took desc | limit 10`. Only the columns that later stages need are kept. If there is a
limit, the rows that cannot be in the answer are dropped as the scan goes on.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import cast

import pyarrow as pa
import pyarrow.compute as pc

from common.errors import TableLimitError
from common.query.arrow import columns
from common.query.conditions import condition_tree
from common.query.conditions.condition_tree import Builtin, Condition, Subject
from common.query.grouping.group_by_dimensions import TEXT, shape_field
from common.query.hints.result_warnings import Caveats
from common.query.pipelines.column_types import ID, NOW, Schema, SortKey, column_name, is_internal
from common.query.stages.base import Stage, TableStage
from nodes.query.evaluation.arrow_rows_for_stages import BatchRows, results_column
from nodes.query.reducers.table.post_scan_stages import ResultTable, TableContext
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.query.resources.spill import release_memory
from nodes.query.shortcut_hooks import hook

WAITING_ROWS = 20_000  # rows to collect before the limit is applied again


class MessageList:
    """The messages so far, with only the columns that the later stages need. Their order is that of their ids.

    Args:
        schema: of the messages.
        later: the stages that follow.

    Attributes:
        terms: those whose results it keeps for the later stages.
        caveats: those of the later stages about the rows that `add` has dropped.
        up_to_limit: the later stages up to one that keeps only the first rows; none if all rows are needed.
        first_rows: those that the limit kept when it was last applied.
    """

    def __init__(self, schema: Schema, later: Sequence[Stage], context: TableContext) -> None:
        self._schema = schema
        self._context = context
        self._subjects, self.terms = _needed(schema, later)
        self.up_to_limit = _stages_up_to_limit(later)

        # Begin with an empty table that has all the columns, so that the result has them even without a match.
        types = {column_name(subject): columns.type_of(schema.type_of(subject).kind) for subject in self._subjects}
        self._parts = [pa.schema(types | dict.fromkeys(map(results_column, self.terms), pa.bool_())).empty_table()]
        self._rows = 0
        self.first_rows = self._parts[0]
        self.nbytes = 0
        self.caveats = Caveats()

    @property
    def subjects(self) -> list[Subject]:
        """What it reads of each message."""
        return [*self._subjects, *(subject for term in self.terms for subject in condition_tree.subjects(term))]

    def part_of(self, rows: BatchRows, limits: ScanLimits) -> pa.Table:
        """Extract the needed columns from a non-empty batch, without the rows that the limit rules out.

        Any thread may call it. The caveats of the dropped rows are added to `rows`.
        """
        cells = {column_name(subject): columns.plain(rows.read(subject)) for subject in self._subjects}

        # A later stage may test something that no column has, such as the level. Evaluate that now, while the stored
        # messages are at hand, and keep the results as columns.
        results = {results_column(term): rows.meeting(term) for term in self.terms}
        return self.selected(pa.table(cells | results), rows.caveats, limits)

    def add(self, part: pa.Table, limits: ScanLimits) -> None:
        """Keep the rows of a batch, and now and then drop those that a `limit` rules out.

        Raises:
            TableLimitError: the rows take too much memory.
        """
        self._parts.append(self._context.workspace.keep(part))
        self._rows += len(part)
        self.nbytes += part.nbytes
        limit_bytes = self._context.workspace.memory.answer_bytes
        if self.up_to_limit and (self.has_grown() or self.nbytes > limit_bytes // 2):
            self._apply_limit(limits)
        if self.up_to_limit:
            # The rows that survive the `limit` may fill only half of the memory. Beyond that, the test above would sort
            # them all again for each further batch.
            limit_bytes //= 2
        if self.nbytes > limit_bytes:
            raise TableLimitError(
                f"the listed messages exceed {limit_bytes // 10**6} MB; "
                "add a filter, keep fewer rows as with | limit 1000, or raise [memory] budget_mb"
            )

    @hook
    def has_grown(self) -> bool:
        """True if it is time to apply the limit again."""
        return self._rows > 2 * len(self.first_rows) + WAITING_ROWS

    def spill(self) -> None:
        """Move the rows to the disk; raises TableLimitError if that is full."""
        self._parts = list(map(self._context.workspace.spilled, self._parts))
        self.first_rows = self._parts[0]
        release_memory()

    def finish(self, limits: ScanLimits) -> ResultTable:
        parts, self._parts = self._parts, []
        return self._as_table(pa.concat_tables(parts), limits)

    def _apply_limit(self, limits: ScanLimits) -> None:
        """Replace the collected rows by those that can still be in the answer."""
        selected = self.selected(pa.concat_tables(self._parts), self.caveats, limits)
        self._parts = [selected]
        self._rows = len(selected)
        self.nbytes = selected.nbytes
        self.first_rows = selected

    def _as_table(self, rows: pa.Table, limits: ScanLimits) -> ResultTable:
        table = ResultTable(rows, self._schema.copy(), self._context, limits)
        table.order_by([SortKey(ID)])
        return table

    @hook
    def selected(self, rows: pa.Table, caveats: Caveats, limits: ScanLimits) -> pa.Table:
        """Drop the rows that cannot be in the answer, whatever rows follow.

        For `sort took desc | limit 10`, only the ten slowest of these rows are kept. The later stages will not see the
        others, so the warnings that those cause, such as unreadable values, are added to `caveats` here.
        """
        if not self.up_to_limit:
            return rows

        # The stages run on a copy, only to learn which ids survive. The original rows are returned unchanged.
        kept, all_caveats = self._run_up_to_limit(rows, limits)
        is_kept = pc.is_in(rows[ID], kept[ID].combine_chunks())
        caveats.add(Caveats(hint=all_caveats.hint))

        # The kept rows will pass through the stages again. To avoid counting their warnings twice, run the stages once
        # more on the dropped rows alone.
        if all_caveats.skipped or all_caveats.unmatched or all_caveats.unreadable:
            _, dropped_caveats = self._run_up_to_limit(rows.filter(pc.invert(is_kept)), limits)
            caveats.add(replace(dropped_caveats, approximate=set()))  # only cells of the answer can be approximate
        return rows.filter(is_kept)

    def _run_up_to_limit(self, rows: pa.Table, limits: ScanLimits) -> tuple[pa.Table, Caveats]:
        """Run the stages up to and including the limit, and return the surviving rows and the caveats.

        The rows are left unsorted, because the caller needs only their ids.
        """
        table = self._as_table(rows, limits)
        caveats = Caveats()
        for stage in self.up_to_limit:
            caveats.add(table.run(stage))
        return table.in_any_order(), caveats


def _needed(schema: Schema, later: Sequence[Stage]) -> tuple[list[Subject], list[Condition]]:
    """Work out what must be collected from each message, so that the `later` stages can run without the message.

    Returns:
        The subjects (fields, the text or the id) whose values become columns, and the terms whose results become
        columns. The latter test something other than a field, such as the level, which needs the stored message.
    """
    subjects: list[Subject] = [ID]  # The rows are ordered by it.
    # A schema is open while any field of the message can still be read. Here an earlier stage has fixed the columns.
    if not schema.is_open:
        return [*subjects, *schema.columns], []
    subjects += [name for name in schema.columns if is_internal(name)]

    # Follow the schema through the later stages, and note what each of them tests and reads.
    terms: list[Condition] = []
    schema = schema.copy()
    for stage in later:
        tested = [term for condition in stage.conditions() for term, _ in condition_tree.terms(condition)]
        terms += [cast("Condition", term) for term in tested if isinstance(term.subject, Builtin)]
        subjects += [subject for subject in stage.reads() if isinstance(subject, str) or subject is Builtin.TEXT]
        stage.advance(schema)
        if not schema.is_open:  # The stages after this one see only its columns.
            break
        # `extract` keeps the cells that it does not replace, so what a stage writes is needed too.
        subjects += stage.writes()

    # For `@shape(path)`, collect `path` itself, because a stage may still change it. NOW needs no column.
    stored = (_stored_for(subject) for subject in subjects if subject != NOW)
    return list(dict.fromkeys(stored)), list(dict.fromkeys(terms))


def _stored_for(subject: Subject) -> Subject:
    """The shape of a field is computed later, because a stage may still change that field."""
    field = shape_field(subject) if isinstance(subject, str) else ""
    return field if field and field != TEXT else subject


def _stages_up_to_limit(later: Sequence[Stage]) -> Sequence[Stage]:
    """Return the leading stages up to and including a limit, if they allow dropping rows early; otherwise ().

    For `where x>1 | sort x | limit 10 | math y=x*2`, those are the first three. A stage such as `stats` before the
    limit needs all rows, and gives ().
    """
    for number, stage in enumerate(later, 1):
        if isinstance(stage, TableStage) and not stage.only_orders:
            return later[:number] if stage.keeps_first_rows else ()
    return ()
