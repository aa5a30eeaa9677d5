"""Lists the files that match the collector's glob patterns, together with their rotated copies.

For the pattern /var/log/app.log, it also lists /var/log/app.log.1 and /var/log/old/app.log.2.gz, with /var/log/app.log
as their label. It goes only by names. Which lines a file holds is decided elsewhere, by its content.
"""

import errno
import fnmatch
import glob
import heapq
import itertools
import math
import os
import re
import stat
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import PurePath
from typing import NamedTuple

from .problem_reports import Reports
from .rotated_names import has_date, has_rotated_name, uncompressed, unrotated

# A folder that has changed within this time may change again without getting a new modification time.
RECENT_NS = 2 * 10**9
MAX_ENTRIES = 100_000  # limit on the files in and below a folder that the search for a copy looks at
MAX_NEIGHBOURS = 10_000  # The limit on the files that this search opens. It prefers those that changed last.
ABSENT_S = 60.0  # A pattern that has had files is not reported sooner, because a rotation leaves none for a moment.

# Several sources may have the same pattern, each with its own exclusions. This suffix keeps such patterns apart.
REPEAT = "\0"

_NO_FOLDER = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)  # a missing path, a file, or a link that leads in a circle
_Entries = list[os.DirEntry[str]]
_OLD_FOLDER = re.compile(r"(?i)old(?:dir|[-_]?logs)?|archive[sd]?|rotated")  # such as the `olddir` of logrotate


class Name(NamedTuple):
    """How a file was found.

    Attributes:
        path: without symbolic links.
        label: the path that its records get, unless it holds a stream that began elsewhere.
        pattern: matches the path, or the name that the file had before a rotation; "" for a mere neighbour.
        is_matched: the pattern matches the path itself.
    """

    path: str
    label: str = ""
    pattern: str = ""
    is_matched: bool = False


class Origin(NamedTuple):
    """What has asked for a pattern: the name of a source in the file of sources, and an option such as --docker."""

    source: str = ""
    option: str = ""


class Listing:
    """Lists the files of absolute `patterns`, without those whose path or name matches one of `excluded`.

    `excluded_from` has further such patterns that hold for only one of `patterns`. A pattern that yields no file is
    reported with its entry in `origins`, once for each kind of reason. With `only`, just the files that the patterns
    of this source match are listed, but under every pattern that has them or their log.
    """

    def __init__(
        self,
        patterns: Sequence[str],
        excluded: Sequence[str],
        reports: Reports,
        excluded_from: Mapping[str, Sequence[str]] | None = None,
        *,
        origins: Mapping[str, Origin] | None = None,
        only: str | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._patterns, self._reports = dict.fromkeys(patterns), reports
        self._origins = dict.fromkeys(patterns, Origin()) | dict(origins or {})
        self._only = only
        self._clock = clock

        # All exclusions that apply to each pattern, as texts and compiled. The key "" has only the general ones.
        excluded_from = excluded_from or {}
        self._exclusion_globs = {pattern: [*excluded, *excluded_from.get(pattern, ())] for pattern in ("", *patterns)}
        self._exclusion_regexes = {pattern: _compile_globs(texts) for pattern, texts in self._exclusion_globs.items()}
        # The modification time of each scanned folder, or None if it was too recent to reveal a further change.
        self._folders: dict[str, int | None] = {}

        # When each pattern last had a file. A rotation leaves none for a moment, which is not worth a warning.
        self._had_files_s = dict.fromkeys(patterns, -math.inf)
        self._reported: set[tuple[str, str]] = set()  # a pattern, and the kind of reason why it had no file

    def has_changed(self) -> bool:
        """True if a file may have come or gone in a folder of the last listing."""
        return any(_modified_ns(folder) != modified_ns for folder, modified_ns in self._folders.items())

    def names(self) -> list[Name]:
        """Scan the folders, and return the files that match a pattern or did so before a rotation.

        This also warns about each pattern that has had no file of its own for ABSENT_S, or has never had one.
        """
        self._folders = {}
        names: list[Name] = []
        listing_cache: dict[str, _Entries] = {}
        owners: dict[str, str] = {}  # the source that gets each path
        for pattern in self._patterns:
            candidates = self._files_of_pattern(pattern, listing_cache)
            included = [name for name in candidates if not self._is_excluded(name.path, name.label, pattern)]
            names += included

            # A path belongs to the first source that matches it. Warn if this pattern is left without a file.
            source = self._origins[pattern].source
            if self._only not in (None, source):
                continue  # With `--again`, only the chosen source claims files, and only it gets warnings.
            owned_files = [
                name for name in included if name.is_matched and owners.setdefault(name.path, source) == source
            ]
            if any(map(_is_file, owned_files)):
                self._had_files_s[pattern] = self._clock()
            elif self._clock() - self._had_files_s[pattern] >= ABSENT_S:
                self._report_no_file(pattern, candidates, owners)

        # `--again` with files on the command line reads only those (`_only` names that source). Other sources were
        # skipped above, so `owners` has just their paths.
        if self._only is not None:
            return [name._replace(is_matched=True) for name in names if name.path in owners]
        return names

    def _files_of_pattern(self, pattern: str, listing_cache: dict[str, _Entries]) -> list[Name]:
        """Return the files that match a glob pattern, and their rotated copies. No exclusions are applied yet.

        For example, `/srv/*/app.log` may give /srv/shop/app.log and /srv/shop/app.log.1.
        """
        # Remove the REPEAT suffix, which only tells apart equal patterns of different sources.
        glob_text = pattern.rstrip(REPEAT)
        file_glob = f"{glob_text}/*" if glob_text.endswith("/**") else glob_text  # A final `**` means all files below.
        folder_pattern, name_pattern = os.path.split(file_glob)

        # Watch the last folder before any wildcard, /srv in the example, so that a new folder in it is noticed.
        before_wildcard = re.split(r"[*?[]", glob_text)[0]
        base = os.path.dirname(before_wildcard)
        self._list_and_watch(base, listing_cache)

        names: list[Name] = []
        parts_below_base = PurePath(folder_pattern).relative_to(base).parts
        for folder in self._matching_folders(base, parts_below_base, pattern):
            names += self._files_in_folder(folder, name_pattern, pattern, listing_cache)
        return names

    def neighbours(self, folder: str, changed_after_ns: int) -> list[str]:
        """The files in a folder and its direct subfolders that were written or renamed lately, whatever their name."""
        changed: list[tuple[int, str]] = []
        for entry in itertools.islice(_files_in_and_below(folder), MAX_ENTRIES):
            with suppress(OSError):
                changed_ns = entry.stat().st_ctime_ns
                if changed_ns >= changed_after_ns and not self._is_excluded(entry.path):
                    changed.append((changed_ns, entry.path))
        return [path for _, path in heapq.nlargest(MAX_NEIGHBOURS, changed)]

    def pattern_of(self, label: str, earlier: str) -> str:
        """Return the first pattern that covers a stream's label and does not exclude it, or "" if there is none.

        `earlier` is the pattern that the stream had in the last run. It covers the label even if it does not match it.
        """
        covering = (pattern for pattern in self._patterns if pattern == earlier or matches_path(pattern, label))
        return next((pattern for pattern in covering if not self._is_excluded(label, pattern=pattern)), "")

    def _report_no_file(self, pattern: str, candidates: list[Name], owners: Mapping[str, str]) -> None:
        """Warn that a pattern yields no file, and say why. Each reason is reported once for each pattern.

        `candidates` are its files before the exclusions. `owners` maps each path to the source that collects it.
        """
        # A REPEAT suffix only tells apart equal patterns of different sources. `is_matched` rules out rotated copies.
        text = pattern.rstrip(REPEAT)
        matched = [name for name in candidates if name.is_matched]
        files = list(filter(_is_file, matched))
        full_paths = {glob.escape(name.label) for name in files}
        is_wildcard = text not in full_paths
        if files and is_wildcard and full_paths.issubset(self._exclusion_globs[pattern]):
            return  # Each file was left out on purpose, and the wildcard waits for others.

        # Files that are not excluded can only be missing because an earlier source has taken them.
        included = [name for name in files if not self._is_excluded(name.path, name.label, pattern)]
        if included:
            reason_type = "taken"
        elif files:
            reason_type = "excluded"
        else:
            reason_type = "absent"
        if (pattern, reason_type) in self._reported:
            return
        self._reported.add((pattern, reason_type))

        if included:
            reason = f"the files that match {text} belong to an earlier source: {owners[included[0].path]}"
        elif files:
            reason = f"every file that matches {text} is excluded by {self._describe_exclusions(pattern, files)}"
        elif matched:
            reason = f"no file matches {text} yet, only folders or broken links, such as {matched[0].label}"
        else:
            reason = f"no file matches {text} yet{obstacle_to(text)}"

        # The warning begins with the source and the option that asked for the pattern, where these are known.
        self._reports.warn(": ".join(filter(None, (*self._origins[pattern], reason))))

    def _describe_exclusions(self, pattern: str, files: list[Name]) -> str:
        """List those exclusions of a pattern that match any of these files, as in `'*.gz' or 'debug.log'`."""
        spellings: list[str] = []
        for file in files:
            spellings += _names_for_exclusion(file.path, file.label)
        matching = [
            repr(exclusion) for exclusion in self._exclusion_globs[pattern] if fnmatch.filter(spellings, exclusion)
        ]
        return " or ".join(dict.fromkeys(matching))

    def _matching_folders(self, base: str, parts: Sequence[str], pattern: str) -> Iterator[str]:
        """Yield the folders below `base` that match `parts`, the components of a glob such as ("*", "log").

        Unlike `glob`, this reports the folders that cannot be read. The component `**` matches any number of levels.
        """
        # A depth-first search. Each item is a folder, and the components that must still match below it.
        pending = [(os.path.normpath(base), tuple(parts))]
        while pending:
            folder, rest = pending.pop()
            try:
                # The dot needs the permission to enter. That is enough to pass a folder, unless a wildcard follows.
                os.stat(os.path.join(folder, "."))
                children = _subfolders(folder, rest[0]) if rest else []
            except OSError as error:
                if error.errno not in _NO_FOLDER and self._may_hide_logs(folder, rest, pattern):
                    self._reports.unreadable(folder, error)
                children = []
            else:
                if not rest:
                    yield folder

            # `**` is tried both ways: it still applies in each subfolder, and it matches no level in this folder.
            is_recursive = rest[:1] == ("**",)
            pending += [(child, rest if is_recursive else rest[1:]) for child in reversed(children)]
            if is_recursive:
                pending.append((folder, rest[1:]))

    def _may_hide_logs(self, folder: str, rest: Sequence[str], pattern: str) -> bool:
        """Check whether an unreadable folder is worth a warning, because wanted logs may be below it.

        `rest` has the folder components of `pattern` that remain below it. Excluded paths and lost+found are not
        wanted.
        """
        # Build the glob that would have been searched below this folder, to see whether the user has excluded it.
        sought = os.path.join(folder, *rest, os.path.basename(pattern.rstrip(REPEAT)))
        is_skipped = self._is_excluded(sought, pattern=pattern) or self._is_excluded(folder, pattern=pattern)

        # If this run reads only one source (`_only`), the folders of the others do not matter.
        is_chosen = self._only in (None, self._origins[pattern].source)
        return is_chosen and not is_skipped and os.path.basename(folder) != "lost+found"

    def _files_in_folder(
        self, folder: str, name_pattern: str, pattern: str, listing_cache: dict[str, _Entries]
    ) -> Iterator[Name]:
        """Yield the files in a folder whose name matches the glob `name_pattern`, and the rotated copies of such files.

        With `*.log`, these are `app.log`, and also `app.log.1` and `old/app.log.2.gz`. Symbolic links are followed.
        `pattern` is the whole glob that ends with `name_pattern`.
        """
        # Each Name gets two paths: the real one, with links resolved, and the label that its records will show, with
        # links kept. Joining with "" adds a final slash.
        real_folder = os.path.join(os.path.realpath(folder), "")
        label_folder = os.path.join(folder, "")
        matches = _name_expression(name_pattern).match
        for entry in self._list_and_watch(folder, listing_cache):
            if matches(entry.name):
                if entry.is_symlink():
                    yield from self._files_behind_link(entry.path, pattern, listing_cache)
                else:
                    label = label_folder + uncompressed(entry.name)
                    yield Name(real_folder + entry.name, label, pattern, is_matched=True)
                continue

            # Any other entry may be a rotated copy of a matching log, as app.log.1 and app.log.gz are of app.log. Or it
            # may be a subfolder with such copies.
            possible_earlier_names = (unrotated(entry.name), uncompressed(entry.name))
            earlier_name = next(filter(matches, possible_earlier_names), None)
            if earlier_name:
                yield Name(real_folder + entry.name, label_folder + earlier_name, pattern)
            elif _OLD_FOLDER.fullmatch(entry.name) and os.path.isdir(entry.path):
                log_names = {log.name for log in listing_cache[folder] if matches(log.name)}
                yield from self._copies_in_old_folder(entry.path, log_names, pattern, listing_cache)

    def _copies_in_old_folder(
        self, old_folder: str, log_names: set[str], pattern: str, listing_cache: dict[str, _Entries]
    ) -> Iterator[Name]:
        """Yield the rotated copies of `log_names` that were moved into a subfolder, such as `old/app.log.1`.

        `log_names` are base names in the parent folder that match `pattern`.
        """
        # The records of `old/app.log.1` get the path (label) of `app.log` in the parent folder. Joining with "" adds a
        # final slash.
        real_folder = os.path.join(os.path.realpath(old_folder), "")
        label_folder = os.path.join(os.path.dirname(old_folder), "")
        for entry in self._list_and_watch(old_folder, listing_cache):
            if has_rotated_name(entry.name) and unrotated(entry.name) in log_names:
                yield Name(real_folder + entry.name, label_folder + unrotated(entry.name), pattern)

    def _files_behind_link(self, link: str, pattern: str, listing_cache: dict[str, _Entries]) -> Iterator[Name]:
        """Yield the target of a symbolic link, and the rotated copies beside that target, as in Kubernetes.

        All get the link's path as their label, which is the path that their records show. `pattern` is the one that
        matched the link.
        """
        target = os.path.realpath(link)
        yield Name(target, link, pattern, is_matched=True)
        folder, name = os.path.split(target)
        # If the target has a date in its name, the link pointed to other days' files before, so those count too.
        log_names = (name, unrotated(name)) if has_date(name) else (name,)
        for entry in self._list_and_watch(folder, listing_cache):
            if entry.name != name and unrotated(entry.name) in log_names:
                yield Name(entry.path, link, pattern)

    def _list_and_watch(self, folder: str, listing_cache: dict[str, _Entries]) -> _Entries:
        """Return the entries of a folder, cache them, and note its modification time for `has_changed`."""
        if folder not in listing_cache:
            listing_cache[folder] = []
            modified_ns = _modified_ns(folder)

            # File times are coarse, so a folder that has just changed may change again and keep its time. None makes
            # `has_changed` assume that it has.
            self._folders[folder] = modified_ns if abs(time.time_ns() - modified_ns) > RECENT_NS else None
            try:
                with os.scandir(folder) as entries:
                    listing_cache[folder] = list(entries)
            except FileNotFoundError:
                pass
            except OSError as error:
                self._reports.unreadable(folder, error)
        return listing_cache[folder]

    def _is_excluded(self, path: str, label: str = "", pattern: str = "") -> bool:
        return any(map(self._exclusion_regexes[pattern].match, _names_for_exclusion(path, label)))


def is_excluded(path: str, exclusions: Sequence[str]) -> bool:
    return any(map(_compile_globs(exclusions).match, _names_for_exclusion(path, "")))


def matches_path(pattern: str, path: str) -> bool:
    pattern = pattern.rstrip(REPEAT)
    if "/**" in pattern:
        return fnmatch.fnmatchcase(path, pattern.replace("/**/", "/*"))
    return pattern.count("/") == path.count("/") and fnmatch.fnmatchcase(path, pattern)


def obstacle_to(pattern: str) -> str:
    """Explain why a pattern cannot match, as the end of a sentence such as ", because there is no folder /srv/app".

    It names the first missing or unreadable folder, which `glob` skips silently. Returns "" if there is none.
    """
    for parent in reversed(PurePath(f"{pattern}/*" if pattern.endswith("/**") else pattern).parents):
        folders = glob.glob(os.path.join(parent, ""), recursive=True)
        if not folders:
            return f", because there is no folder {parent}"
        for folder in folders:
            if not os.access(folder, os.R_OK | os.X_OK, effective_ids=True):
                return f", and this user may not read {os.path.normpath(folder)}"
    return ""


def _name_expression(wanted: str) -> re.Pattern[str]:
    """As in a shell, a wildcard matches no hidden name."""
    return re.compile(("" if wanted.startswith(".") else r"(?!\.)") + fnmatch.translate(wanted))


def _subfolders(folder: str, wanted: str) -> list[str]:
    """The paths in a folder that match one part of a pattern, and may be folders. Raises OSError."""
    if not re.search(r"[*?[]", wanted):
        return [os.path.normpath(os.path.join(folder, wanted))]
    matches = _name_expression(wanted).match
    with os.scandir(folder) as entries:
        return [entry.path for entry in entries if matches(entry.name) and (entry.is_symlink() or entry.is_dir())]


def _names_for_exclusion(path: str, label: str) -> tuple[str, ...]:
    """Return all spellings of a file's name that an `--exclude` pattern may match.

    For /logs/app.log.1, these are that path, app.log.1, the `label` (the path that its records show, if known), app.log
    and /logs/app.log. Because of the last two, excluding a log also excludes its rotated copies.
    """
    folder, _, name = path.rpartition("/")
    return path, name, label or path, unrotated(name), f"{folder}/{unrotated(name)}"


def _is_file(name: Name) -> bool:
    """Return False for a folder or a broken link. Any other unreadable path counts as a file, and is reported later."""
    try:
        return not stat.S_ISDIR(os.stat(name.path).st_mode)
    except OSError as error:
        return not isinstance(error, FileNotFoundError)


def _compile_globs(patterns: Sequence[str]) -> re.Pattern[str]:
    """Compile glob patterns, such as `*.gz` and `debug.*`, into one regular expression that matches any of them."""
    never_matches = "(?!)"
    return re.compile("|".join(map(fnmatch.translate, patterns)) or never_matches)


def _files_in_and_below(folder: str, depth: int = 1) -> Iterator[os.DirEntry[str]]:
    """Yield the regular files in a folder and in `depth` levels of subfolders, without following symbolic links."""
    subfolders = []
    with suppress(OSError), os.scandir(folder) as entries:
        for entry in entries:
            if entry.is_file(follow_symlinks=False):
                yield entry
            elif depth and entry.is_dir(follow_symlinks=False):
                subfolders.append(entry.path)
    for subfolder in subfolders:
        yield from _files_in_and_below(subfolder, depth - 1)


def _modified_ns(folder: str) -> int:
    try:
        return os.stat(folder).st_mtime_ns
    except OSError:
        return 0
