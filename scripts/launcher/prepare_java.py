"""`python -m scripts.prepare`: downloads the Hazelcast jar, and makes an archive that shortens a member's start."""

import asyncio
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path

import click

from common.errors import FatalError
from nodes.hazelcast import java_and_jar_lookup, member_process
from scripts.launcher.free_ports import free_addresses

DUMP_S = 300.0  # timeout of `java -Xshare:dump`; 2.6 s measured, over 60 s beside much other work
KEPT_ARCHIVES = 4  # of 42 MB each: other clones and other versions of Java have their own


@click.command()
def main() -> None:
    """Download the Hazelcast jar and build Java's class cache, so that logging nodes start faster. Safe to repeat."""
    runtime = prepare(click.echo)
    click.echo(f"ready: Java {runtime.version} in {runtime.home}, {runtime.jar.name}")


def prepare(progress: Callable[[str], object]) -> java_and_jar_lookup.JavaRuntime:
    """Return the Java runtime for Hazelcast, after building its class-data archive if that is missing.

    The archive only makes Java start faster, so a failure to build it is merely reported to `progress`.

    Raises:
        FatalError: no Java or no jar is available.
    """
    runtime = java_and_jar_lookup.find()
    if not runtime.archive.is_file():
        progress("preparing Java for Hazelcast, once: about 5 s")
        try:
            _archive(runtime)
        except (FatalError, OSError, subprocess.SubprocessError) as error:
            progress(f"members will start slower, without a class-data archive: {error}")
    return runtime


def _archive(runtime: java_and_jar_lookup.JavaRuntime) -> None:
    """Build Java's class data sharing archive, with which a Hazelcast member starts faster.

    It runs one member to list the classes that it loads, and has Java dump these. Only the newest KEPT_ARCHIVES stay.
    """
    runtime.archive.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=runtime.archive.parent) as folder:
        classes, draft = Path(folder) / "classes.list", Path(folder) / "classes.jsa"
        asyncio.run(_list_classes(runtime, classes))
        dump = ("-Xshare:dump", f"-XX:SharedClassListFile={classes}", f"-XX:SharedArchiveFile={draft}")
        command = runtime.command(*dump, heap_mb=256)
        subprocess.run(command, check=True, timeout=DUMP_S, capture_output=True, env=java_and_jar_lookup.environment())
        draft.replace(runtime.archive)
    archives = sorted(runtime.archive.parent.glob("classes-*.jsa"), key=lambda path: path.stat().st_mtime)
    for outdated in archives[:-KEPT_ARCHIVES]:
        outdated.unlink()


async def _list_classes(runtime: java_and_jar_lookup.JavaRuntime, classes: Path) -> None:
    """Start and stop a single Hazelcast member, so that Java writes the names of all loaded classes to `classes`."""
    (address,) = free_addresses(1)
    async with member_process.running_member(
        runtime,
        address=address,
        members=[address],
        cluster_name="threefold-prepare",
        heap_mb=256,
        log_path=classes.with_suffix(".log"),
        options=["-Xshare:off", f"-XX:DumpLoadedClassList={classes}", f"-D{member_process.VALIDATE_SCHEMA}=true"],
    ) as alone:
        await alone.started()
