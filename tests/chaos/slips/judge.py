"""What each folder owes, and the rules that every command and every run of a host must keep.

| violation | meaning |
| --- | --- |
| lost | a line has left a folder with its `set-aside/`, or a backup, without an erasure or a wipe |
| trespass | a file of another folder or bucket has changed, or a command has reached another folder's host |
| doubted | a folder asks for `--take-over`, although its files were never copied |
| disowned | a new file belongs to root instead of the folder's owner |
| silent, unrecovered | the host lacks lines that its files have, and names no command; that command does not help |
| incomplete | a backup lacks such lines, exits with 0, and does not name `repair` |
| unerased, unreached | an erased line is served although the folder knows of the erasure; stays in a file unreported |
| foreign, duplicate | a line of another log is served; a line is served twice |
| misled, crash | advice names another folder; a command or a host has printed a traceback |

`story` has the slips, such as a copy or a move of a folder, older files put back, and commands run as root. A failing
seed prints its story, and `--keep` keeps its files.
"""

import contextlib
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

from tests.support.machine import Host
from tests.support.stored_lines import erased_ids, fingerprint, lines_in_bucket, lines_in_folder, not_owned_by


class ViolationError(AssertionError):
    """Raised when the product breaks a rule. The text begins with the name of that rule."""


class Folder(Host):
    """A data folder, and what has been asked of it.

    Attributes:
        log: the name of its log, which is in the text of each line. A copy has the same one.
        original: the folder whose bucket its configuration names, if that is not its own.
        may_doubt: some of its files were replaced by copies, so it may ask to take over its own bucket.
        owed: the lines that it must serve, once the commands that the product names have been run.
        erased: the id of each line whose erasure was asked for. These lines may leave.
        forbidden: the erased lines that it must not serve, because its files know of the erasure.
        given_up: the lines that a wipe or a restore has taken out of the log. They may return, but need not.
        snapshots: earlier copies of its files.
        backups: those that it may restore.
    """

    def __init__(self, machine, name, *, log, **options):
        super().__init__(machine, name, **options)
        self.variables["THREEFOLD_FACADE__DEADLINE_S"] = 1  # A read of a damaged file takes that long to fail.
        self.log = log
        self.original = None
        self.may_doubt = False
        self.owed = set()
        self.erased = {}
        self.forbidden = set()
        self.given_up = set()
        self.snapshots = []
        self.backups = []

    def __str__(self):
        return self.data.name

    @property
    def is_serving(self):
        return self.serving is not None and not self.serving.has_ended()

    @property
    def places(self):
        """The folders that nothing else may change."""
        return [self.data, self.bucket] if self.bucket and not self.original else [self.data]

    @property
    def may_leave(self):
        """The lines whose erasure was asked of it, or of the folder whose bucket it reads."""
        return self.erased.keys() | (self.original.erased.keys() if self.original else set())

    def inherit(self, other):
        """Take over what was asked of the folder of which this one is a copy."""
        self.erased |= other.erased
        self.forbidden |= other.forbidden
        self.given_up |= other.given_up
        self.snapshots = list(other.snapshots)
        self.backups = list(other.backups)

    def stored(self, *, with_set_aside=True):
        """The lines in its files and in its bucket."""
        return lines_in_folder(self.data, with_set_aside=with_set_aside) | lines_in_bucket(self.bucket)


@dataclass
class Backup:
    """A backup's folder, the Folder that updates it, and the lines that its restore must bring back."""

    path: Path
    source: Folder
    owed: set = field(default_factory=set)


class Judge:
    """Knows all folders of a machine, and all lines that any of them has acknowledged."""

    def __init__(self):
        self.folders = []
        self.acknowledged = set()
        self._open_blocks = []  # the fingerprints of each `watching` that has not ended

    def note_post(self, folder, texts):
        self.acknowledged.update(texts)
        folder.owed.update(texts)

    def note_slip(self, folder):
        """The operator has changed its files. From now on it owes what they have."""
        folder.owed = folder.stored(with_set_aside=False) & self.acknowledged
        folder.owed -= folder.may_leave | folder.given_up
        known = erased_ids(folder.data)
        folder.forbidden = {text for text in folder.forbidden if folder.erased[text] in known}

    @contextlib.contextmanager
    def watching(self, folder, *, may_empty=False):
        """Judge the files after a block in which the product acts on one folder."""
        # Only the block around its whole run judges the files of a running host, because its jobs change them.
        is_at_rest = not folder.is_serving
        others = [other for other in self.folders if other is not folder and not other.is_serving]
        fingerprints = {place: fingerprint(place) for other in others for place in other.places}
        if is_at_rest:
            stored = folder.stored() & self.acknowledged
            owed = set(folder.owed)
            foreign = self._foreign(folder)

        self._open_blocks.append(fingerprints)
        yield
        self._open_blocks.pop()

        for place, before in fingerprints.items():
            changed = {name for name, _ in before.items() ^ fingerprint(place).items()}
            require_none("trespass", f"files of {place} have changed through {folder}", changed)
        for outer in self._open_blocks:  # that of a host which has run meanwhile in another folder
            outer.update({place: fingerprint(place) for place in folder.places if place in outer})
        if is_at_rest:
            if not may_empty:
                posted = folder.owed - owed
                require_none(
                    "lost", f"lines have left {folder}", (stored | posted) - folder.stored() - folder.may_leave
                )
            require_none("disowned", f"paths do not belong to the owner of {folder}", self._foreign(folder) - foreign)

    def check_backup(self, backup, before, ended):
        """Judge a run of `backup`. `before` are the lines that the backup had."""
        folder = backup.source
        saved = lines_in_folder(backup.path) | lines_in_bucket(folder.bucket)
        require_none("lost", f"lines have left {backup.path}", before - saved - folder.may_leave)
        if ended.code == 0:
            if "`threefold repair" not in ended.text:
                lacking = folder.owed - saved - folder.may_leave
                require_none("incomplete", f"lines of {folder} are not in its new backup", lacking)
            backup.owed = folder.owed & saved

    def check_served(self, folder, texts):
        """Judge the result of a read. It may lack lines, as long as the product names a command."""
        require_none("unerased", f"erased lines are served by {folder}", folder.forbidden.intersection(texts))
        require_none("duplicate", "lines are served twice", [text for text, n in Counter(texts).items() if n > 1])
        of_others = [text for text in texts if not text.startswith(f"line-{folder.log}-")]
        require_none("foreign", f"lines of another log are served by {folder}", of_others)

    def _foreign(self, folder):
        return not_owned_by(folder.user, folder.data) | not_owned_by(folder.user, folder.bucket)


def require_none(rule, what, items):
    if items:
        shown = sorted(map(str, items))
        examples = shown if len(shown) <= 6 else [*shown[:3], "…", *shown[-3:]]
        raise ViolationError(f"{rule}: {len(shown)} {what}: {', '.join(examples)}")
