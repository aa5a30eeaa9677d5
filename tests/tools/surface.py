"""Finds the public surface in the code.

At a release, `python -m tests.tools.surface` writes the part of it that the manual shows into surface.txt.
"""

import ast
import importlib
import inspect
import json
import re
import textwrap

import click
import msgspec

from common import config
from facade import openapi
from facade.feature_wiring import ROUTES
from scripts import client
from scripts.command_line import program as cli
from scripts.launcher.background_processes import ROOT

FILE = ROOT / "tests" / "tools" / "surface.txt"
PACKAGES = ("common", "facade", "nodes", "registry", "scripts")
COLUMNS = 120
FIELDS = "**fields"  # marks a method whose other keywords are fields
BLOCK = re.compile(r"^## (.+)\n((?:(?!## |```).*\n)*)```text\n((?:(?!```).*\n)*)```$", re.MULTILINE)


def listed(page):
    """The surface on a page: for each heading with a block of text, its names, each with its parts."""
    return {heading: _parsed(block) for heading, _, block in BLOCK.findall(page)}


def present():
    """The surface of the code, in the same form."""
    document = json.loads(openapi.description())
    constants = _constants()
    variables = [text for text in constants if re.fullmatch("(THREEFOLD|FACADE)_[A-Z_]*[A-Z]", text)]
    return {
        "HTTP": dict(_operations(document)) | dict(_operations_with_keys()),
        "JSON": dict(_objects(document)),
        "Commands": dict(_programs()),
        "Configuration": {
            f"[{table}]": [key.encode_name for key in msgspec.structs.fields(kind)]
            for table, kind in config.all_tables().items()
        }
        | {"environment": variables},
        "Metrics": {"metrics": [text for text in constants if re.fullmatch("threefold_[a-z_]+", text)]},
        "Python": dict(_python()),
    }


def shown(found):
    """The part of a surface that the manual shows.

    The manual refers to the OpenAPI document, to `--help` and to Python's `help`, so it shows all that these list.
    """
    pages = [ROOT / "README.md", *(path for path in (ROOT / "docs").rglob("*") if path.is_file())]
    manual = "\n".join(page.read_text("utf-8", "ignore") for page in pages)

    def is_shown(command):
        program = command.removeprefix("python -m ")
        return command.startswith("threefold") or _has_name(manual, command) or f'"{program}"' in manual

    def shown_parts(names):
        return {name: [part for part in parts if _has_name(manual, part)] for name, parts in names.items()}

    return found | {
        "Commands": {name: parts for name, parts in found["Commands"].items() if is_shown(name)},
        "Configuration": shown_parts(found["Configuration"]),
        "Metrics": shown_parts(found["Metrics"]),
    }


def missing(promised, found, changes):
    """Each name and part of one surface that another lacks, unless the `changes` name it between backticks."""
    named = " ".join(re.findall(r"`[^`]+`", " ".join(changes.split())))
    lacking = []
    for heading, names in promised.items():
        for name, parts in names.items():
            if name in found[heading]:
                lacking += [(name, part) for part in parts if part not in found[heading][name]]
            else:
                lacking.append((name, ""))
    return [f"{name} {part}".strip() for name, part in lacking if not _has_name(named, _spelling(part or name))]


def shadowing(promised, found):
    """The new keywords of methods that take fields as keywords."""
    return [
        f"{name} {part}"
        for name, parts in promised["Python"].items()
        if FIELDS in parts
        for part in found["Python"].get(name, ())
        if part.endswith("=") and part not in parts
    ]


def rewritten(page, found):
    """A page with the names of a surface in its blocks."""

    def with_names(match):
        heading, introduction, _block = match.groups()
        lines = (f"{name}: {' '.join(parts)}" if parts else name for name, parts in found[heading].items())
        filled = (textwrap.fill(line, COLUMNS, subsequent_indent="    ", break_on_hyphens=False) for line in lines)
        return f"## {heading}\n{introduction}```text\n" + "".join(f"{line}\n" for line in filled) + "```"

    return BLOCK.sub(with_names, page)


def _has_name(text, name):
    """True if the text has the whole name. That of a metric may have a suffix of Prometheus."""
    return bool(re.search(rf"(?<![\w-]){re.escape(name)}(_total|_bucket|_count|_sum)?(?![\w-])", text))


def _spelling(name):
    """How a document writes a name: `Client.send` for `threefold.Client.send()`, `text` for `1.text` and `text=`."""
    return re.sub(r"^threefold\.|^\d+\.|=$|\(\)$", "", name)


def _parsed(block):
    lines = (line.partition(": ") for line in block.replace("\n    ", " ").splitlines())
    return {name: parts.split() for name, _, parts in lines}


def _sources():
    return sorted(path for package in PACKAGES for path in (ROOT / package).rglob("*.py"))


def _constants():
    """The string constants of files that name a variable or a metric. Some metrics need an archive or a map."""
    texts = (path.read_text() for path in _sources())
    trees = (ast.parse(text) for text in texts if re.search("[\"'](THREEFOLD|FACADE|threefold)_", text))
    nodes = (node for tree in trees for node in ast.walk(tree))
    return sorted({node.value for node in nodes if isinstance(node, ast.Constant) and isinstance(node.value, str)})


def _operations(document):
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            parameters = [one["name"] for one in operation.get("parameters", ()) if one["in"] != "path"]
            successes = [response for status, response in operation["responses"].items() if status < "400"]
            headers = [name for response in successes for name in response.get("headers", ())]
            types = [name for one in (operation.get("requestBody", {}), *successes) for name in one.get("content", ())]
            parts = [*parameters, *headers, *types, *sorted(operation["responses"])]
            yield f"{method.upper()} {path}", list(dict.fromkeys(part.replace(" ", "") for part in parts))


def _operations_with_keys():
    """The OpenAPI document leaves these out. The route for all other paths only refuses, so it promises nothing."""
    for path, route in ROUTES.items():
        if route.authenticate:
            yield from ((f"{method.upper()} {path}", []) for method in route.operations)


def _objects(document):
    for name, schema in sorted(document["components"]["schemas"].items()):
        yield name, [*schema.get("properties", ()), *map(str, schema.get("enum", ()))]


def _programs():
    yield from _commands("threefold", cli.main)
    for path in _sources():
        if '\nif __name__ == "__main__":' in path.read_text():
            module = ".".join(path.relative_to(ROOT).with_suffix("").parts)
            name = f"python -m {module.removesuffix('.__main__')}"
            main = getattr(importlib.import_module(module), "main", None)
            yield from (
                _commands(name, main) if isinstance(main, click.Command) and main is not cli.main else [(name, [])]
            )
    for path in sorted((ROOT / "scripts").glob("*.sh")):
        yield f"scripts/{path.name}", []


def _commands(name, command):
    if isinstance(command, cli.LazyCommand):
        command = command.load()
    parts = []
    for parameter in command.params:
        if isinstance(parameter, click.Option):
            parts += [*parameter.opts, *parameter.secondary_opts]
            parts += [f"{max(parameter.opts, key=len)}={choice}" for choice in getattr(parameter.type, "choices", ())]
    yield name, parts
    for word, subcommand in sorted(getattr(command, "commands", {}).items()):
        yield from _commands(f"{name} {word}", subcommand)


def _python():
    yield "threefold", list(client.__all__)
    for name in client.__all__:
        value = getattr(client, name)
        if inspect.isfunction(value):
            yield f"threefold.{name}()", _parameters(value)
        elif inspect.isclass(value):
            yield from _class(f"threefold.{name}", value)


def _class(name, kind):
    own = [base for base in reversed(kind.__mro__) if base.__module__.startswith("scripts.")]
    members = {key: value for base in own for key, value in vars(base).items()}
    attributes = [key for base in own for key in inspect.get_annotations(base)]
    attributes += [key for base in own for key in re.findall(r"self\.(\w+) = ", inspect.getsource(base))]
    attributes += [key for key, value in members.items() if isinstance(value, property)]
    yield name, [key for key in dict.fromkeys(attributes) if not key.startswith("_")]
    for key, value in members.items():
        if key == "__init__" and not kind.__dict__.get("__dataclass_fields__"):
            yield f"{name}()", _parameters(value, skipped=1)
        elif inspect.isfunction(value) and not key.startswith("_"):
            yield f"{name}.{key}()", _parameters(value, skipped=1)


def _parameters(function, skipped=0):
    parts = []
    for place, parameter in enumerate(list(inspect.signature(function).parameters.values())[skipped:], 1):
        if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD):
            parts.append(f"{place}.{parameter.name}")
        if parameter.kind in (parameter.KEYWORD_ONLY, parameter.POSITIONAL_OR_KEYWORD):
            parts.append(f"{parameter.name}=")
        if parameter.kind is parameter.VAR_KEYWORD:
            parts.append("**ignored" if parameter.name.startswith("_") else FIELDS)
    return parts


if __name__ == "__main__":
    FILE.write_text(rewritten(FILE.read_text(), shown(present())))
