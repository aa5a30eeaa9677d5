"""The program that holds one source map, and looks up positions in it. `map_reader` starts it, and explains why.

It talks over the socket that is its standard input. First come the map and the minified script, whose sizes are its
arguments, and it answers with an empty line once it has parsed them. Then each line is a JSON array of positions
`[line, column]`, and its answer has an `OriginalPlace` or null for each. It ends when the socket closes.

The library keeps the parsed map in a file without a name, in TMPDIR. If that fails, the first answer is the error.

It imports almost nothing of Threefold, so that it starts quickly and takes little memory.
"""

import json
import os
import posixpath
import re
import resource
import signal
import socket
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import msgspec

from facade.sentry.source_maps.enclosing_function import ANONYMOUS, enclosing_function

CONTEXT_LINES = 5  # on each side of a frame's line
LIBRARY_CONTEXT_LINES = 2  # Most frames are those of libraries, and each stored line has to be masked.
SEARCHED_LINES = (50, 2_000)  # above a frame, for its function's head. Most are near, and reading lines takes time.
LINE_CHARACTERS = 300
NAME_CHARACTERS = 300
MALFORMED = 3  # the exit status for a map that is not one

# As in `webpack://shop/./src/cart.ts`. Sentry's plugin removes the scheme, and leaves `shop/./src/cart.ts`.
_BUNDLER_PREFIX = re.compile(r"^(?:[a-z][a-z+-]*://)?(?:@[^/]*/)?[^/]*/(?=\.\.?/)|^[a-z][a-z+-]*://[^/]*/")
_LIBRARY_PATH = re.compile(r"(?:^|/)(?:node_modules/|webpack/(?:runtime/|[a-z-]+$))")
_OBJECT_PREFIX = re.compile(r"^.*<[a-z]+>\.")  # as in `<object>.onClick`


class _Outline(msgspec.Struct, rename={"root": "sourceRoot", "ignored": "ignoreList"}):
    """The members of a map that tell which sources it ignores. The library does not read those."""

    sources: list[str | None] = []
    root: str | None = None
    ignored: list[int] | None = None
    x_google_ignoreList: list[int] | None = None  # noqa: N815 (the earlier name of `ignoreList`)
    sections: "list[_Section]" = []


class _Section(msgspec.Struct):
    map: _Outline


def main() -> None:
    map_bytes, script_bytes, memory_bytes = map(int, sys.argv[1:])
    _confine(memory_bytes)
    from symbolic import exceptions, sourcemapcache  # noqa: PLC0415 (the facade imports this module's constants)

    stream = socket.socket(fileno=0).makefile("rwb")
    map_json = stream.read(map_bytes)
    script = stream.read(script_bytes)
    try:
        ignored_paths = _ignored_paths(msgspec.json.decode(map_json, type=_Outline))
    except (msgspec.DecodeError, UnicodeError, IndexError, RecursionError):
        ignored_paths = set()  # The library decides whether the rest of the map is usable.
    try:
        cache = sourcemapcache.SourceMapCache.from_bytes(script, map_json)
    except exceptions.IoError as error:
        stream.write(f"cannot write a temporary file in {os.environ['TMPDIR']}: {error}\n".encode())
        stream.flush()
        return
    except exceptions.SymbolicError:
        sys.exit(MALFORMED)
    del map_json, script
    _release_free_memory()
    stream.write(b"\n")
    stream.flush()

    os.nice(10)  # Anybody can send invented positions with the key of a web page.
    for request in stream:
        origins = [_origin_of(cache, position, ignored_paths) for position in json.loads(request)]
        stream.write(json.dumps(origins).encode() + b"\n")
        stream.flush()


def _confine(memory_bytes: int) -> None:
    """Limit this process's memory, and make it the kernel's first choice if the machine runs out of memory."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C reaches the whole group, and the facade ends this process.
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with suppress(ValueError, OSError):  # The limit may be lower already.
        resource.setrlimit(resource.RLIMIT_DATA, (memory_bytes, memory_bytes))
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")


def _release_free_memory() -> None:
    """Parsing takes several times the memory of its result, and glibc would keep that."""
    import ctypes  # noqa: PLC0415

    with suppress(AttributeError):
        ctypes.CDLL(None).malloc_trim(0)


def _ignored_paths(outline: _Outline) -> set[str]:
    """Return the paths of the sources that a map, or any of its sections, declares as not the application's."""
    paths = set()
    for section in outline.sections:
        paths |= _ignored_paths(section.map)
    root = outline.root
    for index in outline.ignored or outline.x_google_ignoreList or []:
        source = outline.sources[index] or ""
        is_absolute = source.startswith(("/", "http:", "https:"))
        paths.add(_plain_path(f"{root.removesuffix('/')}/{source}" if root and not is_absolute else source))
    return paths


def _origin_of(cache: Any, position: list[int], ignored_paths: set[str]) -> dict[str, object] | None:
    """Look up a line and a column in the library's `SourceMapCache`."""
    for searched_lines in SEARCHED_LINES:
        token = cache.lookup(*position, searched_lines)
        if not (token and token.src):
            return None
        line = token.context_line or ""
        indent = len(line) - len(line.lstrip())
        function = enclosing_function([*token.pre_context, line[: max(token.col - 1, indent)]]) if line else ""
        is_named = function not in ("", ANONYMOUS)
        if is_named or len(token.pre_context) < searched_lines:
            break
    # Without source code, the library derives a name from the minified script.
    function = function or _OBJECT_PREFIX.sub("", token.function_name or "")

    path = _plain_path(token.src)
    in_app = path not in ignored_paths and not _LIBRARY_PATH.search(path)
    context_lines = CONTEXT_LINES if in_app else LIBRARY_CONTEXT_LINES
    return {
        "path": path[-NAME_CHARACTERS:],
        "line": token.line,
        "column": token.col,
        "function": "" if function == "<unknown>" else function[-NAME_CHARACTERS:],
        "name": (token.name or "")[:NAME_CHARACTERS],
        "in_app": in_app,
        "before": [_shortened(line) for line in token.pre_context[-context_lines:]],
        "source": _shortened(token.context_line or ""),
        "after": [_shortened(line) for line in token.post_context[:context_lines] if line],
    }


def _plain_path(source: str) -> str:
    """Turn `webpack://shop/./src/cart.ts?1f` or `../../src/cart.ts` into `src/cart.ts`."""
    path = posixpath.normpath(_BUNDLER_PREFIX.sub("", source.replace("\\", "/")).partition("?")[0])
    return unquote(re.sub(r"^(?:\.\./)+", "", path))  # A source is a URL, in which `[id]` may be `%5Bid%5D`.


def _shortened(line: str) -> str:
    """Cut a long line between two words, because the masks would not recognise the first half of a secret."""
    if len(line) <= LINE_CHARACTERS:
        return line.rstrip("\r\n")
    return line[:LINE_CHARACTERS].rpartition(" ")[0] + "…"
