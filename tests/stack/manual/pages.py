"""Finds the examples in the README and in the pages about tasks."""

import re
import shlex
import textwrap
from dataclasses import dataclass

from scripts.launcher.background_processes import ROOT

FOLDERS = ("start", "use", "operate")
SHOWN = ("text", "mermaid")  # Such a block is output, a log line or a diagram.
PART = re.compile(
    r"^ *```(?P<language>\w*)\n(?P<block>(?s:.*?))^ *```$"
    r"|^#+ (?P<heading>.*)"
    r"|^\| (?P<column>query|stage) \|.*\n(?P<rows>(?:\|.*\n)+)"
    r"|`(?P<code>[^`]+)`",
    re.MULTILINE,
)
# Code in a sentence is an example if it can only be a query.
LOGQL = re.compile(r'\{\w+(=|=~|!=)"')
QUERY = re.compile(r"^(?!threefold |where ).*(@\w+=|\w[<>]=?\w+( |$)|\blevel=|\| (stats|extract) \S)")
BEFORE_STAGE = "| stats count() as n, count() if (status>=500) as failed by path"


@dataclass(frozen=True)
class ManualExample:
    """One shell command, one query, or a whole block of another language."""

    page: str
    heading: str
    language: str
    text: str

    def __str__(self):
        return f"{self.heading}: {self.language}: {self.text}"


def all_examples():
    """The examples in the order in which they run."""
    paths = [path for folder in FOLDERS for path in sorted((ROOT / "docs" / folder).glob("*.md"))]
    return [example for path in (ROOT / "README.md", *paths) for example in _examples_in(path)]


def without_repeats(examples):
    """Of the examples that several pages show, only the first."""
    first = {}
    for example in examples:
        first.setdefault(example.text, example)
    return list(first.values())


def _examples_in(path):
    heading = ""
    for part in PART.finditer(path.read_text()):
        heading = part["heading"] or heading
        for language, text in _texts_in(part):
            yield ManualExample(str(path.relative_to(ROOT)), heading, language, text)


def _texts_in(part):
    if part["language"] in ("sh", "console"):
        prompt = "$ " if part["language"] == "console" else ""
        for command in _commands(textwrap.dedent(part["block"]), prompt):
            yield "sh", command
    elif part["block"] and part["language"] not in SHOWN:
        yield part["language"], textwrap.dedent(part["block"])
    elif part["rows"]:
        for row in part["rows"].splitlines():
            for code in re.findall("`([^`]+)`", row.split(" | ")[0].replace("\\|", "|")):
                yield "query", f"{BEFORE_STAGE} | {code}" if part["column"] == "stage" else code
    elif part["code"] and (LOGQL.search(part["code"]) or QUERY.search(part["code"])):
        yield "query", part["code"].replace("\\|", "|")


def _commands(block, prompt):
    lines = iter(block.replace("\\\n", "").splitlines())
    for line in lines:
        if line.strip() and line.startswith(prompt):
            command = line.removeprefix(prompt)
            while not _is_complete(command):
                command += f"\n{next(lines)}"
            yield command


def _is_complete(command):
    if here_document := re.search(r"<<'?(\w+)", command):
        return command.endswith(f"\n{here_document[1]}")
    try:
        shlex.split(command, comments=True)
    except ValueError:  # A quote is still open.
        return False
    return True
