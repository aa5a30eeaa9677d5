"""The entry point of `threefold` in both wheels, so that it does not matter which of them was installed last."""

import importlib
import sys
from pathlib import Path

from . import bytecode

SERVER_PACKAGES = ("common", "facade", "nodes", "registry", "scripts")
PROGRAMS = "_programs"  # the subpackage in which the light client's wheel has its commands; see hatch_build.py


def run() -> None:
    """Run the full command line if the server is installed, else that of the light client, and exit."""
    bytecode.keep_out_of_users_installation()
    if _import_server():
        importlib.import_module("scripts.console").run()
    else:
        run_light()


def run_light() -> None:
    """Run the command line of the light client, and exit."""
    bytecode.keep_out_of_users_installation()

    # The commands are in `scripts` in a checkout or a full installation. The light client's own package has a copy of
    # them in its subpackage PROGRAMS.
    is_in_scripts = __package__ == "scripts.client"
    package = "scripts" if is_in_scripts or _import_server() else f"{__package__}.{PROGRAMS}"
    sys.exit(importlib.import_module(f"{package}.light_cli.program").main())


def _import_server() -> bool:
    """Import the top-level packages of the server; return False if only the light client is installed."""
    folder = server_folder()
    if folder is None:
        return False
    # An application in PYTHONPATH may have packages with the same names. Once ours are imported, their modules are
    # found through them. The folder does not stay first, because it could shadow the standard library.
    sys.path.insert(0, str(folder))
    for package in SERVER_PACKAGES:
        importlib.import_module(package)
    sys.path.remove(str(folder))
    return True


def server_folder() -> Path | None:
    """The folder with the server's packages; None if only the light client is installed."""
    site = Path(__file__).parents[1]
    folders = [site]
    if any(site.glob("threefold-*.dist-info")):  # `pip install --editable` leaves the packages in the checkout.
        folders += map(Path, reversed(sys.path))
    return next((folder for folder in folders if (folder / "scripts/launcher/supervisor.py").is_file()), None)
