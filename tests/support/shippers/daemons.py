"""Runs a shipper in the background."""

import contextlib
import subprocess

from tests.support.selection.requirements import SHIPPERS


@contextlib.contextmanager
def daemon(name, *arguments):
    """Run an unpacked Debian program in the foreground."""
    libraries = [*SHIPPERS.glob("usr/lib/*"), *SHIPPERS.glob("lib/*")]
    environ = {"LD_LIBRARY_PATH": ":".join(map(str, libraries))}
    with subprocess.Popen([SHIPPERS / "usr/sbin" / name, *arguments], env=environ) as process:
        try:
            yield
        finally:
            process.kill()
