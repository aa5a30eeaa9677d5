"""Tests of the structure: who may import whom."""

import ast
import re
import shutil
import subprocess
import sys
from collections import Counter, defaultdict
from functools import cache

from scripts.launcher.processes import ROOT

PACKAGES = ("common", "facade", "nodes", "registry", "scripts")
CLIENT = "scripts/client/"  # programs import it as `threefold`, so it knows nothing of the project, by relative imports
HOME_OF = {  # the one subpackage that imports each of these libraries
    "zmq": ("common/rpc/",),
    "falcon": ("facade/api/", "facade/app.py"),
    "hazelcast": ("nodes/hazelcast/",),
    "waitress": ("facade/server/",),
}

STORAGE = "nodes/storage/"
EARLIER_NAMES = {ROOT / CLIENT / "api.py", ROOT / STORAGE / "sqlite.py"}  # for other programs; they import upwards
STORAGE_LAYERS = ("values", "db", "segments", "log", "write", "read", "maintenance", "journal", "sqlite", "archive")


@cache
def imports():
    """(file, imported module) for the whole product."""
    return list(_imports())


def _imports():
    for package in PACKAGES:
        for path in {*(ROOT / package).rglob("*.py")} - EARLIER_NAMES:
            for node in ast.walk(ast.parse(path.read_text())):
                names = [alias.name for alias in node.names] if isinstance(node, ast.Import) else []
                if isinstance(node, ast.ImportFrom) and node.level:
                    assert path.is_relative_to(ROOT / CLIENT), f"{path}: relative import"
                elif isinstance(node, ast.ImportFrom):
                    names = [str(node.module)]
                    if node.module in PACKAGES:
                        names = [f"{node.module}.{alias.name}" for alias in node.names]
                yield from ((path.relative_to(ROOT).as_posix(), name) for name in names)


def test_each_library_is_imported_in_one_subpackage():
    """ZeroMQ, Falcon, Hazelcast and waitress are imported in one subpackage each."""
    elsewhere = [
        (file, name) for file, name in imports() if not file.startswith(HOME_OF.get(name.partition(".")[0], ("",)))
    ]

    assert [] == elsewhere


def part(module):
    """The folder or module directly below a package to which a module belongs."""
    return ".".join(module.split(".")[:2])


def in_cycles(edges):
    """What is left of some (importer, imported) pairs without those that lead into no cycle."""
    below = defaultdict(set)
    for above, found in edges:
        if above != found:
            below[above].add(found)
    while leaves := [one for one in {*below} if not below[one] & {*below}]:
        for leaf in leaves:
            del below[leaf]
    return below


def module_of(file):
    """The name by which a file is imported."""
    return file.removesuffix(".py").replace("/", ".")


def storage_imports():
    """(module, imported module) within nodes.storage, also for modules that are imported from their package."""
    for path in (ROOT / STORAGE).rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.ImportFrom) and node.module.startswith("nodes.storage"):
                is_package = (ROOT / node.module.replace(".", "/")).is_dir()
                for name in [f"{node.module}.{alias.name}" for alias in node.names] if is_package else [node.module]:
                    yield module_of(path.relative_to(ROOT).as_posix()), name


def files_with(pattern):
    """The files of the product in which a regular expression matches."""
    paths = (path for package in PACKAGES for path in (ROOT / package).rglob("*.py"))
    return {path.relative_to(ROOT).as_posix() for path in paths if re.search(pattern, path.read_text())}


def test_imports_run_in_one_direction():
    """No two parts of a package import each other, not even through others: each can be read after those below it."""
    edges = [(part(module_of(file)), part(name)) for file, name in imports() if name.startswith(PACKAGES)]

    assert {} == in_cycles((above, found) for above, found in edges if "." in found)


def test_storage_has_layers():
    """Each module of nodes.storage imports only from its own layer and those below, and no modules form a cycle."""

    def layer(module):
        return STORAGE_LAYERS.index(module.split(".")[2])

    assert [] == [(above, found) for above, found in storage_imports() if layer(found) > layer(above)]
    assert {} == in_cycles(storage_imports())


def test_messages_are_read_through_the_log():
    """No layer above `log` queries the tables that say which messages are visible."""
    found = files_with(r"(FROM|INTO|UPDATE|JOIN) +(messages|blocks|segments|segment_\w+|spans|hours)\b")

    assert {"db", "segments", "log"} == {file.removeprefix(STORAGE).partition("/")[0] for file in found}


def test_one_class_owns_visibility_and_sums():
    """LogWriter alone changes rows, hourly sums and the catalog; the schema converts earlier formats."""
    writers = files_with(r"(INTO|UPDATE|DELETE FROM) +(messages|hours)\b|\bcatalog\.(add|drop|set_|mark_)\w*\(")

    assert {f"{STORAGE}log/writer.py", f"{STORAGE}db/schema.py"} == writers


def test_no_class_name_stands_twice():
    """One word is one thing: two classes of the product never share a name."""
    classes = Counter(
        node.name
        for package in PACKAGES
        for path in (ROOT / package).rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.ClassDef) and not path.is_relative_to(ROOT / CLIENT)
    )

    assert {} == {name: count for name, count in classes.items() if count > 1}


def test_facade_nodes_and_registry_know_only_common():
    """The parts talk over the wire, not through imports; common knows none of them."""
    for file, name in imports():
        part, imported = file.partition("/")[0], name.partition(".")[0]
        if part != "scripts" and imported in PACKAGES:
            assert imported in (part, "common"), f"{file} imports {name}"


def test_the_python_client_needs_urllib3_alone():
    """Programs that have nothing else of this project use it. msgspec is optional."""
    found = {name.partition(".")[0] for file, name in imports() if file.startswith(CLIENT)}

    assert {"urllib3", "msgspec"} == found - sys.stdlib_module_names


def test_what_decides_has_neither_io_nor_clock_nor_chance():
    """The replication core and the in-sync registry are state machines, which the simulator runs as they are."""
    pure = ("nodes/replication/core/", "registry/in_sync.py")
    outside = {"asyncio", "os", "random", "secrets", "socket", "structlog", "threading", "time", "uuid"}

    assert [] == [(file, name) for file, name in imports() if file.startswith(pure) and name in outside]


def test_the_top_level_is_what_was_agreed():
    """The agreed folders and files exist, and git tracks no others. Without git, any other file counts as untracked."""
    agreed = {
        *PACKAGES,
        "tests",
        "docs",
        "config.toml",
        "README.md",
        "pyproject.toml",
        "Makefile",
        "LICENSE",
        "CHANGELOG.md",
    }

    tracked = set()
    if (ROOT / ".git").exists() and shutil.which("git"):
        command = ["git", "--git-dir", ".git", "ls-files", "-z"]  # works in another user's checkout, too
        paths = subprocess.check_output(command, cwd=ROOT, text=True).split("\0")
        tracked = {path.partition("/")[0] for path in paths if path and not path.startswith(".")}

    assert agreed <= {path.name for path in ROOT.iterdir()}
    assert tracked <= agreed
