"""Adds the collector, the installer and the light command line to the package `threefold-client` when it is built.

Those lie beside this folder, and import each other and the client by relative names such as `..client.connection`. So
they are copied, together with the client, into `threefold/_programs`, which takes the place of `scripts`.
"""

import shutil
import tempfile
from pathlib import Path
from typing import Any

FOLDERS = ("client", "collector", "installer", "light_cli", "machine")
NEEDS_SERVER = ("installer/host", "installer/invitations", "installer/migrations", "installer/secret_rotation")


def copy_programs(scripts: Path, target: Path) -> None:
    """Copy the parts of the folder `scripts` that work without the server into a new package at `target`."""

    def left_out(folder: str, names: list[str]) -> list[str]:
        """Return those of a folder's entries that `copytree` must not copy."""
        paths = (Path(folder, name) for name in names)
        return [path.name for path in paths if not _is_needed(path, scripts)]

    for name in FOLDERS:
        shutil.copytree(scripts / name, target / name, ignore=left_out)
    (target / "__init__.py").touch()


def _is_needed(path: Path, scripts: Path) -> bool:
    """Check whether a file or folder below `scripts` belongs in the client's package.

    Python packages, modules and systemd's unit files do, except for this build hook and what needs the server.
    """
    if path.relative_to(scripts).as_posix() in NEEDS_SERVER or path.name == Path(__file__).name:
        return False
    is_package = (path / "__init__.py").is_file()  # unlike the `build` or `.venv` of whoever builds the wheel
    return is_package or path.suffix == ".py" or "units" in (path.name, path.parent.name)


def get_build_hook() -> type:
    """Return the class of the hook. Hatchling calls this, and is installed only while a package is built."""
    from hatchling.builders.hooks.plugin.interface import BuildHookInterface  # noqa: PLC0415

    class ProgramsHook(BuildHookInterface):  # type: ignore[misc]
        """Hatchling calls this before and after it builds a wheel or a source distribution."""

        def initialize(self, version: str, build_data: dict[str, Any]) -> None:  # noqa: ARG002
            """Have the build include a temporary copy of the programs as the package `_programs`."""
            self._staging = tempfile.TemporaryDirectory()
            if not Path(self.root, "_programs").is_dir():  # A source distribution has the copies already.
                copy_programs(Path(self.root).parent, Path(self._staging.name))
                build_data["force_include"][self._staging.name] = "_programs"

        def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:  # noqa: ARG002
            self._staging.cleanup()

    return ProgramsHook
