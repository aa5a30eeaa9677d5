"""Opens everything that the collector is configured to read: log files, journals and syslog listeners."""

import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from .combined_sources import Group
from .fields_from_path import report_other_drivers
from .file_listing import REPEAT, Origin
from .file_source import Files
from .journal_source import JournalOptions, open_journals
from .known_file_streams import Catalog
from .options import DOCKER_FOLDER
from .parsing_advice import Advice
from .problem_reports import Reports
from .reread_handover import Handover
from .rotation import Tracker
from .source_interface import Batch, Source
from .source_settings import Plan
from .state import State
from .syslog import Syslog


class Inputs(NamedTuple):
    """The open sources.

    Attributes:
        sources: by the names that saved requests have. Unused kinds exist too, for the request of a previous run.
        listeners: the sources that must be stopped before the end, because only memory has their input.
        queries: each query string that the sources use, with the plan's name of the first that does.
        file_queries: the query string of each pattern.
        advice, handover, streams: those of the files.
    """

    sources: dict[str, Source]
    listeners: list[Syslog]
    queries: dict[str, str]
    file_queries: dict[str, str]
    advice: Advice
    handover: Handover
    streams: Catalog


def open_inputs(
    plan: Plan,
    state: State,
    reports: Reports,
    stack: ExitStack,
    cluster_id: Callable[[], str] = str,
    *,
    token_topic: Callable[[], str] = str,
) -> Inputs:
    """Open all sources of a plan, and register them on `stack` for closing.

    `cluster_id` and `token_topic` are passed to the Handover. Raises Error if a syslog address cannot be bound.
    """
    now_s = time.time()
    follows = not plan.general.once
    again = plan.general.again
    listeners: list[Syslog] = []
    # First bind the syslog listeners, and gather the journal folders and the file patterns of all sources.
    journals: dict[str, JournalOptions] = {}  # by folder
    owners: dict[str, str] = {}  # the name of each pattern's source
    origins: dict[str, Origin] = {}
    uses = Counter[str]()  # of each pattern
    since_s: dict[str, float] = {}  # by the name of a source
    docker_folders = tuple(source.docker_dir for source in plan.sources.values() if source.docker_dir)
    for name, source in plan.sources.items():
        age_s = source.since_s()
        if age_s is not None and age_s < now_s and not again:
            since_s[name] = now_s - age_s
        if source.syslog:
            listener = Syslog(source.addresses(), reports, query=source.source_query())
            listeners.append(stack.enter_context(closing(listener)))
        folder = source.journal_folder()
        if folder is not None:
            since_us = int(since_s.get(name, 0) * 10**6)
            query = replace(source, encoding=None).source_query()  # journalctl writes UTF-8.
            journals[folder] = JournalOptions(
                query, since_us, uses_unit_names=source.unit_names, docker_folders=docker_folders
            )

        # Several sources may have the same pattern. Each repetition gets one more REPEAT suffix, to be a distinct key.
        for pattern, option in source.options_by_pattern().items():
            key = pattern + REPEAT * uses[pattern]
            owners[key] = name  # a later source gets what the earlier ones exclude
            origins[key] = Origin(name, option)
            uses[pattern] += 1
    for source in plan.sources.values():
        if (source.docker or source.docker_dir) and not again:
            report_other_drivers(source.docker_dir or DOCKER_FOLDER, reports, reads_journal=bool(journals))
    _warn_of_ignored_since(plan, state, reports)

    # One tracker follows the files of all sources, so that a file which several patterns match is read only once.
    tracker = Tracker(
        list(owners),
        plan.general.excluded(),
        state,
        reports,
        time.monotonic,
        excluded_from={pattern: plan.sources[name].excluded() for pattern, name in owners.items()},
        origins=origins,
        only=plan.only,
        destinations={pattern: plan.sources[name].query() for pattern, name in owners.items()},
        deleted_bytes=plan.general.deleted_bytes(),
        since={pattern: since_s[name] for pattern, name in owners.items() if name in since_s},
    )

    # Map each query string to the first source that uses it, and each file pattern to its query string.
    queries = {source.source_query(): name for name, source in reversed(plan.sources.items())}
    file_queries = {}
    for pattern, name in owners.items():
        query = plan.sources[name].source_query()
        if pattern in tracker.since:  # only a server knows the times of a file's lines
            query += f"&since={int(tracker.since[pattern])}"
        file_queries[pattern] = query
        queries.setdefault(query, name)

    # Build the three sources. `node` is the first Kubernetes node that any source names, or None.
    node = next(filter(None, (source.node() for source in plan.sources.values())), None)
    advice = Advice(state, reports, time.monotonic)
    topics = {pattern: plan.sources[name].topic or "" for pattern, name in owners.items()}
    handover = Handover(tracker, state, reports, topics, cluster_id, token_topic=token_topic)
    files = Files(
        tracker,
        reports,
        time.monotonic,
        follows=follows,
        queries=file_queries,
        node=node,
        advice=advice,
        handover=None if again else handover,
    )
    sources: dict[str, Source] = {
        "files": stack.enter_context(closing(files)),
        "journal": stack.enter_context(open_journals(journals, state, reports, follows=follows)),
        "syslog": Group(listeners, partial(_listener_of, listeners)),
    }
    return Inputs(sources, listeners, queries, file_queries, advice, handover, tracker.streams)


def _listener_of(listeners: list[Syslog], batch: Batch) -> Syslog | None:
    return next((listener for listener in listeners if listener.has_made(batch)), None)


def _warn_of_ignored_since(plan: Plan, state: State, reports: Reports) -> None:
    """Warn if `--since` has no effect, and save its value for each new pattern and journal.

    It is ignored with `--again`, and when it differs from the value at the first start of that pattern or journal.
    """
    if plan.general.again and any(source.since for source in plan.sources.values()):
        reports.warn("--since has no effect with --again, which reads the files from their start")

    first_ages: dict[str, float | None] = state.load("first since", {})
    for name, age_s in _since_by_input(plan).items():
        if name not in first_ages:
            first_ages[name] = age_s
        elif age_s is not None and age_s != first_ages[name]:
            reports.warn(f"this --since has no effect on {name}: it counts only at the first start with this --state")
    state.set("first since", first_ages)


def _since_by_input(plan: Plan) -> dict[str, float | None]:
    """Return the `--since` of each file pattern and journal as an age in seconds, or None where it has none.

    An example is {"/var/log/*.log": 3600.0, "the journal": None}. The keys are shown in a warning, and are also saved
    in the state, so their wording must stay the same.
    """
    since_s_by_input: dict[str, float | None] = {}
    for source in reversed(plan.sources.values()):  # The first source wins, so it is applied last.
        since_s_by_input |= dict.fromkeys(source.file_patterns(), source.since_s())
        folder = source.journal_folder()
        if folder is not None:
            since_s_by_input[folder or "the journal"] = source.since_s()
    return since_s_by_input
