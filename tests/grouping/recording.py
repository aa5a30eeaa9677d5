"""The format of a recording: a compressed file for each program, with a line of JSON for each trigger."""

import json
import lzma
from pathlib import Path
from typing import NamedTuple

RECORDINGS = Path(__file__).parent / "recordings"
SUFFIX = ".jsonl.xz"


class Trigger(NamedTuple):
    """What a program logged and sent when one of its bugs was triggered once."""

    bug: str
    release: str
    log: str
    envelopes: list[str]


def write(folder, program, triggers):
    text = "".join(json.dumps(trigger._asdict()) + "\n" for trigger in triggers)
    folder.mkdir(parents=True, exist_ok=True)
    (folder / f"{program}{SUFFIX}").write_bytes(lzma.compress(text.encode(), preset=9 | lzma.PRESET_EXTREME))


def read(folder):
    """The triggers of each recorded program, by its name."""
    programs = {}
    for path in sorted(folder.glob(f"*{SUFFIX}")):
        lines = lzma.decompress(path.read_bytes()).splitlines()
        programs[path.name.removesuffix(SUFFIX)] = [Trigger(**json.loads(line)) for line in lines]
    return programs


def items_of(envelope):
    """The headers of an envelope, and the headers and payload of each item. Each payload must be one line of JSON."""
    headers, *rest = (json.loads(line) for line in envelope.split("\n") if line)
    return headers, list(zip(rest[::2], rest[1::2], strict=True))
