"""Earlier versions of the product, from the history of this repository."""

import compileall
import lzma
import os
import subprocess
import tempfile
from pathlib import Path

from common.query.conditions.condition_tree import And, HasElement, InNetwork, Not, Or, Regex
from scripts.launcher.background_processes import ROOT, start

RELEASES = {  # The first three all report themselves as 0.1.0.
    "0.0.1": "db34e4d",
    "0.0.2": "50c0d90",
    "0.1.0": "b5032b9",
    "0.2.0": "4a33425",
    "0.3.0": "7f07e3c2",
    "0.4.0": "02387516",
    "0.5.0": "658bf219",
    "0.6.0": "8aca96bf",
    "0.7.0": "5939ea74",
    "0.8.0": "1cf41a83",
    "0.9.0": "a5a5206e",
    "0.10.0": "5b569b7d9",
    "0.11.0": "295734112",
}
PREVIOUS = list(RELEASES.values())[-1]  # This release runs beside it, and rolls back to it.
COMPILED = ROOT / "build/releases"
EARLIER = ROOT / "tests/unit/nodes/storage/earlier"  # journals that earlier versions have made


def newest_changes():
    """The first section of the changelog, which says how this release differs from the previous one."""
    return (ROOT / "CHANGELOG.md").read_text("utf-8").split("\n## ")[1]


def checkout_of(commit, folder):
    """A folder below `folder` with the files of a commit; they run with the libraries of this version."""
    (made := folder / commit).mkdir()
    subprocess.run(["tar", "-xf", _compiled_archive(commit)], cwd=made, check=True)
    return made


def _compiled_archive(commit):
    """A tar file of a commit with its bytecode, without which each process of a cluster would compile the product."""
    name = subprocess.check_output(["git", "rev-parse", commit], cwd=ROOT, text=True).strip()
    if not (archive := COMPILED / f"{name}.tar").exists():
        COMPILED.mkdir(parents=True, exist_ok=True)
        draft = archive.with_suffix(f".{os.getpid()}")  # another process may make the same one
        with tempfile.TemporaryDirectory() as folder:
            sources = subprocess.check_output(["git", "archive", name], cwd=ROOT)
            subprocess.run(["tar", "-x"], cwd=folder, input=sources, check=True)
            for package in ("common", "facade", "nodes", "registry", "scripts"):
                compileall.compile_dir(Path(folder, package), quiet=2)
            subprocess.run(
                ["tar", "-cf", draft, *(path.name for path in Path(folder).iterdir())], cwd=folder, check=True
            )
        draft.replace(archive)
    return archive


def start_unready(cluster, spec, checkout=ROOT):
    """Start a process of a cluster from a checkout, without waiting until it is ready."""
    log = cluster.folder / f"logs/{spec.name}.log"
    start(spec.arguments, log, environ=os.environ, within=("env", f"--chdir={checkout}"))


def unpack(version, path):
    """Write a file that a version has left to a path."""
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(lzma.decompress((EARLIER / f"{version}.sqlite.xz").read_bytes()))


def with_regexes(condition):
    """A condition as rules stored it up to 0.5.0, with regular expressions for elements and networks."""
    match condition:
        case Not(operand):
            return Not(with_regexes(operand))
        case And(operands) | Or(operands):
            return type(condition)(tuple(map(with_regexes, operands)))
        case HasElement() | InNetwork():
            return Regex(condition.subject, condition.expression)
    return condition
