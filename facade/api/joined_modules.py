"""Joins the web UI's JavaScript modules into one script.

Over HTTP/1.1 a browser fetches six files at a time, so a hundred small modules cost many round trips. In the joined
script each module is a function that runs when it is first imported, and returns its exports.

This is not a JavaScript parser. It rewrites the few forms in `SUPPORTED`, at the start of a line as Biome formats them,
and copies everything else. It refuses all other imports and exports, and any import that follows code: a browser would
run that one first, and in a template literal it is only text. An `export` at the start of a line, `import("…")` and
`import.meta.url` are rewritten even in a string. Libraries, which are imported by a bare name such as "preact", stay
separate files.
"""

import graphlib
import posixpath
import re
from collections.abc import Mapping
from dataclasses import dataclass

SUPPORTED = (
    'import { a, b as c } from "./x.js"; import a from "library"; import "./x.js", all before any code; '
    'import("./x.js"); import.meta.url; '
    "export function, export async function, export class and export const, each with one name"
)

_IMPORT = re.compile(r'^import (?:(?:\{(?P<names>[\w\s,]*)\}|(?P<default>\w+)) from )?"(?P<path>[^"]+)";', re.MULTILINE)
_HEADER = re.compile(rf"(?:\s|//.*|/\*[\s\S]*?\*/|{_IMPORT.pattern})*", re.MULTILINE)  # before a module's code
_DYNAMIC_IMPORT = re.compile(r'(?<![$\w])import\(\s*"(?P<path>[^"]+)"\s*\)')
# `export let` is missing on purpose: importers get a copy of each value, and would not see an assignment.
_EXPORT = re.compile(r"^export (?=(?:(?:async )?function\*?|class|const) (\w+))", re.MULTILINE)
_UNSUPPORTED = re.compile(r"^(?:import|export)\b.*|(?<![$\w])import(?:\(|\.meta).*", re.MULTILINE)

_LOADER = """\
const $base = import.meta.url;
const $modules = new Map();
const $started = new Map();
function $import(name) {
  if (!$started.has(name)) $started.set(name, $modules.has(name) ? $modules.get(name)() : import(name));
  return $started.get(name);
}
"""


@dataclass(frozen=True, slots=True)
class _Module:
    """A module that was rewritten as the body of a function.

    Attributes:
        imports: the names that its import statements take from each of our own modules.
    """

    body: str
    imports: dict[str, set[str]]
    exports: list[str]


def join_modules(sources: Mapping[str, str], entry: str) -> str:
    """Return one module that does what importing `entry` does. It must be served from the folder that holds them all.

    Args:
        sources: the text of each module, by its path, such as "log/feed.js".
        entry: the path of the module to run.

    Raises:
        ValueError: if a module uses an unsupported form, imports something that does not exist, or is part of a cycle.
    """
    modules = {path: _rewrite(path, sources) for path in sources}
    for path, module in modules.items():
        for imported, names in module.imports.items():
            if missing := names.difference(modules[imported].exports):
                raise ValueError(f"{path} imports {', '.join(sorted(missing))}, which {imported} does not export")
    try:
        graphlib.TopologicalSorter({path: module.imports for path, module in modules.items()}).prepare()
    except graphlib.CycleError as error:
        # The modules of a cycle would wait for each other forever.
        cycle = ", ".join(error.args[1][1:])
        raise ValueError(f"{cycle} import each other; move what they share into another module") from None

    definitions = (
        f'$modules.set("{path}", async () => {{\n{module.body}\nreturn {{ {", ".join(module.exports)} }};\n}});\n'
        for path, module in modules.items()
    )
    return f'{_LOADER}{"".join(definitions)}await $import("{entry}");\n'


def _rewrite(path: str, sources: Mapping[str, str]) -> _Module:
    imports: dict[str, set[str]] = {}

    def resolve(specifier: str) -> str:
        if not specifier.startswith("."):
            return specifier
        target = posixpath.normpath(posixpath.join(posixpath.dirname(path), specifier))
        if target not in sources:
            raise ValueError(f"{path} imports {specifier}, which does not exist")
        return target

    def rewrite_import(statement: re.Match[str]) -> str:
        target = resolve(statement["path"])
        names = f"default as {statement['default']}" if statement["default"] else statement["names"] or ""
        if target in sources:
            imports.setdefault(target, set()).update(name.split()[0] for name in names.split(",") if name.strip())
        return f'const {{{names.replace(" as ", ": ")}}} = await $import("{target}");'

    body = _HEADER.sub(lambda header: _IMPORT.sub(rewrite_import, header[0]), sources[path], count=1)
    body = _DYNAMIC_IMPORT.sub(lambda call: f'$import("{resolve(call["path"])}")', body)
    body = body.replace("import.meta.url", f'new URL("{path}", $base).href')
    exports = _EXPORT.findall(body)
    body = _EXPORT.sub("", body)
    if unsupported := _UNSUPPORTED.search(body):
        raise ValueError(f"{path} has `{unsupported[0]}`, which cannot be joined; use one of: {SUPPORTED}")
    return _Module(body, imports, exports)
