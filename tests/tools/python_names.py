"""Describes the public names and signatures of some modules, in this version or in an earlier release.

It runs as a program with the folder of the packages as its argument, so it imports nothing of the project. It reads a
JSON object that has, for each module, the names to look up, or null for those that the module defines. It writes one
with the signature of each name and of each member of a class, and leaves out what is missing.
"""

import ast
import importlib
import inspect
import json
import sys
from functools import cache
from pathlib import Path

PACKAGES = ("threefold", "scripts")
REQUIRED = "required"


@cache
def tree_of(module_name):
    return ast.parse(Path(sys.modules[module_name].__file__).read_text())


def defined_names(module):
    """The names in `__all__`, and all other public ones that the module has not merely imported."""
    imports = [node for node in ast.walk(tree_of(module.__name__)) if isinstance(node, ast.Import | ast.ImportFrom)]
    imported = {alias.asname or alias.name for node in imports for alias in node.names}
    names = [name for name, value in vars(module).items() if name not in imported and not inspect.ismodule(value)]
    return [name for name in (*getattr(module, "__all__", ()), *names) if not name.startswith("_")]


def parameters(value):
    """The name, kind and default of each parameter; None for what has no signature. Only a plain default is spelled."""
    try:
        signature = inspect.signature(value)
    except (TypeError, ValueError):
        return None

    def default(parameter):
        if parameter.default is parameter.empty:
            return REQUIRED
        return [parameter.default] if type(parameter.default) in (bool, int, float, str, type(None)) else "other"

    return [(parameter.name, parameter.kind, default(parameter)) for parameter in signature.parameters.values()]


def attributes(owner):
    """The names that a class annotates, or that its methods assign to `self`."""
    classes = [node for node in tree_of(owner.__module__).body if getattr(node, "name", "") == owner.__name__]
    nodes = [node for definition in classes for node in ast.walk(definition) if isinstance(node, ast.Attribute)]
    assigned = [node.attr for node in nodes if isinstance(node.ctx, ast.Store) and ast.unparse(node.value) == "self"]
    return [*inspect.get_annotations(owner), *assigned]


def members(owner):
    """The public attributes and methods that a class has from the project, with their parameters."""
    bases = [base for base in owner.__mro__ if base.__module__.startswith(PACKAGES)]
    for name in (name for base in bases for name in (*attributes(base), *vars(base)) if not name.startswith("_")):
        value = getattr(owner, name, None)
        yield name, parameters(value) if inspect.isroutine(value) else None


def describe(module, names):
    for name in names:
        if hasattr(module, name):
            value = getattr(module, name)
            yield name, parameters(value) if inspect.isfunction(value) or inspect.isclass(value) else None
            if inspect.isclass(value):
                yield from ((f"{name}.{member}", signature) for member, signature in members(value))


if __name__ == "__main__":
    sys.path.insert(0, sys.argv[1])
    described = {}
    for module_name, wanted in json.load(sys.stdin).items():
        try:
            imported_module = importlib.import_module(module_name)
        except ModuleNotFoundError:
            if wanted is None:
                raise
            continue
        names = defined_names(imported_module) if wanted is None else wanted
        described[module_name] = dict(describe(imported_module, names))
    json.dump(described, sys.stdout)
