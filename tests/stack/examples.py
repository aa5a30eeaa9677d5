"""The manual's examples of rules, drops and masks, read from its pages."""

import re
import shlex

from scripts.launcher.background_processes import ROOT
from tests.support.manual import blocks

# The name of a rule in the tests: its page, and its name there.
RULES = {
    "payments": ("README.md", "payments"),
    "many-5xx": ("README.md", "many-5xx"),
    "backup": ("README.md", "backup"),
    "slow": ("README.md", "slow"),
    "error-rate": ("docs/use/alerts.md", "error-rate"),
    "jobs": ("docs/use/alerts.md", "jobs"),
    "new-errors": ("docs/use/alerts.md", "new-errors"),
}
# Options that shorten the wait for a rule with such an option.
FASTER = {"--cooldown": ["--cooldown", "1s"], "--absent": ["--absent", "15s"], "--window": ["--every", "20s"]}


def rule(name):
    """The query and the options of a rule in RULES."""
    page, name_in_page = RULES[name]
    text = (ROOT / page).read_text().replace("\\\n", "")
    match = re.search(rf"threefold alerts add {name_in_page} ((?:'[^']*'|.)+)", text)
    assert match, f"{page} has no rule {name_in_page}"
    query, *options = shlex.split(match[1], comments=True)
    return query, options + [word for option in options for word in FASTER.get(option, [])]


def destination(url):
    """The TOML of the webhook `ops`, with another URL."""
    return re.sub(r'http://[^"]+', url, blocks("README.md", "## Get alerts", "toml")[0])


def topic_filters():
    """The TOML keys of a topic that drops and masks."""
    tables = [
        blocks("docs/use/drop-noise.md", "# Drop noise", "toml")[0],
        blocks("docs/use/mask-secrets.md", "## Add your own masks", "toml")[0],
    ]
    keys = "".join(table.partition("\n")[2] for table in tables)
    return keys.replace("mask_patterns = [", r"mask_patterns = ['\b4\d{3}( \d{4}){3}\b', ")  # the scenes log a card


def collector_drops():
    """The options `--drop` of `threefold collect`."""
    words = shlex.split(blocks("docs/use/collect.md", "## Leaving out noise and history", "sh")[0])
    return [f"--drop={words[index + 1]}" for index, word in enumerate(words) if word == "--drop"]


def line_format(service):
    """The TOML of the manual's format, for another service."""
    return blocks("docs/use/formats.md", "## Describe a format", "toml")[0].replace("shop", service)
