"""`python -m scripts.prepare`: downloads the Hazelcast jar, and makes an archive that shortens a member's start."""

import asyncio
import tempfile
from collections.abc import Callable
from pathlib import Path

import click

from common.errors import FatalError
from nodes.hazelcast import java_and_jar_lookup, member_process
from scripts.launcher.free_ports import free_addresses

# Making the archive takes 5 s, and minutes beside much other work.
BEFORE_START_S = 30.0  # the time limit if somebody waits for a start
AHEAD_OF_TIME_S = 300.0  # the time limit during an installation
REPORT_S = 10.0  # the interval between progress lines
KEPT_ARCHIVES = 4  # of 42 MB each: other clones and other versions of Java have their own


@click.command()
def main() -> None:
    """Download the Hazelcast jar and build Java's class cache, so that logging nodes start faster. Safe to repeat."""
    runtime = prepare(click.echo, limit_s=AHEAD_OF_TIME_S)
    click.echo(f"ready: Java {runtime.version} in {runtime.home}, {runtime.jar.name}")


def prepare(progress: Callable[[str], object], *, limit_s: float = BEFORE_START_S) -> java_and_jar_lookup.JavaRuntime:
    """Return the Java runtime for Hazelcast, after building its class-data archive if that is missing.

    The archive only makes Java start faster, so a failure to build it in `limit_s` is merely reported to `progress`.

    Raises:
        FatalError: no Java or no jar is available.
    """
    runtime = java_and_jar_lookup.find()
    if not runtime.archive.is_file():
        progress("preparing Java for Hazelcast, once: about 5 s")
        try:
            asyncio.run(_archive_in_time(runtime, progress, limit_s))
        except (FatalError, OSError) as error:
            progress(f"members will start slower, without a class-data archive: {error}")
    return runtime


async def _archive_in_time(
    runtime: java_and_jar_lookup.JavaRuntime, progress: Callable[[str], object], limit_s: float
) -> None:
    """Build the archive, and print a progress line every REPORT_S. Raises FatalError after `limit_s`."""
    building = asyncio.create_task(asyncio.wait_for(_archive(runtime), limit_s))
    await asyncio.wait([building], timeout=REPORT_S)
    while not building.done():
        progress(f"still preparing Java; this step is optional, and is given up after {limit_s:.0f} s")
        await asyncio.wait([building], timeout=REPORT_S)
    try:
        building.result()
    except TimeoutError as error:
        raise FatalError(f"it was not ready after {limit_s:.0f} s; `python -m scripts.prepare` waits longer") from error


async def _archive(runtime: java_and_jar_lookup.JavaRuntime) -> None:
    """Build Java's class data sharing archive, with which a Hazelcast member starts faster.

    It runs one member to list the classes that it loads, and has Java dump these. Only the newest KEPT_ARCHIVES stay.
    """
    runtime.archive.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=runtime.archive.parent) as folder:
        classes, draft = Path(folder) / "classes.list", Path(folder) / "classes.jsa"
        await _list_classes(runtime, classes)
        await _dump_classes(runtime, classes, draft)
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


async def _dump_classes(runtime: java_and_jar_lookup.JavaRuntime, classes: Path, archive: Path) -> None:
    """Let Java write an archive of the listed classes. Raises FatalError if that fails."""
    options = ("-Xshare:dump", f"-XX:SharedClassListFile={classes}", f"-XX:SharedArchiveFile={archive}")
    java = await asyncio.create_subprocess_exec(
        *runtime.command(*options, heap_mb=256),
        stdout=asyncio.subprocess.DEVNULL,
        stderr=asyncio.subprocess.DEVNULL,
        env=java_and_jar_lookup.environment(),
    )
    try:
        if exit_code := await java.wait():
            raise FatalError(f"`java -Xshare:dump` ended with {exit_code}")
    finally:
        if java.returncode is None:  # The time is up.
            java.kill()
            await java.wait()
