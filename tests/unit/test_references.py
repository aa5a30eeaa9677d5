"""Docstrings, comments and design pages name only code that exists, so that a rename cannot leave them behind."""

import os
import re
from functools import cache
from pathlib import Path

from scripts.launcher.background_processes import ROOT

PACKAGES = ("common", "facade", "nodes", "registry", "scripts")
COMMENT = {
    ".py": re.compile(r'(""".*?"""|# [^\n]*)', re.DOTALL),
    ".js": re.compile(r"(/\*\*.*?\*/|// [^\n]*)", re.DOTALL),
}
QUOTED = re.compile(r"`([\w./-]+)(?:\(\))?`")
IDENTIFIER = re.compile(r"_?[A-Za-z]\w*_[A-Za-z]\w*|(?:[A-Z][a-z]+){2,}")  # A plain word may be anything.
SEPARATORS = bytes(code if chr(code).isalnum() or chr(code) == "_" else ord(" ") for code in range(256))
# These are examples, or belong to other programs. Add a name here only if it is not meant to be in our code.
FOREIGN = {
    *("NAME.py", "cart.py", "facade/query/oldest.py", "releases/spring/views.py", "shop/views.py"),
    *("facade/toy/", "facade/toy/routes.py", "tests/unit/facade/toy/"),
    *("DiscardMergePolicy", "Log_Level", "THREEFOLD_LOGS__COLOUR", "X_Token", "ancestors_of", "discover_service_name"),
    *("event_time_utc", "first_pass", "json_encode", "log_line_prefix", "logproto.PushRequest", "page_token"),
    *("pod_extracted", "remove_all", "response_time_ms", "slog.SetDefault", "http_response_code", "xdist_group"),
    "host_extracted",
}


@cache
def project():
    """Return the paths of all files, and the code and the prose of each by its path."""
    paths, code, prose = [], {}, {}
    for top in (*PACKAGES, "tests", "docs"):
        for folder, subfolders, names in os.walk(ROOT / top):
            subfolders[:] = set(subfolders) - {"__pycache__", "vendor", "node_modules"}
            paths += [f"{folder.removeprefix(f'{ROOT}/')}/{name}" for name in names]
    for path in sorted(paths):
        if comment := COMMENT.get(Path(path).suffix):
            pieces = comment.split((ROOT / path).read_text())
            code[path], prose[path] = " ".join(pieces[::2]), " ".join(pieces[1::2])
        elif path.endswith("DESIGN.md") or path.startswith("docs/internals/"):
            prose[path] = (ROOT / path).read_text()
    del code["tests/unit/test_references.py"]
    return paths, code, prose


def references():
    """Each name or path in backticks, with the file that has it."""
    return [(path, name) for path, text in project()[2].items() for name in QUOTED.findall(text) if name not in FOREIGN]


def test_each_named_file_exists():
    listing = "".join(f"/{path}\n" for path in [*project()[0], *os.listdir(ROOT)])  # noqa: PTH208
    tops = tuple(f"{top}/" for top in (*PACKAGES, "tests", "docs"))
    files = [
        (path, name) for path, name in references() if name.endswith((".py", ".js", ".md")) or name.startswith(tops)
    ]

    assert len(files) > 50
    assert [] == [
        (path, name)
        for path, name in files
        if not any(f"/{name.strip('./')}{end}" in listing for end in ("\n", "/", ".py\n"))
    ]


def test_each_named_identifier_is_in_the_code():
    paths, code, _ = project()
    words = set(" ".join([*paths, *code.values()]).encode().translate(SEPARATORS).split())
    parts = [(path, part) for path, name in references() if "/" not in name for part in name.split(".")]

    assert len(parts) > 1_000
    assert [] == [(path, part) for path, part in parts if part.encode() not in words and IDENTIFIER.fullmatch(part)]
