"""The files of a scenario: its cases, and the recorded answers. DESIGN.md describes their format."""

import json
from dataclasses import dataclass, field
from pathlib import Path

RESTART = "restart"  # the line of a case that stops and starts the cluster
FOLDER = Path(__file__).parent / "scenarios"
SCENARIOS = sorted(path.parent.name for path in FOLDER.glob("*/cases.txt"))


@dataclass
class Case:
    """An HTTP request, a command line, a wait for notifications, or a restart.

    Attributes:
        name: unique in its scenario.
        line: the method and the target, or the command.
        headers: of a request.
        body: of a request, or the input of a command.
        only: "names" or a regular expression, if only that part of the answer is the same in each run.
    """

    name: str
    line: str
    headers: dict = field(default_factory=dict)
    body: str = ""
    only: str = ""


def read_cases(scenario):
    """The cases of a scenario, in their order."""
    cases = []
    for line in (FOLDER / scenario / "cases.txt").read_text("utf-8").split("\n"):
        name, _, value = line.strip().partition(": ")
        if not line or line.startswith("#"):
            continue
        if line.startswith("  <"):
            cases[-1].body += line[4:] + "\n"
        elif line.startswith("  only "):
            cases[-1].only = line.removeprefix("  only ")
        elif line.startswith("  ") and value:
            cases[-1].headers[name] = value
        elif value and all(name != case.name for case in cases):
            cases.append(Case(name, value))
        else:
            raise ValueError(f"{scenario}: {line!r} is not a case with a new name, such as 'page: GET /v1/messages'")
    return cases


def read_answers(scenario):
    """The recorded answers, by case name."""
    return dict(map(json.loads, (FOLDER / scenario / "answers.jsonl").read_bytes().splitlines()))


def write_answers(scenario, answers):
    """Write a line for each case, with its name and its answer."""
    lines = [json.dumps(pair, ensure_ascii=False, separators=(",", ":")) + "\n" for pair in answers.items()]
    (FOLDER / scenario / "answers.jsonl").write_text("".join(lines), "utf-8")
