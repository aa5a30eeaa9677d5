"""Finds the files that match patterns, and their rotated copies."""

import fnmatch
import glob
import os
import re
import time
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import NamedTuple

from .reports import Reports

RECENT_NS = 2 * 10**9  # a folder that changed so lately may change again within the same tick of its clock

_Families = dict[str, list[os.DirEntry[str]]]
_COMPRESSION = re.compile(r"\.(?:gz|bz2|xz|zst)$")
_DATE = r"[-_.]\d{4}-?\d\d-?\d\d[-_.T:\d]*"
_INFIX = re.compile(rf"(?<=.)(?:\.\d+|{_DATE})(?=\.[a-z]+$)")
_SUFFIX = re.compile(rf"(?<=.)(?:\.\d+|{_DATE}|\.old|\.bak)$")


class Name(NamedTuple):
    """How a file was found.

    Attributes:
        path: without symbolic links.
        family: its path before any rotation, such as app.log for app.log.2.gz.
        label: the path that its records get.
        pattern: matches the path or the family.
        is_matched: the pattern matches the path itself.
    """

    path: str
    family: str
    label: str
    pattern: str
    is_matched: bool

    @property
    def is_rotated(self) -> bool:
        return self.path != self.family


class Listing:
    """Lists the files of absolute `patterns`, without those whose path or name matches one of `excluded`."""

    def __init__(self, patterns: Sequence[str], excluded: Sequence[str], reports: Reports) -> None:
        self._patterns, self._reports = patterns, reports
        self._is_excluded = re.compile("|".join(map(fnmatch.translate, excluded)) or "(?!)").match
        self._folders: dict[str, int | None] = {}  # their modification times; None if that proves nothing
        self._is_first = True

    def has_changed(self) -> bool:
        """True if a file may have come or gone in a folder of the last listing."""
        return any(_modified_ns(folder) != modified_ns for folder, modified_ns in self._folders.items())

    def names(self) -> list[Name]:
        self._folders, names = {}, list[Name]()
        scanned: dict[str, _Families] = {}
        for pattern in self._patterns:
            count = len(names)
            folders, wanted = os.path.split(f"{pattern}/*" if pattern.endswith("/**") else pattern)
            self._families(os.path.dirname(re.split(r"[*?[]", pattern)[0]), scanned)
            for folder in glob.glob(os.path.join(folders, ""), recursive=True):
                names += self._in_folder(os.path.normpath(folder), wanted, pattern, scanned)
            if self._is_first and count == len(names):
                self._reports.warn(f"no file matches {pattern} yet")
        self._is_first = False
        return [name for name in names if not any(map(self._is_excluded, _spellings(name)))]

    def _in_folder(self, folder: str, wanted: str, pattern: str, scanned: dict[str, _Families]) -> Iterator[Name]:
        real, shown = os.path.join(os.path.realpath(folder), ""), os.path.join(folder, "")
        matches = re.compile(("" if wanted.startswith(".") else r"(?!\.)") + fnmatch.translate(wanted)).match
        for family, entries in self._families(folder, scanned).items():
            is_family_matched = matches(family)
            for entry in entries:
                is_matched = bool(matches(entry.name))
                if is_matched and entry.is_symlink():  # its target is rotated in another folder, as in Kubernetes
                    parent, name = os.path.split(target := os.path.realpath(entry.path))
                    yield Name(target, os.path.join(parent, unrotated(name)), entry.path, pattern, is_matched=True)
                    for copy in self._families(parent, scanned).get(name, ()):
                        yield Name(copy.path, target, entry.path, pattern, is_matched=copy.name == name)
                elif is_matched or is_family_matched or matches(uncompressed(entry.name)):
                    label = uncompressed(entry.name) if is_matched or not is_family_matched else family
                    yield Name(real + entry.name, real + family, shown + label, pattern, is_matched)

    def _families(self, folder: str, scanned: dict[str, _Families]) -> _Families:
        """The entries of a folder by their names before rotation. Each folder is scanned once for a listing."""
        if folder not in scanned:
            families = scanned[folder] = {}
            modified_ns = _modified_ns(folder)
            self._folders[folder] = modified_ns if abs(time.time_ns() - modified_ns) > RECENT_NS else None
            try:
                with os.scandir(folder) as entries:
                    for entry in entries:
                        families.setdefault(unrotated(entry.name), []).append(entry)
            except FileNotFoundError:
                pass
            except OSError as error:
                self._reports.unreadable(folder, error)
        return scanned[folder]


@lru_cache(maxsize=16_384)
def unrotated(name: str) -> str:
    """`app.log` for `app.log.1`, `app.log-20261124.gz`, `app.1.log` and `app-2026-11-24.log`."""
    family, count = _SUFFIX.subn("", uncompressed(name), count=1)
    return family if count else _INFIX.sub("", family, count=1)


def uncompressed(name: str) -> str:
    return _COMPRESSION.sub("", name)


def _spellings(name: Name) -> tuple[str, ...]:
    return name.path, name.label, name.family, name.path.rpartition("/")[2], name.family.rpartition("/")[2]


def _modified_ns(folder: str) -> int:
    try:
        return os.stat(folder).st_mtime_ns
    except OSError:
        return 0
