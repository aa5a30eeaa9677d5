"""Sections and code blocks of the manual."""

import re
import textwrap

from scripts.launcher.background_processes import ROOT


def section(text, heading):
    """The text below a heading, up to the next heading of the same or a higher level."""
    level = len(heading) - len(heading.lstrip("#"))
    _, found, rest = f"\n{text}".partition(f"\n{heading}\n")
    assert found, f"there is no heading {heading!r}"
    return re.split(rf"^#{{1,{level}}} ", rest, maxsplit=1, flags=re.MULTILINE)[0]


def blocks(page, heading, language):
    """The code blocks of one language in a section of a page; there must be at least one."""
    text = section((ROOT / page).read_text(), heading)
    found = re.findall(rf"^ *```{language}\n(.*?)^ *```$", text, re.MULTILINE | re.DOTALL)
    assert found, f"{page} has no {language} block under {heading!r}"
    return [textwrap.dedent(block) for block in found]
