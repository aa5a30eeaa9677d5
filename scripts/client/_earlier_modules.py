"""Keeps `threefold.collector`, `threefold.setup` and `threefold.light` importable, which 0.8.0 had in this package.

Their code now lies beside the client: in the server's folder `scripts`, or in `_programs` of the light client. On the
first use of an earlier name, that folder is imported as the package `threefold._earlier`, whose `client` is `threefold`
itself. So those modules raise and accept the classes that the program has imported, and do not depend on the name
`scripts`, which the program may use for a package of its own.
"""

import importlib
import sys
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import ModuleType

PACKAGE = "threefold"
EARLIER = f"{PACKAGE}._earlier"
MOVED_OUT = ("collector", "light", "setup")
_PREFIXES = tuple(f"{PACKAGE}.{name}." for name in (*MOVED_OUT, "_earlier"))


class EarlierModuleImporter:
    """A finder and loader for Python's import system that answers an earlier name with the present module."""

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        """Claim the import of a module under an earlier name, and that of EARLIER. Return None for others."""
        if not f"{name}.".startswith(_PREFIXES):
            return None
        if name == EARLIER:
            spec = ModuleSpec(name, None, is_package=True)
            spec.submodule_search_locations = [str(folder) for folder in _folders()]
            return spec

        from importlib.util import find_spec  # noqa: PLC0415 (slow to import)

        present = _present_name(name)
        if present == name or not (present in sys.modules or find_spec(present)):
            return None
        return ModuleSpec(name, self)  # type: ignore[arg-type]  # importlib.abc.Loader is slow to import

    def create_module(self, _: ModuleSpec) -> None:
        """Let Python create an empty module, which `exec_module` replaces."""

    def exec_module(self, module: ModuleType) -> None:
        """Put the real module in place of the empty one. An import returns whatever `sys.modules` has afterwards."""
        name = module.__name__
        if not name.startswith(EARLIER):
            importlib.import_module(f"{EARLIER}.installer.legacy_names")
        sys.modules[name] = importlib.import_module(_present_name(name))


def install() -> None:
    """Put the importer before Python's own, which would load the modules of a moved package a second time."""
    sys.meta_path.insert(0, EarlierModuleImporter())


def _folders() -> list[Path]:
    """Return the folders that have the programs and `moved_modules`."""
    from .program import PROGRAMS, server_folder  # noqa: PLC0415 (most programs never need it)

    server = server_folder()
    return [server / "scripts", server / "common"] if server else [Path(__file__).with_name(PROGRAMS)]


def _present_name(name: str) -> str:
    """Return the name under which a module is loaded: one below EARLIER, or one of the client itself."""
    table = f"{EARLIER}.moved_modules"
    if name == table:
        return name

    # The table has the names of a checkout, in which the client is `scripts.client`.
    prefix, in_checkout = (EARLIER, "scripts") if name.startswith(EARLIER) else (PACKAGE, "scripts.client")
    present: str = importlib.import_module(table).present_name(in_checkout + name.removeprefix(prefix))
    if f"{present}.".startswith("scripts.client."):
        return PACKAGE + present.removeprefix("scripts.client")
    return EARLIER + present.removeprefix("scripts")
