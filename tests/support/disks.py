"""Damaged files, and small file systems that tests can fill; those need root."""

import contextlib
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
