"""Pairs the messages of one error one to one, so that a limited mark covers a whole failure, and no other.

`logged_copies.py` lets any number of lines follow one event, which is right for what they all share, such as the
environment. A route or a host differs from one failure to the next, and an SDK samples or loses events, so nearness
in time proves nothing about them. Two things are decided here, for rows that `make_comparable` has seen.

**Which messages report the same failure.** Two may if they are within WINDOW_MS, and if their `Clues` do not contradict
each other. A failure has at most one message from each sender. Which of several alike messages get paired is a guess,
but the number of pairs is not, so the failures under a mark and outside it add up.

**Which messages a mark covers through a partner.** A message takes its partner's route or host only if it certainly has
a partner, and if marks cover all that it could have. So with nine lines and three events, none of the lines is hidden,
unless a clue tells them apart. They still count as only six further failures.
"""

import itertools
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

from common.error_tracking.failure_clues import Clues, FailureReport, are_from_different_tracers, contradict
from common.error_tracking.logged_copies import WINDOW_MS, runs_of
from common.error_tracking.marks.error_states import Occurrences, Sender

_OTHER_PATH = frozenset({"?"})  # stands for the paths of a copy if no original has any of them


def count_once(reports: Sequence[FailureReport], is_preferred: Callable[[Occurrences], object]) -> list[int]:
    """Return the number of failures in each row.

    A failure counts at its best message for which `is_preferred` is true, or else at its best message.
    """
    failures = {report: report.lines.messages for report in reports}
    preferred = {report for report in reports if is_preferred(report.lines)}
    # An access line could take over a failure that its logged line has taken over already, so it is the last resort.
    preferred = {report for report in preferred if report.lines.sender is not Sender.ACCESS_LINE} or preferred
    for burst in _bursts(reports):
        for copy, original, count in burst.pairs:
            moved = min(count, failures[original]) if copy in preferred and original not in preferred else 0
            failures[copy] -= count - moved
            failures[original] -= moved
    return list(failures.values())


def share_limit_values(reports: Sequence[FailureReport], is_covered: Callable[[Occurrences], object]) -> None:
    """Give `partner_values` to the rows that certainly report the same failures as rows which a limited mark covers."""
    bursts = [burst for burst in _bursts(reports) if burst.pairs]
    # The originals come first, so that the SDK's log gets the collector's name for its host by way of the event.
    for burst in bursts:
        partners = {original: copy for copy, original, _ in burst.pairs}
        links = [(original, copy) for copy, original in burst.links]
        _take_values(partners, links, burst.spare_originals, (burst.originals, burst.copies), is_covered)
    for burst in bursts:
        partners = {copy: original for copy, original, _ in burst.pairs}
        _take_values(partners, burst.links, burst.spare_copies, (burst.copies, burst.originals), is_covered)


def hosts_that_may_pair(reports: Sequence[FailureReport]) -> set[tuple[str, str]]:
    """Return each SDK's name of a host with each collector's name under which some of its failures may be logged."""
    if not {"sdk", "collector"} <= {report.clues.host_named_by for report in reports}:
        return set()
    links = (link for burst in _bursts(reports) for link in burst.links)
    return {
        (original.host, copy.host)
        for copy, original in links
        if (original.host_named_by, copy.host_named_by) == ("sdk", "collector")
    }


_Classes = dict[Clues, list[FailureReport]]  # the rows that have the same clues


class _BurstPairing(NamedTuple):
    """The pairing of one sender's messages with the failures that better senders have reported around that time.

    Attributes:
        pairs: rows of a copy and an original, with the number of their messages that are paired.
        links: the clues of copies and of originals that may belong together.
        spare_copies, spare_originals: the clues of the messages that may lack a partner.
    """

    copies: _Classes
    originals: _Classes
    pairs: list[tuple[FailureReport, FailureReport, int]]
    links: list[tuple[Clues, Clues]]
    spare_copies: set[Clues]
    spare_originals: set[Clues]


def _bursts(reports: Sequence[FailureReport]) -> Iterator[_BurstPairing]:
    """Pair the messages of each sender with the failures that the better senders have reported."""
    failures: dict[FailureReport, int] = {}
    for sender in Sender:
        own = {report: report.lines.messages for report in reports if report.lines.sender is sender}
        if own and failures:
            unpaired = failures | own
            shared = {report.trace for report in own} & {report.trace for report in failures}
            are_foreign = are_from_different_tracers(own, failures)

            by_trace = defaultdict[str, list[FailureReport]](list)
            for report in unpaired:
                by_trace[report.trace if report.trace in shared else ""].append(report)
            for trace, rows in by_trace.items():
                for run in runs_of(rows, WINDOW_MS):
                    yield _paired(run, sender, unpaired, traces_differ=not trace, are_foreign=are_foreign)
            own = {report: unpaired[report] for report in own if unpaired[report]}
        failures |= own


def _paired(
    run: Sequence[FailureReport],
    sender: Sender,
    unpaired: dict[FailureReport, int],
    *,
    traces_differ: bool,
    are_foreign: bool,
) -> _BurstPairing:
    """Pair as many messages of `sender` as possible with those of better senders, and take both from `unpaired`.

    Args:
        run: the rows of both sides, without a pause of more than WINDOW_MS.
        sender: the side of the copies.
        unpaired: for each row, the number of its messages that have no partner yet.
        traces_differ: no trace id occurs on both sides, so two messages that both have one contradict each other.
        are_foreign: the sides get their ids from different tracers, so such messages may be paired all the same.
    """
    burst = _BurstPairing(*_copies_and_originals(run, sender), [], [], set(), set())

    # Paths can be as many as the messages, so an index spares comparing each with each.
    by_path = defaultdict[str, list[Clues]](list)
    for clues in burst.originals:
        for path in clues.paths or [""]:
            by_path[path].append(clues)

    copies_by_partners = defaultdict[tuple[Clues, ...], list[FailureReport]](list)
    for clues, copies in burst.copies.items():
        on_path = itertools.chain.from_iterable(by_path.get(path, ()) for path in ("", *sorted(clues.paths)))
        fitting = []
        for other in dict.fromkeys(on_path) if clues.paths else burst.originals:
            is_other_trace = traces_differ and clues.has_trace and other.has_trace
            if contradict(clues, other) or (is_other_trace and not are_foreign):
                continue
            if is_other_trace:  # They are counted once, but neither is sure of the other.
                burst.spare_copies.add(clues)
                burst.spare_originals.add(other)
            fitting.append(other)
        burst.links.extend((clues, other) for other in fitting)
        copies_by_partners[tuple(fitting)] += copies

    # The copies with the fewest possible partners choose first.
    for partners in sorted(copies_by_partners, key=len):
        originals = (report for clues in partners for report in burst.originals[clues])
        burst.pairs.extend(_in_order(copies_by_partners[partners], originals, unpaired))

    # A long row does not tell when its messages were written. A lost line and a lost event could cancel out in it.
    doubtful = {report for report in run if unpaired[report] or report.last_ms - report.first_ms > WINDOW_MS}
    for classes, spare in ((burst.copies, burst.spare_copies), (burst.originals, burst.spare_originals)):
        spare.update(clues for clues, rows in classes.items() if not doubtful.isdisjoint(rows))
    return burst


def _copies_and_originals(run: Sequence[FailureReport], sender: Sender) -> tuple[_Classes, _Classes]:
    """Group the rows of `sender`, and those of the better senders, by their clues.

    A copy keeps only the paths that some original has. Otherwise the lines of /cart/tea, /cart/jam and so on would each
    be compared with all events of the route /cart/*.
    """
    originals: _Classes = {}
    for report in run:
        if report.lines.sender is not sender:
            originals.setdefault(report.clues, []).append(report)
    known_paths = {path for clues in originals for path in clues.paths}

    copies: _Classes = {}
    for report in run:
        if report.lines.sender is sender:
            clues = report.clues
            if clues.paths:
                clues = clues._replace(paths=clues.paths & known_paths or _OTHER_PATH)
            copies.setdefault(clues, []).append(report)
    return copies, originals


def _in_order(
    copies: Iterable[FailureReport], originals: Iterable[FailureReport], unpaired: dict[FailureReport, int]
) -> Iterator[tuple[FailureReport, FailureReport, int]]:
    """Pair each copy with the earliest original within WINDOW_MS, which gives the most pairs."""
    waiting = deque(sorted(originals, key=lambda report: report.first_ms))
    for copy in sorted(copies, key=lambda report: report.first_ms):
        while unpaired[copy] and waiting and waiting[0].first_ms <= copy.last_ms + WINDOW_MS:
            original = waiting[0]
            if not unpaired[original] or original.last_ms < copy.first_ms - WINDOW_MS:
                waiting.popleft()
                continue
            count = min(unpaired[copy], unpaired[original])
            unpaired[copy] -= count
            unpaired[original] -= count
            yield copy, original, count


def _take_values(
    partners: dict[FailureReport, FailureReport],
    links: Sequence[tuple[Clues, Clues]],
    spare: set[Clues],
    sides: tuple[_Classes, _Classes],
    is_covered: Callable[[Occurrences], object],
) -> None:
    """Copy the limit values of `partners` to the rows of `sides[0]`, where the pairing is certain.

    Each of the `links` has the clues of that side first.
    """
    own_side, other_side = sides
    # A partner that a spare message could have had as well proves nothing.
    doubtful = {other for clues, other in links if clues in spare}
    doubtful.update(clues for clues, rows in other_side.items() if not all(is_covered(row.lines) for row in rows))
    unsure_clues = {clues for clues, other in links if other in doubtful}
    unsure = {report for clues in unsure_clues for report in own_side[clues]}
    takers = [report for report in partners if report not in unsure and not is_covered(report.lines)]
    for report in takers:
        partner = partners[report].lines
        event = partner if partner.is_sent and not report.lines.is_sent else report.lines.event
        report.lines = report.lines._replace(event=event, partner_values=partner.all_limit_values)
