"""Saves the options with which files are collected, so that `--again` reads them in the same way.

No server knows a source's drops or its zone, and a second reading without its topic would show the lines to other
readers. So a collector writes its flags into its state folder. The file is separate from the state, which is locked
while the collector runs. It names the file of `--sources` and does not copy it, so an edit there applies at once.
"""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qs

from .options import INPUTS
from .problem_reports import Reports
from .state import StateError, write_file

FILE = "options.json"
MAX_RUNS = 50  # Runs with `--once` may share a state folder, each with its own patterns.


class Run(NamedTuple):
    """How a collector was started.

    Attributes:
        flags: the result of `Settings.file_flags`.
        token_topic: where its token stores the lines of a source without a topic; "" if no server has said so.
    """

    flags: dict[str, Any]
    token_topic: str = ""


def saved_runs(folder: Path) -> list[Run]:
    """Return the runs that have used a state folder, the latest first. Raises ValueError if they cannot be read."""
    try:
        return [Run(dict(run["flags"]), run["token_topic"]) for run in json.loads((folder / FILE).read_bytes())]
    except (FileNotFoundError, NotADirectoryError):
        return []
    except (OSError, ValueError, TypeError, LookupError) as error:
        raise ValueError(f"cannot read the collector's options in {folder / FILE}: {error}") from error


class SavedOptions:
    """Keeps the entry of the present run up to date. It replaces an earlier entry with the same inputs."""

    def __init__(self, folder: Path, flags: Mapping[str, Any], reports: Reports) -> None:
        self._folder = folder
        self._reports = reports
        try:
            self._saved = saved_runs(folder)
        except ValueError:
            self._saved = []  # The damaged file is replaced.
        token_topic = next((run.token_topic for run in self._saved if _inputs(run.flags) == _inputs(flags)), "")
        self._run = Run(dict(flags), token_topic)
        self._save()

    def token_topic(self) -> str:
        return self._run.token_topic

    def note_answer(self, query: str, answer: Mapping[str, Any]) -> None:
        """Learn the token's topic from the response to a request whose query string names none."""
        topic = answer.get("topic")
        if topic and topic != self._run.token_topic and "topic" not in parse_qs(query):
            self._run = self._run._replace(token_topic=topic)
            self._save()

    def _save(self) -> None:
        others = [run for run in self._saved if _inputs(run.flags) != _inputs(self._run.flags)]
        runs = [self._run, *others][:MAX_RUNS]
        if not self._run.flags or runs == self._saved:
            return
        try:
            write_file(self._folder / FILE, json.dumps([run._asdict() for run in runs]))
            self._saved = runs
        except StateError as error:
            self._reports.warn(f"{error}; so --again needs all options of this collector")


def _inputs(flags: Mapping[str, Any]) -> list[Any]:
    return [flags.get(key) for key in (*INPUTS, "sources")]
