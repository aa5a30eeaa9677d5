"""Checks that the CPU has the instructions that pyarrow needs, which would otherwise crash the process with SIGILL."""

import ctypes
import os
import re
from pathlib import Path

from common.errors import FatalError

# pyarrow's wheels for x86-64 use these without a check. By their names in /proc/cpuinfo, with their bits in register
# ECX of CPUID leaf 1.
FEATURES = {"ssse3": 9, "sse4_1": 19, "sse4_2": 20, "popcnt": 23}
CPUINFO = Path("/proc/cpuinfo")


def check() -> None:
    """Raise FatalError if this is an x86-64 processor that is known to lack one of the FEATURES."""
    if os.uname().machine != "x86_64":
        return
    missing = _missing_in_cpuid()
    if missing is None:
        missing = missing_in_cpuinfo()
    if missing:
        names = ", ".join(name.upper().replace("_", ".") for name in missing)
        raise FatalError(
            f"this processor lacks {names}, which pyarrow needs to store and search messages. Use a processor of level "
            "x86-64-v2 or newer; for a virtual machine, choose another CPU type, such as `-cpu host` in QEMU"
        )


def missing_in_cpuinfo(path: Path = CPUINFO) -> list[str]:
    """Return the FEATURES that /proc/cpuinfo does not list for the first CPU, or [] if it has no list at all."""
    try:
        with path.open(errors="replace") as lines:
            flags = next((line.split() for line in lines if re.match(r"flags\s*:", line)), None)
    except OSError:
        return []
    return [name for name in FEATURES if flags and name not in flags]


def _missing_in_cpuid() -> list[str] | None:
    """Return the FEATURES that the CPU lacks according to glibc, or None if glibc cannot tell, as before 2.33.

    This is preferred to /proc/cpuinfo, which under an emulator may describe the host's CPU instead.
    """
    leaf = getattr(ctypes.CDLL(None), "__x86_get_cpuid_feature_leaf", None)  # see <sys/platform/x86.h>
    if leaf is None:
        return None
    leaf.restype = ctypes.POINTER(ctypes.c_uint * 4)
    _, _, ecx, edx = leaf(0).contents  # index 0 is leaf 1
    if not edx:  # glibc has not read the leaf, as for a vendor that it does not know
        return None
    return [name for name, bit in FEATURES.items() if not ecx >> bit & 1]
