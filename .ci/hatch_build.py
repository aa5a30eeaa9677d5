"""Makes the extra `source-maps` a dependency of Threefold's wheel, if this platform has a wheel of its library.

Elsewhere the library would have to be compiled with Rust, and Threefold must install without it. A marker in
pyproject.toml cannot say this alone, because markers do not tell glibc from musl.
"""

import platform
import sys
from typing import Any

MACHINES = ("x86_64", "aarch64", "arm64")
OLDEST_GLIBC = (2, 28)
# The wheel may be installed on another machine than the one that has built it.
MARKER = " or ".join(f"platform_machine == '{machine}'" for machine in MACHINES)


def has_wheel(system: str, libc: tuple[str, str]) -> bool:
    """Check whether `symbolic` has wheels for a `sys.platform`, with the name and version of its C library."""
    name, version = libc
    if name == "glibc":
        return tuple(map(int, version.split(".")[:2])) >= OLDEST_GLIBC
    return system == "darwin"


def get_build_hook() -> type:
    """Return the class of the hook. Hatchling calls this, and is installed only while a package is built."""
    from hatchling.builders.hooks.plugin.interface import BuildHookInterface  # noqa: PLC0415

    class SourceMapsHook(BuildHookInterface):  # type: ignore[misc]
        """Hatchling calls this before it builds a wheel."""

        def initialize(self, version: str, build_data: dict[str, Any]) -> None:  # noqa: ARG002
            if has_wheel(sys.platform, platform.libc_ver()):
                requirements = self.metadata.core.optional_dependencies["source-maps"]
                build_data["dependencies"] += [f"{requirement}; {MARKER}" for requirement in requirements]

    return SourceMapsHook
