"""Programs that write numbered lines to logs, and rotate them in the ways that real tools do, in visible steps."""

import bz2
import gzip
import lzma
import os
import string
import time
from datetime import UTC, datetime

BANNER = [f"option {letter * 200} is off" for letter in "abcdefg"]  # longer than the sample of a file's start
COMPRESSORS = {".gz": gzip.compress, ".bz2": bz2.compress, ".xz": lambda data: lzma.compress(data, preset=0)}


class Log:
    """One log, whose methods ending in `_steps` yield in each state that a collector may see.

    Attributes:
        copies: the rotated files, oldest first.
        may_write: false while a write would be lost by the rotation itself.
    """

    def __init__(self, path, chance, *, suffix, banner, is_seen):
        self.path, self.copies, self.may_write = path, [], True
        self._chance, self._suffix, self._banner = chance, suffix, banner
        self._is_seen = is_seen
        self._steps, self._count = iter(()), 0
        path.touch()

    def write(self):
        """Append some lines, and return them. Each file may start with the same banner."""
        texts = [self._line() for _ in range(self._chance.randint(1, 4))]
        if not self.path.stat().st_size:
            texts = self._banner + texts
        with self.path.open("a") as file:
            file.write("\n".join([*texts, ""]))
        return texts

    def step(self):
        """Do the next step of a rotation, or choose the next one."""
        if next(self._steps, "ended") == "ended":
            rotations = (self._rename, self._link, self._copy_and_truncate, self._compress, self._back_up, self._shift)
            self._steps = self._chance.choice(rotations)()

    def finish(self):
        list(self._steps)

    def _line(self):
        self._count += 1
        padding = "x" * self._chance.choice([1, 700])
        return f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%f}1Z INFO {self.path.stem}-{self._count} {padding}"

    def _new_name(self):
        name = "".join(self._chance.choices(string.ascii_lowercase + string.digits + "-_", k=8))
        return self.path.with_name(f"{self._chance.choice(['', self.path.stem])}{name}{self._suffix}")

    def _rename(self):
        self.copies.append(self.path.rename(self._new_name()))
        yield from self._reopen()

    def _link(self):
        self.copies.append(copy := self._new_name())
        copy.hardlink_to(self.path)
        yield
        self.path.unlink()
        yield from self._reopen()

    def _reopen(self):
        self.may_write = False
        yield
        self.path.touch()
        self.may_write = True

    def _copy_and_truncate(self):
        self.may_write = False
        self.copies.append(copy := self._new_name())
        yield from _written_in_steps(copy, self.path.read_bytes())
        os.truncate(self.path, 0)
        self.may_write = True

    def _compress(self):
        plain = [copy for copy in self.copies if copy.suffix not in COMPRESSORS]
        if plain:
            copy, (suffix, compress) = self._chance.choice(plain), self._chance.choice(list(COMPRESSORS.items()))
            archive = self._new_name()
            archive = archive.with_name(archive.name + suffix)
            yield from _written_in_steps(archive, compress(copy.read_bytes()))
            if self._chance.random() < 0.5:
                os.utime(archive, ns=(time.time_ns(), copy.stat().st_mtime_ns))
            copy.unlink()
            self.copies[self.copies.index(copy)] = archive

    def _back_up(self):
        """Under an unrelated name, the backup of a log that no collector has seen could be the log of a worker."""
        if self._is_seen():
            yield from _written_in_steps(self._new_name(), self.path.read_bytes())

    def _shift(self):
        """Each copy takes the name of the previous one, and the newest name becomes free."""
        plain = [index for index, copy in enumerate(self.copies) if copy.suffix not in COMPRESSORS]
        name = self._new_name()
        for index in plain:
            old_name = self.copies[index]
            self.copies[index], name = old_name.rename(name), old_name
            yield


def _written_in_steps(path, data):
    """The first step writes one byte, and the second up to the middle."""
    for part in (data[:1], data[1 : len(data) // 2], data[max(1, len(data) // 2) :]):
        with path.open("ab") as file:
            file.write(part)
        yield
