"""Combines the collector's command line and its TOML file of `--sources` into the settings of each source.

The keys of the file are the names of the options. Those at its top are defaults for all sources, and flags override
them. Lists are concatenated instead. For example:

    topic = "web"

    [[source]]
    patterns = ["/var/log/nginx/*.log"]
"""

import difflib
import glob
import json
import os
import sys
import tomllib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from .options import INPUTS, NO_FILES, OPTIONS, SERVICE_STATE, Option, Settings, is_path
from .saved_options import saved_runs

FILE_BYTES = 1_048_576  # limit on the file, in case --sources names a log by mistake
PROCESS_KEYS = ("state", "heartbeat", "discover", "keep_deleted", "once")  # allowed only at the top of the file
COMMAND_LINE = "the command line"  # the name of the source that consists of its patterns

_OPTIONS = {option.key: option for option in (Option("--patterns", "PATTERN", "", is_repeated=True), *OPTIONS)}
del _OPTIONS["sources"], _OPTIONS["again"], _OPTIONS["refill"], _OPTIONS["no_refill"]
_SYNONYMS = {"fields": "field", "sources": "source"}  # a table reads better with the plural
# Likely wrong keys, each with the key to suggest.
_LIKELY_MISTAKES = {"zone": "tz", "timezone": "tz", "time_zone": "tz", "charset": "encoding"} | dict.fromkeys(
    ("path", "paths", "file", "files", "include", "glob"), "patterns"
)
# Options that are not keys of the file, each with the variable to suggest.
_ENV_VARIABLE_BY_KEY = {"url": "FACADE_URL", "token": "FACADE_TOKEN", "ca_file": "FACADE_CA_FILE"}
_EXAMPLES = {
    "PATTERN": '"/var/log/nginx/*.log"',
    "DIR": '"/srv/logs"',
    "HOST:PORT": '"127.0.0.1:5514"',
    "QUERY": '"level=debug"',
    "AGE": '"1h"',
    "INTERVAL": '"1m"',
    "SIZE": '"5GB"',
    "ZONE": '"Europe/Berlin"',
}
_EXAMPLE_SOURCE = '[[source]], and below it patterns = ["/var/log/nginx/*.log"] or journal = true'

Values = dict[str, Any]  # by the fields of Settings


class Plan(NamedTuple):
    """What one process collects.

    Attributes:
        general: the settings of the process, and of its own records.
        sources: by their names for messages. Of two that match a file, the first one gets it.
        only: the name of the source whose files alone are read, each with the options of the first source that has it.
        flags: the values of the command line, if the plan was made from one.
    """

    general: Settings
    sources: dict[str, Settings]
    only: str | None = None
    flags: Settings | None = None


def plan_of(flags: Mapping[str, Any]) -> Plan:
    """The plan for the values of a command line. Raises ValueError for wrong usage, and on any system but Linux."""
    if sys.platform != "linux":
        raise ValueError(
            "the collector needs Linux. On macOS or Windows, run it in a Linux container, "
            "or pipe the lines, as in `tail -F app.log | threefold send`"
        )
    given = Settings(**flags)
    if given.again and not given.sources:
        return _plan_of_second_reading(given)
    return _plan_of_flags(flags)._replace(flags=given)


def _plan_of_second_reading(given: Settings) -> Plan:
    """Return the plan for `--again`, in which each file has the options that its collector has saved.

    The `given` flags apply as if they were added to that collector's command line. Raises ValueError.
    """
    overrides = {key: value for key, value in given.file_flags().items() if key not in INPUTS}
    if not given.state:
        given = replace(given, state=str(_state_folder_of_files(given)))
    sources = _saved_sources(given.state_folder(), overrides)
    return Plan(given, sources | {COMMAND_LINE: given}, only=COMMAND_LINE) if sources else Plan(given, {"": given})


def _state_folder_of_files(given: Settings) -> Path:
    """Return the state folder, the service's or this user's, whose collector reads the given files.

    Raises ValueError if neither does, because the files would then be stored without their topic and their drops.
    """
    files = _files_of(given)
    if not files:
        return given.state_folder()  # The run reports that.
    for folder in (Path(SERVICE_STATE), given.state_folder()):
        with suppress(ValueError):
            if any(files & _files_of(source) for source in _saved_sources(folder, {}).values()):
                return folder
    raise ValueError(
        f"--again needs the options of the collector that reads {min(files)}, such as its topic and its drops. "
        f"Run it as root or as that collector's user, and name its state folder, such as --state {SERVICE_STATE}"
    )


def _files_of(source: Settings) -> set[str]:
    return {path for pattern in source.file_patterns() for path in glob.glob(pattern, recursive=True)}


def _saved_sources(folder: Path, overrides: Values) -> dict[str, Settings]:
    """Return the sources with files of all runs that have used a state folder, those of the latest run first."""
    sources: dict[str, Settings] = {}
    for number, (flags, token_topic) in enumerate(saved_runs(folder), 1):
        is_retired = number > 1 and "sources" in flags and not os.path.exists(flags["sources"])
        if is_retired:
            continue
        known_flags = {key: value for key, value in flags.items() if key in _OPTIONS or key == "sources"}
        plan = _plan_of_flags(_merged(known_flags, overrides) | {"once": True, "again": True})
        for name, source in plan.sources.items():
            # The second reading may have another token, such as the admin's, which would choose another topic.
            topic = source.topic or token_topic or None
            sources[f"{folder}, run {number}, {name or COMMAND_LINE}"] = replace(source, topic=topic, since=None)
    return sources


def _plan_of_flags(flags: Mapping[str, Any]) -> Plan:
    """Combine the values of a command line with its file of `--sources`, if it has one. Raises ValueError."""
    given = Settings(**flags)
    if not given.sources:
        return Plan(given, {"": given})

    # The top of the file and the flags give the defaults of all sources. INPUTS are the keys that say what to read.
    path = os.path.abspath(os.path.expanduser(given.sources))
    with _errors_prefixed_with(path):  # puts this place before the text of an error
        document = _with_known_spellings(_read(path))
        tables = document.pop("source", [])
        if not isinstance(tables, list) or not all(isinstance(table, dict) for table in tables):
            raise ValueError(f"each source needs double brackets: {_EXAMPLE_SOURCE}")
        top = _parse_table(
            document, os.path.dirname(path), misplaced_keys=INPUTS, right_place="below a line [[source]]"
        )
        if not tables and not given.has_input():
            raise ValueError(f"there is no source; write {_EXAMPLE_SOURCE}")
        overrides = {key: value for key, value in flags.items() if value and key not in INPUTS}
        defaults = _merged(top, overrides)
        general = Settings(**defaults)

    # Each [[source]] table is a source. With --again, only its files count, and a source without any is skipped.
    sources: dict[str, Settings] = {}
    for number, table in enumerate(tables, 1):
        name = f"{path}, source {number}"
        with _errors_prefixed_with(name):
            table = _with_known_spellings(table)  # noqa: PLW2901
            values = _parse_table(
                table, os.path.dirname(path), misplaced_keys=PROCESS_KEYS, right_place="above the first [[source]]"
            )
            if given.again:
                values = {key: value for key, value in values.items() if key not in NO_FILES}
                if not any(map(values.get, INPUTS)):
                    continue
            sources[name] = _checked_source(Settings(**_merged(defaults, values)), sources)
    if given.has_input():  # what the command line names is one more source
        name = COMMAND_LINE
        inputs = {key: getattr(given, key) for key in INPUTS}
        with _errors_prefixed_with(name):
            sources[name] = _checked_source(Settings(**defaults, **inputs), sources)
        # `--again FILE` reads only that file anew. The other sources stay in the plan, because they decide its topic
        # and fields, but their own files must not be stored twice.
        if given.again:
            return Plan(general, sources, only=name)
    return Plan(general, sources)


@contextmanager
def _errors_prefixed_with(place: str) -> Iterator[None]:
    """Prefix the message of any ValueError in the block with `place`, such as the path of the file."""
    try:
        yield
    except ValueError as error:
        raise ValueError(f"{place}: {error}") from error


def _read(path: str) -> dict[str, Any]:
    """Parse the file of sources as TOML, also in the encodings that Windows editors use. Raises ValueError."""
    try:
        with open(path, "rb") as file:
            data = file.read(FILE_BYTES + 1)
    except OSError as error:
        raise ValueError(f"cannot read it: {error.strerror}") from error
    if len(data) > FILE_BYTES:
        raise ValueError(f"it has over {FILE_BYTES} bytes, so it cannot be a list of sources")
    try:
        text = data.decode(json.detect_encoding(data))
        return tomllib.loads(text.replace("\r\n", "\n").replace("\r", "\n"))
    except UnicodeError as error:
        raise ValueError("it is not in UTF-8; save it in that encoding") from error
    except (tomllib.TOMLDecodeError, RecursionError) as error:
        advice = 'text needs straight quotes, as in topic = "web", or single ones if it has a backslash'
        raise ValueError(f"it is not valid TOML: {error}; each source starts with [[source]], and {advice}") from error


def _with_known_spellings(table: dict[str, Any]) -> dict[str, Any]:
    """The same table, in which `journal-dir` is `journal_dir` and `fields` is `field`."""
    renamed = {}
    for written, value in table.items():
        key = _SYNONYMS.get(written, written.replace("-", "_"))
        if key in renamed:
            raise ValueError(f"{written} is given twice, in two spellings")
        renamed[key] = value
    return renamed


def _parse_table(table: dict[str, Any], folder: str, *, misplaced_keys: tuple[str, ...], right_place: str) -> Values:
    """Validate one table of the TOML file, and return its values in the form that command-line options have.

    For example, {"exclude": "*.gz", "field": {"env": "prod"}} gives {"exclude": ["*.gz"], "field": ["env=prod"]}.
    Relative paths are resolved against `folder`. `misplaced_keys` are the keys that belong in another table, and
    `right_place` tells the user where, as in "below a line [[source]]".
    """
    values: Values = {}
    for key, value in table.items():
        if key in misplaced_keys:
            raise ValueError(f"{key} belongs {right_place}")
        if key in _ENV_VARIABLE_BY_KEY:
            raise ValueError(f"{key} cannot be set in this file; set the variable {_ENV_VARIABLE_BY_KEY[key]}")
        if key == "again":
            raise ValueError("again cannot be set in this file, or each run would store everything anew; use --again")
        if key not in _OPTIONS:
            raise ValueError(f"unknown key {key!r}; {_suggestion(key)}")
        values[key] = _field_assignments(value) if key == "field" else _checked_value(_OPTIONS[key], value)

    _make_paths_absolute(values, folder)
    return values


def _make_paths_absolute(values: Values, folder: str) -> None:
    """Replace the relative paths and patterns among `values` by ones that start at `folder`."""

    def resolved(path: str, start: str) -> str:
        """Expand `~`, and make a relative path begin at the folder `start`. An empty path stays empty."""
        return os.path.join(start, os.path.expanduser(path)) if path else path

    def resolved_pattern(pattern: str) -> str:
        """Make a glob pattern absolute. Any `*` or `[` in the name of `folder` must not act as a wildcard."""
        path = resolved(pattern, folder)
        if os.path.lexists(path):
            return path  # `Settings` escapes the path of an existing file itself.
        return resolved(pattern, glob.escape(folder))

    for key in values.keys() & {"state", "journal_dir", "docker_dir"}:
        values[key] = resolved(values[key], folder)
    if "patterns" in values:
        values["patterns"] = [resolved_pattern(pattern) for pattern in values["patterns"]]
    # These globs may also be bare file names, which stay as they are.
    for key in values.keys() & {"exclude", "recheck"}:
        values[key] = [resolved(text, glob.escape(folder)) if is_path(text) else text for text in values[key]]


def _suggestion(key: str) -> str:
    keys = ["fields" if known == "field" else known for known in _OPTIONS]
    close = difflib.get_close_matches(key.lower(), [*keys, *_LIKELY_MISTAKES, "source"], 1)
    return f"did you mean {_LIKELY_MISTAKES.get(close[0], close[0])}?" if close else f"the keys are {', '.join(keys)}"


def _checked_value(option: Option, value: object) -> object:
    """Return a value from the file if it has the type that its option needs, and raise ValueError otherwise.

    For a repeatable option, a single text is turned into a list.
    """
    is_flag = not option.metavar  # such as --journal
    if is_flag:
        if not isinstance(value, bool):
            raise ValueError(f"{option.key} needs true or false without quotes, not {value!r}")
        return value
    example = _EXAMPLES.get(option.metavar, '"web"')
    if option.is_repeated:
        texts = value if isinstance(value, list) else [value]
        if not all(isinstance(text, str) for text in texts):
            raise ValueError(f"{option.key} needs a list of strings, such as [{example}], not {value!r}")
        return texts
    if not isinstance(value, str):
        raise ValueError(f"{option.key} needs a string in quotes, such as {example}, not {value!r}")  # noqa: TRY004
    return value


def _field_assignments(value: object) -> list[str]:
    """Convert the TOML value of `fields` into NAME=VALUE texts, such as {"env": "prod"} into ["env=prod"].

    TOML reads a name with dots as nested tables, so these are flattened again.
    """
    if isinstance(value, list) and all(isinstance(text, str) for text in value):  # as on the command line
        return value
    if not isinstance(value, dict):
        raise ValueError(f'fields needs a table, such as {{ env = "prod" }}, not {value!r}')  # noqa: TRY004
    texts = []
    for name, inner in value.items():
        if isinstance(inner, dict):
            texts += [f"{name}.{text}" for text in _field_assignments(inner)]
        # Floats are refused, because the version 1.10 would become 1.1.
        elif "=" in name or not isinstance(inner, str | int):
            raise ValueError(f'the field {name!r} needs a name without = and a string value, such as env = "prod"')
        elif isinstance(inner, bool):
            texts.append(f"{name}={str(inner).lower()}")
        else:
            texts.append(f"{name}={inner}")
    return texts


def _merged(defaults: Values, values: Values) -> Values:
    added = {key: [*defaults[key], *values[key]] for key in defaults.keys() & values if _OPTIONS[key].is_repeated}
    return defaults | values | added


def _checked_source(source: Settings, earlier: Mapping[str, Settings]) -> Settings:
    """Validate a source, and return it unchanged. Raises ValueError.

    It needs an input, and must not share a journal or a syslog address with the `earlier` sources, keyed by name.
    """
    if not source.has_input():
        raise ValueError('name what to collect, such as patterns = ["/var/log/nginx/*.log"] or journal = true')
    for name, other in earlier.items():
        if source.journal_folder() is not None and source.journal_folder() == other.journal_folder():
            raise ValueError(f"this journal is already read by {name}; each can be in only one source")
        if set(source.addresses()) & set(other.addresses()):
            raise ValueError(f"this address for syslog is already taken by {name}; give each source its own port")
    return source
