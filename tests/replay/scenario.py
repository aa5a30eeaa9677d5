"""The files of a scenario: its cases, and the recorded answers. DESIGN.md describes their format."""

import json
from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path

RELEASES = {
    "0.0.1": "db34e4d",
    "0.0.2": "50c0d90",
    "0.1.0": "b5032b9",
    "0.2.0": "4a33425",
    "0.3.0": "7f07e3c2",
    "0.4.0": "02387516",
    "0.5.0": "658bf219",
    "0.6.0": "8aca96bf",
    "0.7.0": "5939ea74",
    "0.8.0": "1cf41a83",
    "0.9.0": "a5a5206e",
}
CURRENT = "0.10.0"  # the working tree; the changelog calls it "Unreleased" until its release
RESTART = "restart"  # the line of a case that stops and starts the cluster
VERSIONS = (*RELEASES, CURRENT)
FOLDER = Path(__file__).parent / "scenarios"
SCENARIOS = sorted(path.parent.name for path in FOLDER.glob("*/cases.txt"))


@dataclass
class Case:
    """An HTTP request, a command line, a wait for notifications, or a restart.

    Attributes:
        name: unique in its scenario.
        since: the first version that supports it.
        line: the method and the target, or the command.
        headers: of a request.
        body: of a request, or the input of a command.
        only: "names" or a regular expression, if only that part of the answer is the same in each run.
        broken_in: a release whose answer contradicts the earlier ones, which count instead.
    """

    name: str
    since: str
    line: str
    headers: dict = field(default_factory=dict)
    body: str = ""
    only: str = ""
    broken_in: str = ""

    @property
    def versions(self):
        """The versions that support it."""
        return VERSIONS[VERSIONS.index(self.since) :]


def read_cases(scenario):
    """The cases of a scenario, in their order."""
    cases, since = [], VERSIONS[0]
    for line in (FOLDER / scenario / "cases.txt").read_text("utf-8").split("\n"):
        name, _, value = line.strip().partition(": ")
        if not line or line.startswith("#"):
            continue
        if line.startswith("since "):
            since = line.removeprefix("since ")
        elif line.startswith("  <"):
            cases[-1].body += line[4:] + "\n"
        elif line.startswith("  only "):
            cases[-1].only = line.removeprefix("  only ")
        elif line.startswith("  broken in "):
            cases[-1].broken_in = line.removeprefix("  broken in ")
        elif line.startswith("  ") and value:
            cases[-1].headers[name] = value
        elif value and all(name != case.name for case in cases):
            cases.append(Case(name, since, value))
        else:
            raise ValueError(f"{scenario}: {line!r} is not a case with a new name, such as 'page: GET /v1/messages'")
    return cases


def read_answers(scenario):
    """The recorded answers, by case name and version."""
    path, answers = FOLDER / scenario / "answers.jsonl", defaultdict(dict)
    for line in path.read_bytes().splitlines() if path.exists() else ():
        name, versions, answer = json.loads(line)
        answers[name] |= dict.fromkeys(versions.split(), answer)
    return answers


def write_answers(scenario, answers):
    """Write a line for each distinct answer of a case, with the versions that gave it."""
    lines = []
    for name in dict.fromkeys([*(case.name for case in read_cases(scenario)), *answers]):
        versions_by_text = defaultdict(list)
        for version in sorted(answers[name], key=VERSIONS.index):
            text = json.dumps(answers[name][version], ensure_ascii=False, separators=(",", ":"))
            versions_by_text[text].append(version)
        lines += [f'["{name}", "{" ".join(versions)}", {text}]\n' for text, versions in versions_by_text.items()]
    (FOLDER / scenario / "answers.jsonl").write_text("".join(lines), "utf-8")
