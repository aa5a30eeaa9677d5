"""The entry point of `threefold` in both wheels, so that it does not matter which of them was installed last."""

import importlib
import sys
from pathlib import Path

from . import bytecode

SERVER_PACKAGES = ("common", "facade", "nodes", "registry", "scripts")


def run() -> None:
    """Run the full command line if the server is installed, else that of the light client, and exit."""
    bytecode.keep_out_of_users_installation()
    folder = _server_folder()
    if folder is None:
        from .__main__ import main  # noqa: PLC0415 (the full command line does not need it)

        sys.exit(main())

    # An application in PYTHONPATH may have packages with the same names. Once ours are imported, their modules are
    # found through them. The folder does not stay first, because it could shadow the standard library.
    sys.path.insert(0, str(folder))
    for package in SERVER_PACKAGES:
        importlib.import_module(package)
    sys.path.remove(str(folder))
    importlib.import_module("scripts.console").run()


def _server_folder() -> Path | None:
    """The folder with the server's packages; None if only the light client is installed."""
    site = Path(__file__).parents[1]
    folders = [site]
    if any(site.glob("threefold-*.dist-info")):  # `pip install --editable` leaves the packages in the checkout.
        folders += map(Path, reversed(sys.path))
    return next((folder for folder in folders if (folder / "scripts/launcher/supervisor.py").is_file()), None)
