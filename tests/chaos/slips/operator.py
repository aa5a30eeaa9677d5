"""Runs commands and hosts under the eyes of the judge, and does what errors and warnings advise."""

import contextlib
import itertools
import re
import shlex
import time
from pathlib import Path

from tests.chaos.slips.judge import ViolationError, require_none
from tests.support.machine import ROOT_USER, give
from tests.support.stored_lines import lines, lines_in_folder, not_owned_by

ADVICE_S = 50.0  # within which a host that lacks lines must name a command; it waits 30 s if its archive is ahead
PAUSE_S = 0.3
MOST_ROUNDS = 6  # of a start and the command that it names
NAMED_COMMAND = re.compile(r"`threefold ((?:repair|restore)\b[^`]*)`")
NAMED_REMOVAL = re.compile(r"`rm (/[^` ]+)`")  # of one file. Nobody deletes set-aside/ while lines are missing.
DOUBT = "`threefold serve --take-over`"  # A refusal has other words, and the operator does not overrule it.
CRASH = re.compile(r"Traceback \(most recent call last\)|unexpected exception")


class Operator:
    """`tell` gets a line for all that the operator does."""

    def __init__(self, judge, tell):
        self.judge = judge
        self.tell = tell
        self._numbers = itertools.count()

    def run(self, folder, *arguments, user=None, may_empty=False):
        """Run a command on a folder. If it fails while files there belong to root, give them back and repeat it."""
        with self.judge.watching(folder, may_empty=may_empty):
            ended = folder.run(*arguments, user=user)
            self._report(folder, user, arguments, f"exit {ended.code}: {ended.text}")
            _check_for_crash(ended.text)
        if ended.code and self._give_back(folder):
            return self.run(folder, *arguments, user=user, may_empty=may_empty)
        return ended

    @contextlib.contextmanager
    def serving(self, folder, *options, user=None, kill=False):
        """Try to run a host during the block; gives True if it has started."""
        with self.judge.watching(folder):
            has_started = folder.try_start(*options, user=user)
            self._report(folder, user, ("serve", *options), "ready" if has_started else complaints(folder.serving.text))
            yield has_started
            if has_started:
                self.tell(f"  {'SIGKILL' if kill else 'SIGTERM'} for {folder}")
            _check_for_crash((folder.serving.kill() if kill else folder.stop()).text)

    def post(self, folder, count, topic="default"):
        texts = lines(folder.log, itertools.islice(self._numbers, count))
        is_acknowledged = folder.post(texts, topic)
        self.tell(f"  post {texts[0]} to {texts[-1]} in {topic}{'' if is_acknowledged else ': refused'}")
        if is_acknowledged:
            self.judge.note_post(folder, texts)

    def read(self, folder):
        """The id of each line that a running host serves, by its text; and the error of that read."""
        messages, error = folder.read()
        self.judge.check_served(folder, [message["msg"] for message in messages])
        return {message["msg"]: message["id"] for message in messages}, error

    def erase(self, folder, text, message_id, *, by_query, user=None):
        folder.erased[text] = message_id
        folder.owed.discard(text)
        if self.run(folder, "erase", *(("--query", text, "--yes") if by_query else (message_id,)), user=user).code == 0:
            folder.forbidden.add(text)

    def recover(self, folder, *options):
        """Start a host, and run the commands that it names, until it serves all that it owes."""
        for _ in range(MOST_ROUNDS):
            with self.serving(folder, *options) as has_started:
                said = self._wait_for_lines_or_advice(folder) if has_started else complaints(folder.serving.text)
                if said is None:
                    self._check_that_erasures_reach_the_files(folder)
                    return
            if not self._give_back(folder):
                self._follow(folder, said)
        raise ViolationError(f"unrecovered: {MOST_ROUNDS} rounds of advice have not mended {folder}: {said}")

    def _wait_for_lines_or_advice(self, folder):
        """None if the host is whole, else all that it says."""
        ends_s = time.monotonic() + ADVICE_S
        while True:
            served, error = self.read(folder)
            lacking = folder.owed - served.keys()
            said = f"{folder.warnings()} {error}" if folder.is_serving else complaints(folder.serving.text)
            if NAMED_COMMAND.search(said) or DOUBT in said or not folder.is_serving:
                self.tell(f"  {folder} lacks {len(lacking)} lines, and says: {said}")
                return said
            if not lacking and not error:
                return None
            if time.monotonic() > ends_s:
                if self._foreign(folder) and said.strip():
                    return said
                require_none("silent", f"lines are not served by {folder}, which says only {said!r}", lacking)
                raise ViolationError(f"silent: {folder} cannot be read, and names no command: {said}")
            time.sleep(PAUSE_S)

    def _check_that_erasures_reach_the_files(self, folder):
        """After a compaction no file of the folder has an erased line, or the status warns."""
        if not folder.forbidden & lines_in_folder(folder.data):
            return
        self.run(folder, "cluster", "compact")
        ends_s = time.monotonic() + ADVICE_S
        while not re.search(r"erasure|erased|`threefold repair", folder.warnings()):
            if not (left := folder.forbidden & lines_in_folder(folder.data)):
                return
            if time.monotonic() > ends_s:
                require_none("unreached", f"erased lines stay in the files of {folder} without a warning", left)
            time.sleep(PAUSE_S)

    def _follow(self, folder, said):
        """Run the `rm`, `serve`, `repair` or `restore` that a text names. If that fails, follow its own advice."""
        tried = []
        while not self._remove_named_file(folder, said):
            if DOUBT in said:
                if not folder.may_doubt:
                    raise ViolationError(f"doubted: the files of {folder} were not copied, but it says: {said}")
                with self.serving(folder, "--take-over"):
                    return
            command = _named_command(folder, said)
            if not command or command in tried:
                raise ViolationError(f"unrecovered: no advice leads on from here for {folder}: {said}")
            tried.append(command)
            code, said = self.run(folder, *command)
            if code == 0:
                return

    def _remove_named_file(self, folder, said):
        """True if a text names a file to remove."""
        if not (match := NAMED_REMOVAL.search(said)):
            return False
        if folder.data not in Path(match[1]).parents:
            raise ViolationError(f"misled: {folder} names another folder in {match[0]}")
        self.tell(f"  rm {match[1]}")
        with self.judge.watching(folder):
            Path(match[1]).unlink()
        return True

    def _give_back(self, folder):
        """True if the folder had files of root."""
        if not self._foreign(folder):
            return False
        self.tell(f"  chown -R {folder}")
        give(folder.data, folder.user)
        return True

    def _foreign(self, folder):
        return not_owned_by(folder.user, folder.data)

    def _report(self, folder, user, arguments, result):
        sudo = "sudo " if user == ROOT_USER != folder.user else ""
        words = re.sub(r"[\u2500-\u257f]", "", result).split()  # without the rules of tables
        self.tell(f"  {folder}$ {sudo}{shlex.join(map(str, arguments))} -> {' '.join(words)[:900]}")


def complaints(output):
    """The output of a host without the lines that only inform."""
    return "\n".join(line for line in output.splitlines() if '"level":"info"' not in line)


def _named_command(folder, text):
    """The arguments of the first command that a text names, completed as an operator would; None without one."""
    if not (match := NAMED_COMMAND.search(text)):
        return None
    words = shlex.split(match[1])
    if "--data" in words and Path(words[words.index("--data") + 1]) != folder.data:
        raise ViolationError(f"misled: {folder} names another folder in `{match[1]}`")
    if "BACKUP" in words and folder.backups:
        words[words.index("BACKUP")] = str(folder.backups[-1].path)
    if words == ["restore"] and folder.bucket:  # "with this URL"
        words += [folder.bucket.as_uri(), "--replace"]
    return [*words, "--yes"] if words[0] == "repair" else words


def _check_for_crash(output):
    if match := CRASH.search(output):
        raise ViolationError(f"crash: {output[max(0, match.start() - 300) : match.start() + 4_000]}")
