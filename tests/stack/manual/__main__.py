"""Runs in the sandbox. Reads the stack's lines and the examples from a folder, and writes their outcomes into it."""

import itertools
import json
import os
import re
import sys
from contextlib import suppress
from pathlib import Path

from scripts.client import Error
from tests.stack import sandbox
from tests.stack.machine import Line
from tests.stack.manual import setting
from tests.stack.manual.answers import recording_proxy
from tests.stack.manual.pages import ManualExample
from tests.stack.manual.reader import PageReader

SENT_BY_EXAMPLES = "@topic=default -way=* -@service=threefold-*"


def outcomes(lines, examples):
    exchanges = []
    # Each rule costs time while it exists, so only those stay that another command names.
    needed_rules = re.findall(r"threefold alerts (?!add)\w+ (\S+)", "\n".join(example.text for example in examples))
    with (
        setting.prepared_host(lines) as client,
        recording_proxy(setting.URL, os.environ["FACADE_TOKEN"], exchanges) as url,
    ):
        setting.push(lines, url)
        for _, of_page in itertools.groupby(examples, lambda example: example.page):
            reader = PageReader(url, exchanges, client)
            position = client.position()
            for example in of_page:
                try:
                    yield {"output": reader.follow(example), "failure": ""}
                except Exception as error:
                    yield {"output": "", "failure": f"{type(error).__name__}: {error}"}
                for name in {*re.findall(r"threefold alerts add (\S+)", example.text)} - {*needed_rules}:
                    with suppress(Error):  # The rule may have been refused.
                        client.remove_alert(name)
            # No page may depend on the messages of another.
            if client.position() != position:
                client.erase_ids(message["id"] for message in client.find({"q": SENT_BY_EXAMPLES}))


def main(folder):
    assert sandbox.is_inside(), "the examples write to /var, so they run only in the sandbox"
    lines, examples = json.loads((folder / "input.json").read_text())
    results = outcomes([Line(*line) for line in lines], [ManualExample(*example) for example in examples])
    (folder / "outcomes.json").write_text(json.dumps(list(results), indent=1))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
