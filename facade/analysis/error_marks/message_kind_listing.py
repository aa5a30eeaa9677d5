"""Lists kinds of messages while respecting marks, for `GET /v1/patterns?by=kind&marks=open` or `marks=hidden`.

A *mark* is a person's decision to ignore or resolve a kind in one *scope*, which is a topic and a service, and perhaps
in one environment. The lines that it covers are *hidden*, unless it was a resolution that has ended: then they are
*back*. Lines that are not hidden are *open*. A *key* identifies a kind before similar kinds are merged into one row,
and a *tally* holds the counts of a key.

Marks are applied before that merging, so the result does not depend on which kinds a list happens to merge. One table
of occurrences tells where each kind occurs, and has the tallies of these parts. So the log is read equally often for
any number of marks.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence

from msgspec.structs import replace

from common import ids
from common.analysis.error_marks.error_states import MarkVerdicts, Occurrences
from common.analysis.error_marks.lines_of_error_row import FittingKeys, markable_rows
from common.analysis.error_marks.mark_storage import MarkScope, environment_key
from common.analysis.error_marks.message_kind_hashes import hash_of
from common.analysis.error_marks.search_conditions import service_term, value_term
from common.query.group_by_dimensions import ENVIRONMENT
from common.query.log_levels import LEVELS
from common.query.message_kinds import classify_record, merging_similar_kinds
from common.query.protocol.summary_requests import Classify
from common.query.syntax.conditions import QUERY_CHARACTERS
from common.query.time_buckets import trend_step_ms
from common.telemetry.metrics import Timing
from facade.analysis.error_marks.lookup import WITHOUT_RECORD_VALUES, OccurrenceReader, read_marks
from facade.analysis.error_marks.schema import presented_marks
from facade.client.client import Client
from facade.query import search_params
from facade.query.message_patterns import PatternQuestion, PatternSearch, PatternTally
from facade.query.schema import KindSource, ListedPattern, PatternList

NAMED_PLACES = 10  # A row's query excludes at most this many services or environments, because its terms are limited.
NAMED_VALUES = 50  # A row lists at most this many environments, and as many releases.


class MarkedSearch(PatternSearch):
    """Finds the kinds for one request. Its methods raise UnavailableError."""

    def __init__(self, client: Client, timing: Timing, must_end: Callable[[], bool], *, lists_hidden: bool) -> None:
        super().__init__(client, timing, must_end)
        self._lists_hidden = lists_hidden
        self._marks = read_marks(client, timing)
        self._reader = OccurrenceReader(client, timing, must_end)
        self._verdicts = MarkVerdicts(())
        # The occurrences of each key that belong in this list, and those that belong in the opposite one.
        self._listed: dict[str, list[Occurrences]] = {}
        self._left_out: dict[str, list[Occurrences]] = {}
        self._fitting = FittingKeys(())
        self._template_of: dict[str, str] = {}  # the row of each key, preferably in this list

    def answer(self, question: PatternQuestion) -> PatternList:
        """List the kinds as usual, and add the number of rows that marks hide."""
        listing = super().answer(question)
        # `_listed` has the lines of this list, and `_left_out` the rest. Which of them are hidden depends on the list.
        hidden_rows = self._rows_of(self._listed if self._lists_hidden else self._left_out)
        return replace(listing, hidden=len(dict(hidden_rows)))

    def _listed_tallies(self, request: Classify, tallies: dict[str, PatternTally]) -> dict[str, PatternTally]:
        """Reduce the counts of each kind to the lines that this list shows: the open ones, or those that marks hide.

        `tallies` has the counts of all lines, by the key that identifies their kind. A kind may be ignored in one
        service and open in another, so a second query counts its *occurrences*: its lines by service, environment and
        release. These are sorted into `_listed` and `_left_out`, from which the rows are completed later.
        """
        if not tallies:
            return tallies
        # The scan for the tallies may have run out of time, and the second query has no time limit. So let it read no
        # further back than the oldest line that was counted.
        oldest_ms = min(tally.first_ms for tally in tallies.values())
        newest_ms = ids.time_ms(max(tally.last_id for tally in tallies.values()))
        after = max(request.after, ids.last_id(oldest_ms - 1) if oldest_ms else "")
        # Steps of time are needed only to redraw the chart of a kind that a mark hides in part.
        step_ms = trend_step_ms(oldest_ms, newest_ms) if self._marks else 0
        occurrences = self._reader.read_if_possible(request.search, after, request.before, step_ms)
        self._judge(request, occurrences)
        for lines in self._paced(occurrences):
            is_listed = self._verdicts.is_hidden(lines) == self._lists_hidden
            (self._listed if is_listed else self._left_out).setdefault(lines.key, []).append(lines)
        self._fitting = FittingKeys({*tallies, *self._listed, *self._left_out}, self._paced)

        # A kind that is only partly in this list is counted again from its listed occurrences.
        listed = {}
        for key, tally in self._paced(tallies.items()):
            if key in self._listed:
                listed[key] = _tally_of(self._paced(self._listed[key])) if key in self._left_out else tally
            elif key not in self._left_out and not self._lists_hidden:
                # The second query did not find this kind, because during an upgrade two nodes may classify a line
                # differently. No mark is known for it, so it counts as open.
                listed[key] = tally
        return listed

    def _judge(self, request: Classify, occurrences: Sequence[Occurrences]) -> None:
        """Set `_verdicts`, which tells for each occurrence whether a mark hides it.

        A resolved error is *back*, and no longer hidden, once it has occurred after its resolution, or in a new release
        if it was resolved for the next one. That line may lie outside the requested range, so the log before and after
        the range is read too, starting at the oldest resolution that still seems to hold.
        """
        if not self._reader.has_record_values:
            self._notes.append(WITHOUT_RECORD_VALUES)
        verdicts = self._verdicts = MarkVerdicts(self._reader.applicable(self._marks))
        verdicts.observe(self._paced(occurrences))
        resolved = (lines for lines in self._paced(occurrences) if verdicts.state_of(lines) == "resolved")
        resolution_times_ms = {mark.at_ms for mark in map(verdicts.mark_of, resolved) if mark}
        if not resolution_times_ms:
            return
        resolution_id = ids.last_id(min(resolution_times_ms))
        # An error was resolved before the range began. A new release may have brought it back in between.
        if resolution_id < request.after:
            before = ids.first_id(ids.time_ms(request.after) + 1)
            verdicts.observe(self._paced(self._reader.read(request.search, resolution_id, before)))
        # The error may also have come back after the range ended.
        if request.before:
            after = max(ids.previous(request.before), resolution_id)
            verdicts.observe(self._paced(self._reader.read(request.search, after)))

    def _rows_of(self, occurrences: dict[str, list[Occurrences]]) -> Iterator[merging_similar_kinds.Row]:
        """Merge similar kinds into rows, given the occurrences of each key. A row is a template with its keys."""
        counts = {key: sum(lines.messages for lines in of_key) for key, of_key in self._paced(occurrences.items())}
        return markable_rows(merging_similar_kinds.merged(counts, self._paced), self._paced)

    def _final_rows(self, rows: Iterable[merging_similar_kinds.Row]) -> dict[str, list[str]]:
        """Return the rows of the list, as the keys of the exact kinds under each template.

        A row that a single mark could not cover is divided, so that each row can be ignored or resolved. This also
        fills `_template_of`, which gives the row of each key.
        """
        final = dict(markable_rows(rows, self._paced))

        # A key may have a row in both lists. The rows of this list come last, so that they win.
        for template, members in self._paced([*self._rows_of(self._left_out), *final.items()]):
            self._template_of.update(dict.fromkeys(members, template))
        return final

    def _excluded_keys(self, template: str, rows: dict[str, list[str]], _listed_keys: Iterable[str]) -> list[str]:
        """Return what the query of the row `template` must exclude, so that its wildcards find no other row.

        `rows` has the keys of each row, by template. The result consists of templates and keys.
        """
        return self._fitting.exceptions(rows[template], self._other_keys(template, rows[template]), self._template_of)

    def _other_keys(self, template: str, keys: list[str]) -> list[str]:
        """Return the kinds that the wildcards of a row's `template` also select, although they are not in the row.

        `keys` identify the kinds in the row. A kind from the opposite list (hidden instead of open, or the reverse) is
        omitted if it occurs only in services that the row's query excludes anyway.
        """
        services = {scope.service for scope in self._scopes_of(keys)}
        members = set(keys)
        return [
            key
            for key in self._paced(self._fitting.of(template))
            if key not in members
            if key in self._listed or any(lines.scope.service in services for lines in self._left_out.get(key, ()))
        ]

    def _is_urgent(self, keys: list[str]) -> bool:
        """Check whether the row with these keys is *back*: it was resolved, and has occurred again.

        In the list of open errors, that is the only way for a line to have a mark.
        """
        return not self._lists_hidden and any(map(self._verdicts.mark_of, self._occurrences_of(self._listed, keys)))

    def _services_by_template(
        self, _query: search_params.Query, forms_by_template: dict[str, list[str]], _dimension: str
    ) -> dict[str, list[str]]:
        """Return the services in which each row is listed, the most frequent first, given each row's keys (forms)."""
        return {
            template: list(dict.fromkeys(service for _, service in self._scopes_of(keys) if service is not None))
            for template, keys in forms_by_template.items()
        }

    def _completed(self, row: ListedPattern, template: str, keys: list[str]) -> ListedPattern:
        """Add to a row what a client needs to mark it: its kind, services, environments, releases and marks.

        `template` is the row's kind, perhaps with wildcards, and `keys` identify the exact kinds that it merges. The
        row's query is also narrowed to the places in which the row is listed, unless that makes it too long, in which
        case a note says so.
        """
        listed = list(self._occurrences_of(self._listed, keys))
        exclusions = self._exclusions(template, keys, listed)
        query = " ".join([row.query, *exclusions])
        if len(exclusions) <= NAMED_PLACES and len(query) <= QUERY_CHARACTERS:
            row = replace(row, query=query)
        else:
            self._notes.append(
                f"The queries of some rows also find {'open' if self._lists_hidden else 'hidden'} lines, because "
                "there are too many services or environments to exclude. This does not affect the counts."
            )

        environments = Counter[str]()
        for lines in self._paced(listed):
            if lines.environment:
                environments[lines.environment] += lines.messages
        return replace(
            row,
            kind=classify_record.spelled(template),
            excepted=self._exceptions_of_mark(template, keys),
            sources=[KindSource(*scope) for scope in self._scopes_of(keys)],
            environments=[name for name, _ in environments.most_common(NAMED_VALUES)],
            releases=_releases_of(listed)[:NAMED_VALUES],
            marks=presented_marks(set(filter(None, map(self._verdicts.mark_of, listed)))),
            back=self._is_urgent(keys),
        )

    def _exceptions_of_mark(self, template: str, keys: list[str]) -> list[str]:
        """Return the kinds that a mark on this row must except, so that its wildcards hide no other row.

        `template` is the row's kind, and `keys` identify the exact kinds in it. A new mark replaces an earlier one on
        the same template. So it must not except the kinds that have no open lines because of that earlier mark, or they
        would reappear.
        """
        kind_hash = hash_of(classify_record.spelled(template))

        def is_hidden_by_same_template(key: str) -> bool:
            """True if this kind has no open lines, and a mark on this very template hides some of its lines."""
            marks = map(self._verdicts.mark_of, self._left_out.get(key, ()))
            return key not in self._listed and any(mark and mark.kind_hash == kind_hash for mark in marks)

        # In the list of hidden errors, all other kinds are excepted. The rule above concerns only the open list.
        others = (
            key for key in self._other_keys(template, keys) if self._lists_hidden or not is_hidden_by_same_template(key)
        )
        return [*map(classify_record.spelled, self._fitting.exceptions(keys, others, self._template_of))]

    def _exclusions(self, template: str, keys: list[str], listed: list[Occurrences]) -> list[str]:
        """Return the query terms that keep a row's query from finding lines of the opposite list.

        For example, an open row whose error is ignored in the service `shop` gets a term that excludes that service. If
        it is ignored only in staging, the term excludes that environment of the service. `keys` identify the row's
        kinds, and `listed` are their lines in this list.
        """
        services = {lines.scope.service for lines in listed}
        places = {(lines.scope.service, environment_key(lines.environment)) for lines in listed}
        members = set(keys)
        terms = set()
        for lines in self._occurrences_of(self._left_out, self._fitting.of(template)):
            service = lines.scope.service
            if service not in services:
                # The term for lines without a service is already a negation, and two negations cancel out.
                terms.add(f"-{service_term(service)}".removeprefix("--"))
            elif lines.key in members and (service, environment_key(lines.environment)) not in places:
                terms.add(f"-({service_term(service)} {value_term(ENVIRONMENT, lines.environment or None)})")
        return sorted(terms)

    def _scopes_of(self, keys: list[str]) -> list[MarkScope]:
        """Return the scopes (topic and service) in which this list has lines of a row, the one with most lines first.

        `keys` identify the kinds of messages in that row.
        """
        counts = Counter[MarkScope]()
        for lines in self._occurrences_of(self._listed, keys):
            counts[lines.scope] += lines.messages
        return [scope for scope, _ in counts.most_common()]

    def _occurrences_of(self, by_key: dict[str, list[Occurrences]], keys: Iterable[str]) -> Iterator[Occurrences]:
        """Yield the occurrences of all `keys` from `by_key`, which is `_listed` or `_left_out`."""
        return (lines for key in self._paced(keys) for lines in by_key.get(key, ()))


def _tally_of(occurrences: Iterable[Occurrences]) -> PatternTally:
    """Add up some occurrences of one kind into its count, highest level, first and last time, and chart.

    Each occurrence lies within one step of the chart, so its first time can stand for all its lines there.
    """
    tally = PatternTally()
    for lines in occurrences:
        level = LEVELS.index(lines.level) if lines.level in LEVELS else -1  # -1, for no level, ranks lowest.
        tally.add(PatternTally(lines.messages, level, lines.first_ms, lines.last_id))
        tally.trend[lines.first_ms] += lines.messages
    return tally


def _releases_of(occurrences: Iterable[Occurrences]) -> list[str]:
    """Return the releases of some lines, ordered by the time of their first line, the latest first.

    The time of their last line would not give a stable order, because two releases alternate during a rolling
    deployment.
    """
    first_ms = defaultdict[str, int](lambda: ids.HIGHEST_MS)
    for lines in occurrences:
        if lines.release:
            first_ms[lines.release] = min(first_ms[lines.release], lines.first_ms)
    return sorted(first_ms, key=lambda release: (first_ms[release], release), reverse=True)
