"""What the files of a data folder, a backup or a bucket hold. It shares no code with the product, and changes no file.

It finds the lines whose text is like `line-a-17`: the name of a log, and a number.
"""

import contextlib
import gzip
import hashlib
import re
import shutil
import sqlite3
import tempfile
from pathlib import Path

import cramjam
import pyarrow as pa
import pyarrow.parquet as pq

LINE = re.compile(r"line-[a-z]+-\d+")
ID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
SET_ASIDE = "set-aside"


def lines(log, numbers):
    """The texts of some lines."""
    return [f"line-{log}-{number:05}" for number in numbers]


def lines_in_folder(folder, *, with_set_aside=True):
    """The lines in all intact SQLite and Parquet files below a folder. The draft of a repair does not count."""
    found = set()
    for file in files_in(folder):
        parts = file.relative_to(folder).parts
        if parts[0].endswith(".repair") or (parts[0] == SET_ASIDE and not with_set_aside):
            continue
        found |= lines_in_file(file)
    return found


def lines_in_file(file):
    if file.suffix == ".parquet":
        with contextlib.suppress(pa.ArrowException, OSError):
            texts = pq.ParquetFile(pa.BufferReader(file.read_bytes())).read(["msg"], use_threads=False)["msg"]
            return set(LINE.findall(" ".join(texts.to_pylist())))
    if file.suffix == ".sqlite":
        # A -wal of another time hides or damages what the file has by itself, so both readings count.
        return _lines_in_database(file, with_wal=True) | _lines_in_database(file, with_wal=False)
    return set()


def lines_in_bucket(bucket):
    """The lines in the objects and spools that a manifest names. Others are the remains of failed uploads."""
    found = set()
    manifests = _manifests(bucket)
    for file in files_in(bucket / "history") if bucket else ():
        if file.name in manifests:
            found |= lines_in_file(file)
    for file in files_in(bucket / "spool") if bucket else ():
        if file.name in manifests:
            found.update(LINE.findall(_unzipped(file)))
    return found


def erased_ids(folder):
    """The ids whose erasure a data folder knows of: in its journal, or in `erasures/`."""
    found = set(ID.findall(" ".join(map(_unzipped, files_in(folder / "erasures")))))
    for file in folder.glob("*.sqlite"):
        found.update(row[0] for row in _rows(file, "SELECT id FROM erasures", with_wal=True))
    return found


def fingerprint(folder):
    """The owner, the mode and the hash of everything below a folder, by its relative path."""
    entries = {}
    for path in folder.rglob("*") if folder else ():
        status = path.lstat()
        has_content = path.is_file() and not path.name.startswith("reserve-")  # 16 MB of zeros
        digest = hashlib.sha256(path.read_bytes()).hexdigest() if has_content else ""
        entries[str(path.relative_to(folder))] = status.st_uid, status.st_mode, digest
    return entries


def not_owned_by(user, folder):
    """The paths of a folder that belong to another user or group."""
    paths = [folder, *folder.rglob("*")] if folder and folder.exists() else []
    return {path for path in paths if (path.lstat().st_uid, path.lstat().st_gid) != (user, user)}


def files_in(folder):
    return sorted(path for path in folder.rglob("*") if path.is_file())


def _lines_in_database(file, *, with_wal):
    query = "SELECT msg, 0 FROM messages UNION ALL SELECT packed, 1 FROM blocks"
    found = set()
    for value, is_block in _rows(file, query, with_wal=with_wal):
        text = bytes(cramjam.lz4.decompress_block(value)).decode(errors="replace") if is_block else value
        found.update(LINE.findall(text))
    return found


def _rows(file, query, *, with_wal):
    """The result of a query on a copy of a database; nothing if SQLite finds it damaged."""
    with tempfile.TemporaryDirectory() as scratch, contextlib.suppress(sqlite3.Error, FileNotFoundError):
        shutil.copyfile(file, Path(scratch, "copy"))
        if with_wal and Path(f"{file}-wal").exists():
            shutil.copyfile(f"{file}-wal", Path(scratch, "copy-wal"))
        with contextlib.closing(sqlite3.connect(Path(scratch, "copy"))) as connection:
            connection.execute("PRAGMA synchronous = OFF")
            if connection.execute("PRAGMA integrity_check").fetchall() == [("ok",)]:
                return connection.execute(query).fetchall()
    return []


def _manifests(bucket):
    return " ".join(map(_unzipped, files_in(bucket / "manifest"))) if bucket else ""


def _unzipped(file):
    with contextlib.suppress(OSError, EOFError):
        return gzip.decompress(file.read_bytes()).decode()
    return ""
