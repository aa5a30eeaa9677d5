"""Each example of the README and of docs/start, use and operate works on the stack's logs, or is listed as not run.

The examples run in a sandbox without a network. One fails if it is refused, finds nothing, gets a suggestion or groups
by a missing field, or if its rule could not fire.
"""

import json
import subprocess
from dataclasses import astuple

import pytest

from scripts.launcher.background_processes import ROOT
from tests.stack import machine, sandbox
from tests.stack.manual.not_run import EXEMPTIONS, is_run
from tests.stack.manual.pages import ManualExample, all_examples, without_repeats

needs_sandbox = pytest.mark.needs(*machine.NEEDS, *sandbox.NEEDS, "curl", "journalctl")

EXAMPLES = all_examples()
RUN = without_repeats(filter(is_run, EXAMPLES))
# Mistakes that must not pass, each with a part of its failure.
MISTAKES = {
    ManualExample("mistakes", "", language, text): failure
    for language, text, failure in [
        ("sh", "threefold read giraffe", "finds nothing"),
        ("sh", "threefold count 'level>=error' --by customer", "customer"),
        ("sh", "threefold alerts add wrong 'status>=500' --by host --notify ops", "host"),
        ("sh", "threefold alerts add wrong 'status>=500' --above 9000 --window 5m --notify ops", "would not fire"),
        ("query", 'sum by (zone) (rate({service_name="api"}[5m]))', "zone"),
        ("toml", "[storage]\nretention = 30", "retention"),
    ]
}


@pytest.fixture(scope="module")
def failures(stack, tmp_path_factory):
    """For each example, why it has failed, or "". The file outcomes.json also has their output."""
    folder, examples = tmp_path_factory.mktemp("manual"), [*MISTAKES, *RUN]
    (folder / "input.json").write_text(json.dumps([stack.machine.lines, examples], default=astuple))
    command = sandbox.command("tests.stack.manual", "/mnt/manual", folders={"/mnt/manual": folder})
    subprocess.run(command, stdin=subprocess.DEVNULL, check=True, timeout=900)
    outcomes = json.loads((folder / "outcomes.json").read_text())
    return {example: outcome["failure"] for example, outcome in zip(examples, outcomes, strict=True)}


@needs_sandbox
def test_the_examples_work(failures):
    failed = [f"{example.page}: {example}\n    {failures[example]}" for example in RUN if failures[example]]
    assert not failed, "\n".join(failed)


@needs_sandbox
def test_a_wrong_example_fails(failures):
    for example, expected in MISTAKES.items():
        assert expected in failures[example], example


def test_the_list_of_examples_that_are_not_run_is_current():
    for exemption in EXEMPTIONS:
        covered = [str(example) for example in EXAMPLES if exemption.covers(example)]
        assert exemption.count == len(covered), exemption
        assert not exemption.reason.startswith("tests/") or (ROOT / exemption.reason).exists(), exemption
