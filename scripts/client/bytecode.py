"""Keeps root from leaving `.pyc` files in a user's installation, as `sudo threefold` would.

pipx and uv run as the user, and could not upgrade or remove an installation that has root's files in it.
"""

import os
import sys
from contextlib import suppress
from pathlib import Path


def keep_out_of_users_installation() -> None:
    """If root runs a user's installation, stop writing bytecode, and delete what root has already written.

    Python caches a module before it runs it, so no code of ours is early enough to prevent that. It has also cached the
    modules of .pth files, and of the standard library if the interpreter is the user's, too.
    """
    if sys.platform == "win32" or os.geteuid() != 0 or not _belongs_to_user(Path(__file__).parent):
        return
    sys.dont_write_bytecode = True
    os.environ["PYTHONDONTWRITEBYTECODE"] = "1"  # for child processes

    cached_files = (getattr(module, "__cached__", None) for module in list(sys.modules.values()))
    for folder in {Path(file).parent for file in cached_files if file}:
        is_cache_folder = folder.name == "__pycache__" and not folder.is_symlink()
        if is_cache_folder and _belongs_to_user(folder.parent):
            _delete_roots_bytecode(folder)


def _delete_roots_bytecode(folder: Path) -> None:
    """Delete the `.pyc` files that root owns in a cache folder, and the folder itself if root has created it."""
    with suppress(OSError):  # The folder may be missing or read-only.
        for file in folder.glob("*.pyc"):
            if not _belongs_to_user(file):
                file.unlink(missing_ok=True)
        if not _belongs_to_user(folder):
            folder.rmdir()


def _belongs_to_user(path: Path) -> bool:
    """True if a path exists, and its owner is not root."""
    try:
        return path.stat().st_uid != 0
    except OSError:
        return False
