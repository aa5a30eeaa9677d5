"""What happens to the folders of one machine. The seed fixes the choices, but not the timing."""

import contextlib
import itertools
import random
import shutil
import subprocess

from tests.chaos.slips.judge import Backup, Folder, Judge, ViolationError
from tests.chaos.slips.operator import Operator
from tests.support.machine import ROOT_USER, SERVICE_USER, copy, give
from tests.support.stored_lines import SET_ASIDE, files_in, lines_in_folder

BATCHES = (3, 30, 70, 120, 250)  # lines; a segment has 50, and from 200 on a batch is stored as a block
# Methods of Story. The first ones test whether a copy is told from a move.
SLIPS_OF_IDENTITY = ("rehearse_in_container", "leave_closed_parent", "restore_snapshot", "move")
SLIPS = (*SLIPS_OF_IDENTITY, "copy", "copy_while_it_runs", "put_back", "put_back", "lose", "use_sudo")
# The files that the operator puts back, loses or empties: of each pattern one, or all. "*" is any file.
FILES = (
    ("*.sqlite",),
    ("*.sqlite",),
    ("*.sqlite", "*-wal"),
    ("*.sqlite", "*-wal", "*-shm"),
    ("*-wal",),
    ("*.parquet",),
    ("*.parquet",),
    ("hosts.json",),
    ("serve.toml",),
    ("serve.toml", "*.sqlite"),
    ("*",),
)


class Story:
    """A host stores some lines. Then come rounds of a slip and some commands, and each folder must recover.

    Even seeds have an archive.
    """

    def __init__(self, machine, seed, tell):
        self._machine = machine
        self._seed = seed
        self._tell = tell
        self._judge = Judge()
        self._operator = Operator(self._judge, tell)
        self._numbers = itertools.count(1)
        self._unstarted_since_move = set()
        self._chance = random.Random(seed)
        self._port = self._chance.choice([5_000, 6_100])
        self._owner = self._chance.choice([SERVICE_USER, SERVICE_USER, SERVICE_USER, ROOT_USER])

    def play(self, rounds, slips=SLIPS):
        """Raises ViolationError."""
        folder = self._new_folder("data", log="a", has_archive=self._seed % 2 == 0)
        self._tell(f"a new host of user {self._owner}, {'with' if folder.bucket else 'without'} an archive")
        with self._operator.serving(folder, kill=self._chance.random() < 0.5) as has_started:
            assert has_started, folder.serving.text
            self._work(folder)
            self._backup(folder)
            self._snapshot(folder)
            self._work(folder)

        commands = [self._serve, self._serve, self._backup, self._restore, self._repair, self._wipe, self._others]
        for number in range(rounds):
            # Timing changes the files, and so the number of choices. That must not change later rounds.
            chance = random.Random(f"{self._seed} {number}")
            self._chance = random.Random(chance.random())
            slip = getattr(self, f"_{chance.choice(slips)}")
            folder = slip(chance.choice(self._judge.folders))
            for _ in range(chance.randrange(3)):
                self._chance = random.Random(chance.random())
                chance.choice(commands)(folder)
            if chance.random() < 0.5:
                self._recover(folder)
        for folder in self._judge.folders[::-1]:
            if folder in self._judge.folders:  # A copy may have taken its place.
                self._recover(folder)

    # Slips. Each returns the folder on which the next commands act.

    def _copy(self, folder):
        if folder.bucket and folder in self._unstarted_since_move:  # Either of the two could be the moved one.
            self._recover(folder)
        copied = self._new_copy(folder)
        self._tell(f"cp -a {folder} {copied}")
        copy(folder.data, copied.data)
        self._note_copy(copied, folder)
        if self._chance.random() < 0.5:
            self._serve(folder, meanwhile=lambda: self._others(copied))
        return copied

    def _copy_while_it_runs(self, folder):
        """As rsync does: it lists each folder when it gets there, and skips the files that have vanished since."""
        self._recover(folder)
        copied = self._new_copy(folder)
        self._tell(f"copy {folder} to {copied} file by file while it runs")

        def copy_entries(source, target):
            target.mkdir(mode=0o700)
            entries = sorted(source.iterdir())
            if self._chance.random() < 0.5:
                self._chance.shuffle(entries)
            for entry in entries:
                if (".sqlite" in entry.name or entry.suffix == ".parquet") and self._chance.random() < 0.25:
                    self._work(folder, most=2)
                with contextlib.suppress(FileNotFoundError):
                    if entry.is_dir():
                        copy_entries(entry, target / entry.name)
                    else:
                        shutil.copy2(entry, target / entry.name)
                        self._tell(f"  copied {entry.name}")

        with self._operator.serving(folder):
            self._operator.post(folder, 30)
            copy_entries(folder.data, copied.data)
        give(copied.data, copied.user)
        self._note_copy(copied, folder)
        return copied

    def _rehearse_in_container(self, folder):
        """A copy is mounted at the path of its original, or at another one. It cannot see the original."""
        self._recover(folder)
        with self._trial_copy(folder) as copied:
            if self._chance.random() < 0.6:
                copied.mounted_at = folder.data
            else:
                copied.mounted_at = self._machine.directory("volume", self._owner)
                copied.hidden = [folder.data]
            self._tell(f"  mount --bind {copied} {copied.mounted_at.name}")
            self._rehearse(copied)
        return folder

    def _leave_closed_parent(self, folder):
        """The folder runs in a home that only root may enter afterwards. First a copy leaves it, then the folder."""
        parent = self._machine.directory(f"private{next(self._numbers)}", self._owner)
        self._relocate(folder, parent)
        self._recover(folder)
        self._tell(f"chown root {parent.name}")
        shutil.chown(parent, ROOT_USER)
        with self._trial_copy(folder) as copied:
            self._rehearse(copied)
        self._relocate(folder, self._some_device())
        return folder

    def _restore_snapshot(self, folder):
        """All files are put back in place, after the host has gone on working."""
        self._recover(folder)
        with self._operator.serving(folder):
            self._snapshot(folder)
            self._work(folder)
        self._tell(f"replace {folder} with {folder.snapshots[-1].name}")
        shutil.rmtree(folder.data)
        copy(folder.snapshots[-1], folder.data)
        folder.may_doubt = True
        self._judge.note_slip(folder)
        return folder

    def _move(self, folder):
        """On its disk or to another one. A new log may then start at the old path."""
        old = folder.data
        self._relocate(folder, self._some_device())
        if self._chance.random() < 0.4:
            log = "b" * next(self._numbers)
            successor = self._new_folder(f"new-{log}", log=log, has_archive=False)
            successor.data = old
            self._tell(f"another log starts in {old.name}")
            with self._operator.serving(successor):
                self._operator.post(successor, 70)
                self._backup(successor)
                self._snapshot(successor)
        return folder

    def _put_back(self, folder):
        """Files of a backup or of a snapshot, with their owner or as `sudo cp` leaves them."""
        source = self._chance.choice([*folder.snapshots, *(backup.path for backup in folder.backups)])
        as_root = self._chance.random() < 0.15
        self._tell(f"put files of {source.name} back into {folder}{' as root' if as_root else ''}")
        for file in self._some_files(source):
            name = str(file.relative_to(source)).replace("journal.sqlite", folder.journal.name)
            for parent in reversed((folder.data / name).parents):
                if not parent.exists():
                    parent.mkdir(mode=0o700)
                    give(parent, folder.user)
            shutil.copy2(file, folder.data / name)
            give(folder.data / name, ROOT_USER if as_root else folder.user)
            self._tell(f"  {name}")
            folder.may_doubt |= name == "home.json"
        self._judge.note_slip(folder)
        return folder

    def _lose(self, folder):
        empties = self._chance.random() < 0.5
        self._tell(f"{'empty' if empties else 'delete'} files of {folder}")
        for file in self._some_files(folder.data):
            if empties:
                file.write_bytes(b"")
            else:
                file.unlink()
            self._tell(f"  {file.relative_to(folder.data)}")
        self._judge.note_slip(folder)
        return folder

    def _use_sudo(self, folder):
        """Root runs the host, or leaves a part of the folder unreadable, as the commands of earlier releases did."""
        if self._chance.random() < 0.6:
            self._serve(folder, user=ROOT_USER)
        else:
            entry = self._chance.choice([path for path in sorted(folder.data.iterdir()) if path.is_dir()] or [None])
            if entry:
                self._tell(f"chown -R root {folder}/{entry.name}")
                give(entry, ROOT_USER)
        return folder

    # Commands

    def _serve(self, folder, *, user=None, meanwhile=lambda: None):
        """Work with a host as it is, whatever it warns of."""
        self._tell(f"run {folder}")
        with self._operator.serving(folder, user=user, kill=self._chance.random() < 0.5) as has_started:
            if has_started:
                self._operator.read(folder)
                self._work(folder)
                meanwhile()
                if self._chance.random() < 0.3:
                    self._backup(folder)
        if has_started:
            self._snapshot(folder)

    def _backup(self, folder):
        """Update a backup of this folder, or make another one."""
        own = [backup for backup in folder.backups if backup.source is folder]
        parent = self._machine.directory("backups", self._owner)
        backup = self._chance.choice([*own, Backup(parent / f"backup{next(self._numbers)}", folder)])
        full = ["--full"] if folder.bucket and self._chance.random() < 0.3 else []
        before = lines_in_folder(backup.path) & self._judge.acknowledged
        ended = self._operator.run(folder, "backup", backup.path, *full, user=self._user())
        self._judge.check_backup(backup, before, ended)
        if backup.path.exists():
            give(backup.path, folder.user)
        if ended.code == 0 and backup not in own:
            folder.backups.append(backup)

    def _restore(self, folder, *, replace=True):
        """True if it has succeeded."""
        backup = self._chance.choice(folder.backups)
        before = folder.stored()
        arguments = "restore", backup.path, *(["--replace"] if replace else [])
        if self._operator.run(folder, *arguments, user=self._user()).code:
            return False
        folder.erased = backup.source.erased | folder.erased
        folder.owed = backup.owed - folder.erased.keys()
        folder.given_up = (folder.given_up | before) - folder.owed
        if not replace:  # That is how an erasure is undone.
            folder.forbidden.clear()
        return True

    def _repair(self, folder):
        backups = [backup for other in self._judge.folders for backup in other.backups]  # also those of other logs
        options = self._chance.choice([[], ["--quick"], ["--from", self._chance.choice(backups).path]])
        answer = self._chance.choice(["--yes", "--yes", "--dry-run"])
        self._operator.run(folder, "repair", answer, *options, user=self._user())

    def _wipe(self, folder):
        """Then restore a backup."""
        if self._operator.run(folder, "cluster", "wipe", "-y", user=self._user(), may_empty=True).code:
            return
        folder.given_up |= folder.owed
        folder.owed = set()
        if (folder.data / "erasures").exists() and self._chance.random() < 0.3:
            self._tell(f"chown -R root {folder}/erasures")
            give(folder.data / "erasures", ROOT_USER)
        if not self._restore(folder, replace=self._chance.random() < 0.7) and folder.original:
            self._give_own_bucket(folder)
            self._restore(folder)

    def _others(self, folder):
        """Commands on a stopped folder. Those that need its host must not succeed at another one."""
        for arguments in self._chance.sample(
            [
                ("erase", "--query", "line", "--yes"),
                ("cluster", "compact"),
                ("cluster", "verify"),
                ("send", "line-astray-1"),
                ("tokens", "add", "shipper", "--scope", "write", "--cluster"),
            ],
            2,
        ):
            if self._operator.run(folder, *arguments, user=self._user()).code == 0:
                raise ViolationError(f"trespass: `{arguments[0]}` has succeeded, although {folder} does not run")
        self._chance.choice([self._backup, self._repair, self._restore, self._list_tokens])(folder)

    def _list_tokens(self, folder):
        self._operator.run(folder, "tokens", "list", user=self._user())

    def _recover(self, folder):
        """A copy first gets a bucket of its own, or takes that of its original over, which then retires."""
        self._tell(f"recover {folder}")
        options = []
        if folder.original and self._chance.random() < 0.3:
            for other in self._judge.folders:
                if other.original is folder.original and other is not folder:
                    self._give_own_bucket(other)
            self._judge.folders.remove(folder.original)
            self._meet_newer_bucket(folder)
            options.append("--take-over")
        elif folder.original:
            self._give_own_bucket(folder)
        self._operator.recover(folder, *options)
        self._unstarted_since_move.discard(folder)

    # Parts of these

    def _relocate(self, folder, parent):
        # A copy whose original has left is only in doubt, so the operator must name its bucket.
        for other in self._judge.folders:
            if other.original is folder:
                self._give_own_bucket(other)
            if other is not folder and other.bucket and not other.original:
                other.variables["THREEFOLD_ARCHIVE__URL"] = other.bucket.as_uri()
        self._unstarted_since_move.add(folder)
        old, folder.data = folder.data, parent / f"moved{next(self._numbers)}"
        changes_device = old.stat().st_dev != parent.stat().st_dev
        folder.may_doubt |= changes_device
        self._tell(f"mv {old.name} {parent.name}/{folder}{', on another device' if changes_device else ''}")
        subprocess.run(["mv", old, folder.data], check=True)

    def _some_device(self):
        return self._chance.choice([self._machine.directory("srv", self._owner), self._machine.other_device])

    @contextlib.contextmanager
    def _trial_copy(self, folder):
        """Gives a copy with the bucket of its original, and deletes it after the block."""
        copied = self._new_copy(folder)
        copied.data = self._some_device() / copied.data.name
        self._tell(f"cp -a {folder} {copied.data.parent.name}/{copied}")
        copy(folder.data, copied.data)
        copied.inherit(folder)
        copied.original = folder if folder.bucket else None
        self._judge.note_slip(copied)
        yield copied
        shutil.rmtree(copied.data)

    def _rehearse(self, copied):
        """Erase an old line, and do all that would carry the erasure into the bucket, also after a restart."""
        for _ in range(2):
            with self._operator.serving(copied, kill=self._chance.random() < 0.5) as has_started:
                if has_started:
                    for text, message_id in sorted(self._operator.read(copied)[0].items())[:1]:
                        self._operator.erase(copied, text, message_id, by_query=True)
                    self._work(copied, most=1)
                    self._operator.run(copied, "cluster", "compact")
        self._chance.choice([self._repair, self._restore])(copied)

    def _work(self, folder, most=4):
        """Posts, with seals, merges, uploads and erasures between them."""
        for _ in range(self._chance.randint(1, most)):
            self._operator.post(folder, self._chance.choice(BATCHES), self._chance.choice(["default"] * 3 + ["audit"]))
            deed, share, by_query = self._chance.random(), self._chance.random(), self._chance.random() < 0.5
            user = self._user()
            if deed < 0.4:
                self._operator.run(folder, "cluster", "compact", user=user)
            elif deed < 0.45:
                self._operator.run(folder, "cluster", "verify", user=user)
            elif deed < 0.75 and (served := self._operator.read(folder)[0]):
                text = sorted(served)[int(share * len(served))]
                self._operator.erase(folder, text, served[text], by_query=by_query, user=user)

    def _snapshot(self, folder):
        """As a file system would take it: the processes of a running host stand still meanwhile."""
        path = self._machine.folder / f"snapshot{next(self._numbers)}"
        self._tell(f"  {path.name} of {folder}")
        with folder.serving.paused():
            copy(folder.data, path)
        folder.snapshots.append(path)

    def _some_files(self, source):
        files = [file for file in files_in(source) if SET_ASIDE not in file.parts]
        choices = [patterns for patterns in FILES if any(file.match(patterns[0]) for file in files)]
        takes_all, share = self._chance.random() < 0.4, self._chance.random()
        chosen = []
        for pattern in self._chance.choice(choices):
            matches = [file for file in files if file.match(pattern)]
            chosen += matches if takes_all and pattern != "*" else matches[int(share * len(matches)) :][:1]
        return chosen

    def _user(self):
        return ROOT_USER if self._chance.random() < 0.25 else self._owner

    def _new_folder(self, name, *, log, has_archive):
        bucket = self._machine.directory(f"bucket-of-{name}", self._owner) if has_archive else None
        folder = Folder(self._machine, name, log=log, user=self._owner, port=self._port, bucket=bucket)
        self._judge.folders.append(folder)
        return folder

    def _new_copy(self, folder):
        name = f"copy{next(self._numbers)}"
        return Folder(self._machine, name, log=folder.log, user=self._owner, port=self._port, bucket=folder.bucket)

    def _note_copy(self, copied, folder):
        copied.inherit(folder)
        copied.original = (folder.original or folder) if folder.bucket else None
        self._judge.folders.append(copied)
        self._judge.note_slip(copied)
        if copied.original and self._chance.random() < 0.3:
            self._give_own_bucket(copied)

    def _give_own_bucket(self, folder):
        bucket = self._machine.folder / f"bucket{next(self._numbers)}"
        copy(folder.bucket, bucket)
        folder.configure(bucket)
        self._tell(f"  config.toml of {folder} names {bucket.name}, a copy of the bucket")
        if self._chance.random() < 0.5:
            folder.variables["THREEFOLD_ARCHIVE__URL"] = bucket.as_uri()
            self._tell("  so does THREEFOLD_ARCHIVE__URL")
        self._meet_newer_bucket(folder)

    def _meet_newer_bucket(self, folder):
        """The bucket has what was asked of the original since the copy."""
        folder.erased = folder.original.erased | folder.erased
        folder.given_up |= folder.original.given_up
        folder.original = None
        self._judge.note_slip(folder)
