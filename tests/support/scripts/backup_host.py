"""A host whose data folder the commands back up and restore."""

import asyncio
import re
import shlex
from contextlib import closing

import pytest

from common.config import data_folder_lookup
from nodes.storage.archive import ArchiveLimits, Archiver, ArchiveRole, Bucket
from nodes.storage.journal import SqliteJournal
from scripts.launcher.local_cluster import Cluster
from tests.support.commands import threefold
from tests.support.nodes.journals import commit_own, messages_in, numbered_entries, range_of
from tests.unit.nodes.storage.segments.journals import LARGE

ENTRIES = numbered_entries(200)


class Host:
    """A stopped host, whose journal is opened for each step. Its folders have a space in their paths."""

    def __init__(self, folder):
        folder.mkdir()
        self.config = folder / "config.toml"
        self.config.write_text('[hazelcast]\nhazelcast-cluster-name = "test"\n')
        self.data = folder / "data"
        self.journal = self.data / "journal-5002.sqlite"
        self.backup = folder / "nightly"
        self.bucket = folder.parent / "bucket"
        self.url = ""

    def configure(self, text):
        self.config.write_text(self.config.read_text() + text)

    def run(self, *words, code=0):
        ended = threefold(*words, THREEFOLD_CONFIG=str(self.config))
        assert code == ended.returncode, ended.stdout + ended.stderr
        return ended.stdout + ended.stderr

    def paste(self, text, word, code=0):
        """Run the first command with a word that a text names."""
        line = next(line for line in re.findall("`threefold (.*?)`", text) if word in line)
        return self.run(*shlex.split(line), code=code)

    def work(self, step):
        bucket = Bucket(self.url) if self.url else None
        with closing(SqliteJournal(self.journal, "test", "a:1", remote=bucket, sizes=LARGE)) as journal:
            journal.maintenance.sealing = True
            return asyncio.run(step(journal))

    def store(self, entries, *, seal=True, as_range=range_of):
        async def step(journal):
            await journal.commit([as_range(entries, origin=journal.opened.incarnation)], None)
            if seal:
                await journal.engine.sealer.seal_all()

        self.work(step)

    def erase(self, *entries):
        async def step(journal):
            await commit_own(journal, await journal.plan_erasure(*(entry.id for entry in entries)))

        self.work(step)

    def upload(self, local_bytes=0):
        """Archive and merge everything, and delete the replaced objects."""
        if not self.url:
            self.url = f"file://{self.bucket}"
            self.configure(f'[archive]\nurl = "{self.url}"\n')

        async def step(journal):
            role = ArchiveRole(lambda: True, lambda _: asyncio.sleep(0, result=True))
            archiver = Archiver(journal, journal.engine.segments.remote, ArchiveLimits(local_bytes, 3_600, 0, 0), role)
            await archiver.flush()
            await archiver.flush()
            assert 0 == archiver.report(await journal.size()).waiting

        self.work(step)

    def read(self):
        async def step(journal):
            await journal.maintenance.check_database()
            return await messages_in(journal)

        return self.work(step)


@pytest.fixture
def host(tmp_path, monkeypatch):
    """A host with ten sealed messages. Nothing asks the ports or the processes of this machine."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr("scripts.launcher.background_processes.running", list)
    monkeypatch.setattr("scripts.launcher.free_ports.is_free", lambda _address: True)
    monkeypatch.setattr(data_folder_lookup, "has_registry", lambda _settings: False)
    monkeypatch.setattr(Cluster, "is_ready", lambda _cluster, number: number == 1)
    host = Host(tmp_path / "my host")
    host.store(ENTRIES[:10])
    return host


def flip(file):
    content = bytearray(file.read_bytes())
    content[100] ^= 1
    file.write_bytes(content)


def files_in(folder):
    return {file: file.read_bytes() for file in folder.rglob("*") if file.is_file()}
