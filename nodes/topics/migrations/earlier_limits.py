"""Imports the retention limits that were in force under release 0.3.0 or earlier as those of the other hosts."""

import asyncio
import contextlib
from pathlib import Path

from nodes.topics import remembered_host_settings
from nodes.topics.agreed_retention_limits import Agreement


async def import_earlier_limits(agreement: Agreement, path: Path) -> None:
    """Import the file that `threefold serve` may have left at `path`, and delete it once the journal has its limits."""
    try:
        earlier = remembered_host_settings.from_stored(await asyncio.to_thread(path.read_text, "utf-8"))
    except (OSError, ValueError):
        return
    if await agreement.assume(earlier):
        with contextlib.suppress(OSError):
            await asyncio.to_thread(path.unlink)
