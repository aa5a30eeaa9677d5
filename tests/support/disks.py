"""Damaged or unreadable files, and small file systems that tests can fill; those need root."""

import contextlib
import ctypes
import shutil

from tests.support.processes import run_command


@contextlib.contextmanager
def small_disk(folder):
    """A new folder on a file system of 40 MB."""
    folder.mkdir()
    run_command("mount", "-t", "tmpfs", "-o", "size=40m,mode=700", "small", str(folder))
    try:
        yield folder
    finally:
        run_command("umount", "--lazy", str(folder))


@contextlib.contextmanager
def unreadable(path):
    """Take all permissions from a file or a folder. Meanwhile root obeys them too, in this thread and in new ones."""
    libc = ctypes.CDLL(None)
    header = (ctypes.c_uint32 * 2)(0x20080522, 0)  # version 3 of capget(2), and this thread
    capabilities = (ctypes.c_uint32 * 6)()
    assert 0 == libc.capget(header, capabilities)
    effective, mode = capabilities[0], path.stat().st_mode
    capabilities[0] &= ~0b110  # CAP_DAC_OVERRIDE and CAP_DAC_READ_SEARCH
    assert 0 == libc.capset(header, capabilities)
    path.chmod(0)
    try:
        yield
    finally:
        capabilities[0] = effective
        libc.capset(header, capabilities)
        path.chmod(mode)


def fill(disk):
    """Take all free space with the file `other`, as another program would."""
    with contextlib.suppress(OSError), (disk / "other").open("ab", buffering=0) as file:
        while file.write(bytes(4_096)):
            pass
    assert 0 == shutil.disk_usage(disk).free


def flip_bit(file, offset, bit=0):
    content = bytearray(file.read_bytes())
    content[offset] ^= 1 << bit
    file.write_bytes(content)
