"""Counts the kinds of errors while respecting marks, and builds the rows of `GET /v1/errors`.

A *mark* is a person's decision to ignore or resolve a kind in one *scope*, which is a topic and a service, and perhaps
in one environment. The lines that it covers are *hidden*, unless it was a resolution that has ended: then they are
*back*. Lines that are not hidden are *open*. A *key* identifies a kind before similar kinds are merged into one row,
and a *tally* holds the counts of a key.

Marks are applied before that merging, so the result does not depend on which kinds a list happens to merge. One table
of occurrences tells where each kind occurs, and has the tallies of these parts. So the log is read equally often for
any number of marks.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import Literal

from msgspec import UNSET
from msgspec.structs import asdict

from common import ids
from common.error_tracking import merging_similar_kinds
from common.error_tracking.error_notes import NoteIndex
from common.error_tracking.failure_counts import failure_trend, failures_by_row, trend_from_totals
from common.error_tracking.logged_copies import condition_for
from common.error_tracking.marks.error_states import MarkVerdicts, Occurrences
from common.error_tracking.marks.lines_of_error_row import TemplateMatcher, markable_rows
from common.error_tracking.marks.mark_limits import DIMENSION_OF
from common.error_tracking.marks.mark_storage import MarkScope, environment_key
from common.error_tracking.marks.message_kind_hashes import hash_of
from common.error_tracking.marks.search_conditions import exact_service_term, narrowed_search, service_term, value_term
from common.errors import RequestError
from common.query.error_tracking import classify_record, own_words
from common.query.grouping.group_by_dimensions import ENVIRONMENT, RECORD_KIND
from common.query.grouping.time_buckets import trend_step_ms
from common.query.levels.log_levels import LEVELS
from common.query.protocol.summary_requests import Classify
from common.query.syntax.conditions import QUERY_CHARACTERS, TERMS
from common.query.syntax.parser import parse
from common.query.syntax.quoting import quoted
from common.query.values.text_normalisation import folded
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.error_tracking.error_list.affected_users import UserCounter
from facade.error_tracking.error_list.ranking import CountedError
from facade.error_tracking.error_list.schema import ErrorList, ErrorRow
from facade.error_tracking.marks.lookup import OccurrenceReader, read_marks
from facade.error_tracking.marks.schema import KindSource, presented_marks
from facade.error_tracking.notes.schema import presented_notes
from facade.error_tracking.notes.storage import read_notes
from facade.query.message_patterns import PatternSearch
from facade.query.pattern_rows import PatternQuestion, PatternTally, TemplateRow
from facade.query.schema import PatternRow

NAMED_PLACES = 10  # A row's query excludes at most this many services or environments, because its terms are limited.
NAMED_VALUES = 50  # A row lists at most this many environments, and as many releases.
NEW_FOR_MS = 24 * 3_600_000  # If a range has no start, a kind is new for this long.

MarkChoice = Literal["open", "hidden", "off"]


class ErrorSearch:
    """Finds the kinds for one request. Its methods raise UnavailableError."""

    def __init__(self, client: Client, timing: Timing, must_end: Callable[[], bool], marks: MarkChoice) -> None:
        """`marks` is "open" or "hidden" to list only those lines, or "off" to list all, as if there were no marks."""
        self._patterns = PatternSearch(client, timing, must_end)
        self._paced = client.scheduler.paced
        self._lists_hidden = marks == "hidden"
        self._marks = [] if marks == "off" else read_marks(client, timing)
        self._has_limited_marks = any(mark.only for mark in self._marks)
        self._error_notes = NoteIndex(read_notes(client, timing))
        self._reader = OccurrenceReader(client, timing, must_end, self._marks)
        self._verdicts = MarkVerdicts(())
        # Marks (decisions to ignore or resolve an error) divide the lines into hidden and open ones, and `lists_hidden`
        # says which are listed. These have the counts of the listed lines and of the rest, by the key of their kind.
        self._listed: dict[str, list[Occurrences]] = {}
        self._unlisted: dict[str, list[Occurrences]] = {}
        self._matcher = TemplateMatcher(())
        self._template_of: dict[str, str] = {}  # for each key, the template of the row that shows it
        self._newest_ids: dict[str, str] = {}  # for each key, its newest listed line that has this key itself
        self._has_steps = False  # whether the occurrences are divided into steps of time
        self._step_ms = 0
        self._failures: dict[str, Counter[int]] = {}  # for each key that has copies, the trend of its failures

    @property
    def has_matches(self) -> bool:
        """True if the search has found any lines, open or hidden."""
        return self._patterns.has_matches

    def answer(
        self, question: PatternQuestion, choose: Callable[[list[CountedError]], list[CountedError]]
    ) -> ErrorList:
        """Count all kinds that a question selects, and list those that `choose` returns, in that order."""
        question = question._replace(by_kind=True, with_services=True, order="new")  # That order finds the first times.
        tallies = self._listed_tallies(question.request, self._patterns.count(question))

        # A row is split if a mark on its template would not cover all its kinds. For example, "job failed" gets a row
        # of its own beside "job <*>". A kind with both hidden and open lines has a row in both lists, and the listed
        # one wins.
        keys_by_row = dict(markable_rows(self._patterns.merge(question, tallies), self._paced))
        unlisted_rows = dict(self._rows_of(self._unlisted))
        for template, keys in self._paced([*unlisted_rows.items(), *keys_by_row.items()]):
            self._template_of.update(dict.fromkeys(keys, template))
        hidden_rows = dict(self._rows_of(self._listed)) if self._lists_hidden else unlisted_rows

        new_since_ms = _new_since_ms(question.request)
        rows = self._counted(self._patterns.rows(question, keys_by_row, tallies), tallies, new_since_ms)
        chosen = choose(rows)
        terms = [self._kind_term(row.template, row.forms) for row in self._paced(chosen)]
        patterns = self._patterns.present(question, chosen, terms, tallies)
        errors = [
            self._presented(row, pattern, tallies) for row, pattern in self._paced(zip(chosen, patterns, strict=True))
        ]
        return ErrorList(
            errors=errors,
            left_out=len(rows) - len(errors),
            occurrences=sum(row.occurrences for row in rows),
            hidden=len(hidden_rows),
            new_since=ids.text_of_ms(new_since_ms),
            **self._patterns.overview(tallies),
        )

    def _counted(
        self, rows: list[TemplateRow], tallies: dict[str, PatternTally], new_since_ms: int
    ) -> list[CountedError]:
        """Add to every row what the ranking needs. There may be thousands, so all else is left to `_presented`."""
        if not rows:
            return []
        self._failures = self._failure_trends(tallies)
        parts = list(self._patterns.examined_since(min(row.total.first_ms for row in rows)))
        counter = UserCounter(self._patterns.table, parts, self._patterns.notes)
        users = counter.by_row({row.template: row.forms for row in rows}, self._listed, self._unlisted)

        counted = []
        for row in self._paced(rows):
            failure_trends = self._failure_trends_of(row.forms, tallies)
            # The example is no logged copy of another kind, because `threefold error ID` would open that kind's page.
            newest_id = max(self._newest_ids.get(key, "") for key in self._paced(row.forms))
            error = CountedError(
                row.template,
                row.forms,
                row.total,
                row.first_ever_ms,
                example_id=newest_id or row.example_id,
                services=list(dict.fromkeys(scope.service for scope in self._scopes_by_line_count(row.forms))),
                occurrences=sum(map(Counter.total, failure_trends)) if failure_trends else row.total.messages,
                users=users.get(row.template),
                new=row.first_ever_ms >= new_since_ms,
                back=self._is_back(row.forms),
            )
            counted.append(error)
        return counted

    def _presented(self, row: CountedError, pattern: PatternRow, tallies: dict[str, PatternTally]) -> ErrorRow:
        """Build a row of the response. `pattern` has the properties that it shares with a row of patterns."""
        template, keys = row.template, row.forms
        listed = list(self._occurrences_of(self._listed, keys))
        environments = Counter[str]()
        for lines in self._paced(listed):
            if lines.environment:
                environments[lines.environment] += lines.messages
        kind = classify_record.spelled(template)
        notes = self._error_notes.find(kind, ((lines.scope, lines.key) for lines in listed))
        failure_trends = self._failure_trends_of(keys, tallies)
        hidden = self._hidden_failures(template, keys)
        return ErrorRow(
            **asdict(pattern) | {"query": self._without_unlisted(pattern.query, template, keys, listed)},
            kind=kind,
            excepted=self._exceptions_of_mark(template, keys),
            new=row.new,
            back=row.back,
            occurrences=row.occurrences,
            occurrence_trend=self._patterns.in_steps(failure_trends) if failure_trends else UNSET,
            ignored=hidden["ignored"],
            resolved=hidden["resolved"],
            users=row.users,
            sources=[KindSource(*scope) for scope in self._scopes_by_line_count(keys)],
            environments=[name for name, _ in environments.most_common(NAMED_VALUES)],
            releases=_releases_newest_first(listed)[:NAMED_VALUES],
            marks=presented_marks({mark for mark in map(self._verdicts.mark_of, listed) if mark}, listed),
            error_notes=presented_notes(notes) or UNSET,
        )

    def _listed_tallies(self, request: Classify, tallies: dict[str, PatternTally]) -> dict[str, PatternTally]:
        """Reduce the counts of each kind of message to the lines that belong in this list.

        A list shows either the lines that someone has ignored or resolved (hidden), or all others (open). `tallies`
        counts both. If an error has 70 lines in `shop` and 30 in `cart`, and is ignored in `cart`, the open list gets a
        count of 70.

        This needs a second query, for the counts by service, environment and release (occurrences). They are kept in
        `_listed` and `_unlisted`, for the later steps.
        """
        if not tallies:
            return tallies
        occurrences = self._read_occurrences(tallies)
        self._verdicts = self._verdicts_on(request, occurrences)
        for lines in self._paced(occurrences):
            is_listed = self._verdicts.is_hidden(lines) == self._lists_hidden
            by_key = self._listed if is_listed else self._unlisted
            by_key.setdefault(lines.key, []).append(lines)
        self._matcher = TemplateMatcher({*tallies, *self._listed, *self._unlisted}, self._paced)

        # A tally counts lines by their own key, but a logged copy is listed under the key of its event.
        listed_by_own_key, unlisted_keys = self._listed, self._unlisted.keys()
        if any(lines.logged_key for lines in occurrences):
            listed_by_own_key = self._by_own_key(self._listed)
            unlisted_keys = self._by_own_key(self._unlisted).keys()

        parts = defaultdict[str, dict[str, PatternTally]](dict)  # by the key in the list, and then by their own
        unmatched = []
        for key, tally in self._paced(tallies.items()):
            listed = listed_by_own_key.get(key, [])
            row_keys = {lines.key for lines in listed}
            if len(row_keys) == 1 and key not in unlisted_keys:
                parts[row_keys.pop()][key] = tally
            elif listed:
                for row_key in row_keys:
                    of_row = (lines for lines in self._paced(listed) if lines.key == row_key)
                    parts[row_key][key] = _tally_of(of_row, self._step_ms)
            elif key not in unlisted_keys and not self._lists_hidden:
                unmatched.append(key)
        for key in self._open_among(unmatched, occurrences):
            parts[key][key] = tallies[key]
        self._newest_ids = {key: of_key[key].last_id for key, of_key in self._paced(parts.items()) if key in of_key}
        return {key: _sum_of(list(of_key.values())) for key, of_key in self._paced(parts.items())}

    def _open_among(self, keys: list[str], occurrences: Sequence[Occurrences]) -> Iterator[str]:
        """Yield the `keys` that count as open. They are the kinds that the query for `occurrences` did not find.

        During an upgrade, two nodes may classify a line differently. If only one of them knows the program's own words,
        a kind is hidden if all lines of its exception are, with either key. For any other kind, no mark is known.
        """
        by_exception = defaultdict[str, list[Occurrences]](list)
        for lines in self._paced(occurrences if keys else ()):
            by_exception[own_words.split(lines.own_key)[0]].append(lines)
        is_hidden = self._verdicts.is_hidden
        for key in self._paced(keys):
            rows = by_exception[own_words.split(key)[0]]
            if not rows or not all(is_hidden(lines) and is_hidden(lines._replace(key=key)) for lines in rows):
                yield key

    def _by_own_key(self, by_key: dict[str, list[Occurrences]]) -> dict[str, list[Occurrences]]:
        by_own_key = defaultdict[str, list[Occurrences]](list)
        for lines in self._occurrences_of(by_key, by_key):
            by_own_key[lines.own_key].append(lines)
        return by_own_key

    def _read_occurrences(self, tallies: dict[str, PatternTally]) -> Sequence[Occurrences]:
        """Count the lines of `tallies` again, this time by service, environment and release."""
        oldest_ms = min(tally.first_ms for tally in tallies.values())
        newest_ms = ids.time_ms(max(tally.last_id for tally in tallies.values()))

        def read(step_ms: int) -> list[Occurrences]:
            occurrences: list[Occurrences] = []
            for part in self._patterns.examined_since(oldest_ms):
                occurrences += self._reader.read(part.search, part.after, part.before, step_ms)
            return occurrences

        self._step_ms = trend_step_ms(oldest_ms, newest_ms)

        # Steps of time are needed only to redraw the chart of a kind that a mark hides in part, or of which only some
        # lines are copies of events with another kind.
        if not self._marks:
            occurrences = read(step_ms=0)
            moved = {lines.logged_key: lines.key for lines in occurrences if lines.logged_key}
            if not moved or all(moved.get(lines.own_key, lines.key) == lines.key for lines in occurrences):
                return occurrences
        self._has_steps = True
        return read(self._step_ms)

    def _failure_trends_of(self, keys: list[str], tallies: dict[str, PatternTally]) -> list[Counter[int]]:
        """Return the trend of the failures for each key of a row, or no trends if every message is a failure."""
        if self._failures.keys().isdisjoint(keys):
            return []
        return [self._failures.get(key, tallies[key].trend) for key in self._paced(keys)]

    def _hidden_failures(self, template: str, keys: list[str]) -> Counter[str]:
        """Count the failures that an open row would also have without marks, by their state: ignored or resolved."""
        if self._lists_hidden or not self._unlisted:
            return Counter()
        # A template may be hidden in a service that has other words at its wildcards than the open services have.
        template_hash = hash_of(classify_record.spelled(template))
        matching = self._paced(self._matcher.keys_matching(template))
        hidden_keys = {*keys, *(key for key in matching if self._is_hidden_by_template(key, template_hash))}
        by_state = defaultdict[str, list[Occurrences]](list)
        for lines in self._occurrences_of(self._unlisted, hidden_keys):
            by_state[self._verdicts.state_of(lines)].append(lines)
        return Counter({state: failure_trend(hidden, self._step_ms).total() for state, hidden in by_state.items()})

    def _failure_trends(self, tallies: dict[str, PatternTally]) -> dict[str, Counter[int]]:
        """Count the failures in each step of time, for each key whose listed lines come from several senders."""
        trends = defaultdict[str, Counter[int]](Counter)
        unclear: list[Occurrences] = []
        for key in self._paced(self._listed.keys() & tallies.keys()):
            trend = trend_from_totals(self._listed[key], tallies[key].trend, self._step_ms)
            if trend is None:
                unclear += self._listed[key]
            elif trend is not tallies[key].trend:
                trends[key] = trend

        if unclear and not self._has_steps:
            unclear = self._read_in_steps(unclear)
        for lines, failures in self._paced(zip(unclear, failures_by_row(unclear), strict=True)):
            trends[lines.key][lines.first_ms] += failures
        return trends

    def _read_in_steps(self, occurrences: list[Occurrences]) -> list[Occurrences]:
        """Read all lines of these kinds again, divided into steps of time."""
        keys = {lines.key for lines in occurrences}
        condition = condition_for(lines._replace(key=lines.own_key) for lines in occurrences)
        stepped: list[Occurrences] = []
        for part in self._patterns.examined_since(min(lines.first_ms for lines in occurrences)):
            search = narrowed_search(part.search, condition)
            rows = self._reader.read(search, part.after, part.before, self._step_ms, with_examples=False)
            stepped += [lines for lines in rows if lines.key in keys]
        return stepped

    def _verdicts_on(self, request: Classify, occurrences: Sequence[Occurrences]) -> MarkVerdicts:
        """Work out which of the `occurrences` are hidden because someone has ignored or resolved their error.

        A resolved error stops being hidden when it occurs again. That may have happened outside the requested range,
        which is all that `occurrences` covers. So if some errors still seem resolved, the rest of the log since the
        oldest of their resolutions is read too.
        """
        verdicts = MarkVerdicts(self._marks)
        verdicts.note_recurrences(self._paced(occurrences))
        resolved = (lines for lines in self._paced(occurrences) if verdicts.state_of(lines) == "resolved")
        resolution_times_ms = {mark.at_ms for mark in map(verdicts.mark_of, resolved) if mark}
        if not resolution_times_ms:
            return verdicts
        # All bounds on ids are exclusive. So each read below reaches just past the range's own bound, to leave no gap.
        oldest_resolution_id = ids.last_id(min(resolution_times_ms))
        # An error was resolved before the range began. A new release may have brought it back in between.
        if oldest_resolution_id < request.after:
            before = ids.first_id(ids.time_ms(request.after) + 1)
            verdicts.note_recurrences(self._paced(self._reader.read(request.search, oldest_resolution_id, before)))
        # The error may also have come back after the range ended.
        if request.before:
            after = max(ids.previous(request.before), oldest_resolution_id)
            verdicts.note_recurrences(self._paced(self._reader.read(request.search, after)))
        return verdicts

    def _rows_of(self, occurrences: dict[str, list[Occurrences]]) -> Iterator[merging_similar_kinds.Row]:
        """Merge similar kinds of messages into rows, given the counts of their lines by the key of each kind.

        A row is a template, such as "user <*> left", with the keys of the kinds that it merges.
        """
        counts = {key: sum(lines.messages for lines in of_key) for key, of_key in self._paced(occurrences.items())}
        return markable_rows(merging_similar_kinds.merged(counts, self._paced), self._paced)

    def _kind_term(self, template: str, keys: list[str]) -> str:
        """Return the query term that finds the kinds of a row, and the logged copies that it counts under them.

        It finds no lines of other rows, open or hidden. So the term for "job <*>" excludes "job failed" if that has its
        own row.
        """
        excluded = self._matcher.exclusions(keys, self._foreign_keys(template, keys), self._template_of)
        term = self._patterns.kind_term(template, excluded)
        listed = self._occurrences_of(self._listed, keys)
        logged_keys = sorted({lines.logged_key for lines in listed if lines.logged_key})
        if not logged_keys:
            return term
        kinds = ", ".join(quoted(classify_record.spelled(key)) for key in logged_keys)
        extended = f"(({term}) OR {RECORD_KIND} = ({kinds}))"
        name = classify_record.shown(template)
        # The other half of each limit is for the search, and for the places to exclude.
        if len(extended) > QUERY_CHARACTERS // 2 or len(logged_keys) + len(excluded) > TERMS // 2:
            self._patterns.notes.append(f"The query for {name} finds its events, but not their logged copies.")
            return term
        if any(key in self._listed or key in self._unlisted for key in logged_keys):
            self._patterns.notes.append(f"The query for {name} also finds lines that it does not count.")
        return extended

    def _foreign_keys(self, template: str, row_keys: list[str]) -> list[str]:
        """Return the keys of the kinds that a template such as "job <*>" matches, although they are not in its row.

        A kind without any line in this list counts only if it occurs in one of the row's services, because the row's
        query excludes its other services anyway.
        """
        if self._matcher.keys_matching(template) == row_keys:
            return []
        row_services = {scope.service for scope in self._scopes_by_line_count(row_keys)}
        row_key_set = set(row_keys)
        foreign_keys = []
        for key in self._paced(self._matcher.keys_matching(template)):
            if key in row_key_set:
                continue
            unlisted_services = (lines.scope.service for lines in self._unlisted.get(key, ()))
            if key in self._listed or not row_services.isdisjoint(unlisted_services):
                foreign_keys.append(key)
        return foreign_keys

    def _is_back(self, keys: list[str]) -> bool:
        """Check whether the row with these keys is a resolved error that has occurred again."""
        if self._lists_hidden or not self._marks:
            return False
        # An ignored or resolved error is normally hidden. So one that has a mark and is in the open list has come back.
        return any(map(self._verdicts.mark_of, self._occurrences_of(self._listed, keys)))

    def _without_unlisted(self, query: str, template: str, keys: list[str], listed: list[Occurrences]) -> str:
        """Make a row's query exclude the places whose lines this list leaves out, or note that there are too many."""
        if not self._unlisted:
            return query
        places = self._place_exclusion_terms(template, keys, listed)
        copies = self._partner_exclusion_terms(keys) if self._has_limited_marks and not self._lists_hidden else []
        for exclusions in ([*places, *copies], places, []):
            extended = " ".join([query, *filter(None, exclusions)])
            if not exclusions or (len(places) <= NAMED_PLACES and _is_short_enough(extended)):
                break
        if len(exclusions) < len(places) + len(copies) or "" in exclusions:
            self._patterns.notes.append(
                f"The queries of some rows also find {'open' if self._lists_hidden else 'hidden'} lines, because "
                "there are too many services, environments or other limits to exclude, or because only their time "
                "tells logged copies apart. This does not affect the counts."
            )
        return extended

    def _exceptions_of_mark(self, template: str, row_keys: list[str]) -> list[str]:
        """Return the kinds to make exceptions for when someone ignores or resolves (marks) this row.

        A mark on the `template` "job <*>" would also hide the lines of other rows that match it. A kind that an earlier
        mark on the same template hides gets no exception: the new mark replaces that one, so the kind would reappear.
        """
        foreign_keys: Iterable[str] = self._foreign_keys(template, row_keys)
        # In the list of hidden errors, all other kinds get an exception, even those that the same template hides.
        if foreign_keys and not self._lists_hidden:
            template_hash = hash_of(classify_record.spelled(template))
            foreign_keys = (key for key in foreign_keys if not self._is_hidden_by_template(key, template_hash))
        exceptions = self._matcher.exclusions(row_keys, foreign_keys, self._template_of)
        return [classify_record.spelled(key) for key in (*exceptions, *self._patterns.parts_of(template))]

    def _is_hidden_by_template(self, key: str, template_hash: str) -> bool:
        """True if the kind `key` has no open lines, and a mark on the template with this hash hides some of its lines.

        This is only for the list of open errors, in which the listed lines are open and the unlisted ones are hidden.
        """
        has_open_lines = key in self._listed
        hidden_lines = self._unlisted.get(key, ())
        marks = map(self._verdicts.mark_of, hidden_lines)
        return not has_open_lines and any(mark and mark.kind_hash == template_hash for mark in marks)

    def _place_exclusion_terms(self, template: str, keys: list[str], listed: list[Occurrences]) -> list[str]:
        """Return the terms to add to a row's query, so that it does not find the lines that this list leaves out.

        For example, if an error is ignored in the service `shop`, its row in the open list gets a term that excludes
        `shop`. If it is ignored only in staging, the term excludes only that environment of `shop`. `keys` identify the
        kinds that the row merges under `template`, and `listed` has the counts of the lines that it shows.
        An empty term stands for lines that cannot be excluded.
        """
        listed_services = {lines.scope.service for lines in listed}
        listed_environments = {(lines.scope.service, environment_key(lines.environment)) for lines in listed}
        listed_limits = self._limit_terms_by_service(listed, keys) if self._has_limited_marks else {}
        row_keys = set(keys)
        terms = set()
        for lines in self._occurrences_of(self._unlisted, self._matcher.keys_matching(template)):
            service = lines.scope.service
            term = service_term(service)
            if service and any(
                other and other != service and folded(other) == folded(service) for other in listed_services
            ):
                term = exact_service_term(service)
            if service not in listed_services:
                # The term for lines without a service is already a negation, and two negations cancel out.
                terms.add(f"-{term}".removeprefix("--"))
            elif lines.key in row_keys and (service, environment_key(lines.environment)) not in listed_environments:
                environment_term = value_term(ENVIRONMENT, lines.environment or None)
                terms.add(f"-({term} {environment_term})")
            elif lines.key in row_keys and (limit_term := self._limit_term(lines)):
                terms.add(f"-({term} {limit_term})")
            elif lines.key in row_keys and service in listed_limits:
                # No limited mark applies to these lines, so such marks have put the others into this list.
                terms.add(listed_limits[service] and f"-({term} -({listed_limits[service]}))")
        return sorted(terms)

    def _partner_exclusion_terms(self, keys: list[str]) -> list[str]:
        """Like `_place_exclusion_terms`, for the lines that are hidden by the values of their partners."""
        terms = defaultdict[str | None, set[str]](set)
        for lines in self._occurrences_of(self._unlisted, keys):
            if self._has_limited_mark(lines) and not self._limit_term(lines):
                terms[lines.scope.service].add(_partner_term(lines, keys))
        return [
            "" if "" in of_service else f"-({service_term(service)} ({' OR '.join(sorted(of_service))}))"
            for service, of_service in terms.items()
        ]

    def _has_limited_mark(self, lines: Occurrences) -> bool:
        mark = self._verdicts.mark_of(lines)
        return bool(mark and mark.only)

    def _limit_term(self, lines: Occurrences) -> str:
        """Return the term for the caller, route or host to which the mark of these lines is limited.

        It is "" unless the lines have that value themselves.
        """
        mark = self._verdicts.mark_of(lines._replace(partner_values=())) if lines.limit_values else None
        if not (mark and mark.only):
            return ""
        term = value_term(DIMENSION_OF[mark.only.by], dict(lines.limit_values)[mark.only.by])
        if mark.environment is None:
            return term
        return f"({term} {value_term(ENVIRONMENT, mark.environment or None)})"

    def _limit_terms_by_service(self, listed: list[Occurrences], keys: list[str]) -> dict[str | None, str]:
        """Return the term that selects the listed lines, for each service in which all of them have limited marks.

        It is "" if no term tells some of them from the other lines.
        """
        unlimited = {lines.scope.service for lines in self._paced(listed) if not self._has_limited_mark(lines)}
        terms = defaultdict[str | None, set[str]](set)
        for lines in self._paced(listed):
            if lines.scope.service not in unlimited:
                terms[lines.scope.service].add(self._limit_term(lines) or _partner_term(lines, keys))
        return {
            service: "" if "" in of_service else " OR ".join(sorted(of_service))
            for service, of_service in terms.items()
        }

    def _scopes_by_line_count(self, row_keys: list[str]) -> list[MarkScope]:
        """Return the scopes (topic and service) of the listed lines of a row, the one with most lines first."""
        counts: dict[MarkScope, int] = {}
        for lines in self._occurrences_of(self._listed, row_keys):
            counts[lines.scope] = counts.get(lines.scope, 0) + lines.messages
        return sorted(counts, key=counts.__getitem__, reverse=True)

    def _occurrences_of(self, by_key: dict[str, list[Occurrences]], keys: Collection[str]) -> Iterable[Occurrences]:
        """Return the occurrences of all `keys` from `by_key`, which is `_listed` or `_unlisted`."""
        if len(keys) == 1:  # as in most of thousands of rows
            return by_key.get(next(iter(keys)), ())
        return (lines for key in self._paced(keys) for lines in by_key.get(key, ()))


def _partner_term(lines: Occurrences, row_keys: list[str]) -> str:
    """Return the `partner_term` of some lines. It was chosen within their kind, so in a merged row it names that."""
    if len(row_keys) == 1 or not lines.partner_term:
        return lines.partner_term
    return f"({RECORD_KIND} = {quoted(classify_record.spelled(lines.own_key))} {lines.partner_term})"


def _is_short_enough(query: str) -> bool:
    """False if a query has too many characters or terms."""
    try:
        parse(query)
    except RequestError:
        return False
    return True


def _new_since_ms(request: Classify) -> int:
    """Return the time from which a kind counts as new: the start of the range, or else NEW_FOR_MS before its end."""
    if request.after:
        return ids.time_ms(request.after) + 1
    end_ms = min(ids.time_ms(request.before), ids.now_ms()) if request.before else ids.now_ms()
    return max(end_ms - NEW_FOR_MS, 0)


def _tally_of(occurrences: Iterable[Occurrences], step_ms: int) -> PatternTally:
    """Add up some occurrences of one kind into its count, highest level, first and last time, and chart.

    Each occurrence lies within one step of the chart, so its first time can stand for all its lines there.
    """
    tally = PatternTally()
    for lines in occurrences:
        level = LEVELS.index(lines.level) if lines.level in LEVELS else -1  # -1, for no level, ranks lowest.
        tally.add(PatternTally(lines.messages, level, lines.first_ms, lines.last_id))
        tally.trend[lines.first_ms - lines.first_ms % step_ms] += lines.messages
    return tally


def _sum_of(tallies: Sequence[PatternTally]) -> PatternTally:
    if len(tallies) == 1:
        return tallies[0]
    total = PatternTally()
    for tally in tallies:
        total.add(tally)
        total.trend.update(tally.trend)
    return total


def _releases_newest_first(occurrences: Iterable[Occurrences]) -> list[str]:
    """Return the releases of some lines, ordered by the time of their first line, the latest first.

    The time of their last line would not give a stable order, because two releases alternate during a rolling
    deployment.
    """
    first_ms = defaultdict[str, int](lambda: ids.HIGHEST_MS)
    for lines in occurrences:
        if lines.release:
            first_ms[lines.release] = min(first_ms[lines.release], lines.first_ms)
    return sorted(first_ms, key=lambda release: (first_ms[release], release), reverse=True)
