"""The object store of an archive: an S3-compatible bucket, or a folder that all nodes share."""

import contextlib
import os
import re
from collections.abc import Iterator, Sequence
from datetime import timedelta
from pathlib import Path
from urllib.parse import unquote

from obstore.exceptions import AlreadyExistsError, BaseError, PermissionDeniedError, UnauthenticatedError
from obstore.store import LocalStore, S3Store

from common.errors import StoreError
from common.files import flush_folder

SHORT_S = 4.0  # timeout for a manifest, or for parts of a segment
LONG_S = 20.0  # timeout for a whole segment or a page of a listing; a node that stops waits this long at most
PROBE = "probe"  # the object with which `probe` tries conditional puts
CAUSE_CHARACTERS = 300

_ENDPOINTS = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")
_S3_CODE = re.compile(r"<Code>(\w+)</Code>")


class Bucket:
    """Objects by name, below the prefix of a URL. All methods block, and raise StoreError with the cause.

    Args:
        url: `s3://BUCKET/PREFIX`, with endpoint and credentials from the AWS_* variables, or `file:///FOLDER`.

    Attributes:
        failure: why a read failed; reads that need the bucket fail at once until its user resets this to "".
        requests, received_bytes: totals since the start.
    """

    def __init__(self, url: str) -> None:
        self.url, self.failure = url, ""
        self.requests = self.received_bytes = 0
        self._folder = Path(unquote(url.removeprefix("file://"))) if url.startswith("file://") else None
        self._stores: dict[float, S3Store | LocalStore] = {}

    def get(self, name: str, *, timeout_s: float = SHORT_S) -> bytes | None:
        """The content of an object; None if it does not exist."""
        with self._request(timeout_s) as store, contextlib.suppress(FileNotFoundError):
            data = bytes(store.get(name).bytes())
            self.received_bytes += len(data)
            return data
        return None

    def get_ranges(self, name: str, ranges: Sequence[tuple[int, int]]) -> list[bytes] | None:
        """Some [start, end) parts of an object, fetched in parallel; None if it does not exist."""
        starts, ends = zip(*ranges, strict=True)
        with self._request(SHORT_S) as store, contextlib.suppress(FileNotFoundError):
            self.requests += len(ranges) - 1
            parts = [bytes(part) for part in store.get_ranges(name, starts=starts, ends=ends, coalesce=0)]
            self.received_bytes += sum(map(len, parts))
            return parts
        return None

    def size(self, name: str) -> int | None:
        """The size of an object in bytes; None if it does not exist."""
        with self._request(SHORT_S) as store, contextlib.suppress(FileNotFoundError):
            return store.head(name)["size"]
        return None

    def names(self, folder: str) -> list[str]:
        """The names of all objects in a folder."""
        with self._request(LONG_S) as store:
            return [entry["path"] for page in store.list(folder, chunk_size=1_000) for entry in page]

    def create(self, name: str, data: bytes, *, draft: str = "") -> bool:
        """Store a new object durably; False if the name is taken. In a folder, a crash may leave `draft`.*."""
        with self._request(LONG_S, is_read=False) as store:
            if self._folder:
                draft = f"{draft or name}.{os.urandom(4).hex()}.partial"  # several nodes may write at once
                return _create_file(self._folder / name, self._folder / draft, data)
            try:
                store.put(name, data, mode="create")
            except AlreadyExistsError:
                return False
        return True

    def delete(self, name: str) -> None:
        """Delete an object if it exists."""
        with self._request(SHORT_S, is_read=False) as store, contextlib.suppress(FileNotFoundError):
            store.delete(name)

    def probe(self) -> None:
        """Check that objects can be created, and that the store refuses to overwrite them."""
        if all(self.create(PROBE, b"") for _ in range(2)):
            raise StoreError(f"{self.url} ignores conditional puts (If-None-Match), which the archive needs")

    @contextlib.contextmanager
    def _request(self, timeout_s: float, *, is_read: bool = True) -> Iterator[S3Store | LocalStore]:
        self.requests += 1
        try:
            if timeout_s not in self._stores:
                self._stores[timeout_s] = self._connect(timeout_s)
            yield self._stores[timeout_s]
        except (BaseError, OSError, ValueError) as error:
            reason = f"{self.url} {_cause(error)}"
            self.failure = reason if is_read else self.failure
            raise StoreError(reason) from error

    def _connect(self, timeout_s: float) -> S3Store | LocalStore:
        if self._folder:
            with contextlib.suppress(FileExistsError):
                self._folder.mkdir(mode=0o700)  # not its parents: they are missing if a disk is not mounted
            return LocalStore(self._folder)
        endpoint = next(filter(None, map(os.environ.get, _ENDPOINTS)), "")
        return S3Store.from_url(
            self.url,
            client_options={"timeout": timedelta(seconds=timeout_s), "allow_http": endpoint.startswith("http://")},
            retry_config={"max_retries": 2, "retry_timeout": timedelta(seconds=SHORT_S / 2)},
        )


def _create_file(path: Path, draft: Path, data: bytes) -> bool:
    """Create a file atomically; False if it exists. obstore does not flush, and nodes delete what is archived."""
    for folder in (path.parent, draft.parent):
        folder.mkdir(mode=0o700, exist_ok=True)
    try:
        with os.fdopen(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        os.link(draft, path)
    except FileExistsError:
        return False
    finally:
        draft.unlink(missing_ok=True)
    flush_folder(path.parent)
    flush_folder(path.parent.parent)
    return True


def _cause(error: Exception) -> str:
    """What went wrong, in one line. obstore's texts have the whole response, and a dump of the error."""
    text = str(error).partition("\n\nDebug source")[0]
    if code := _S3_CODE.search(text):
        is_denied = isinstance(error, PermissionDeniedError | UnauthenticatedError)
        return f"{'refuses the credentials' if is_denied else 'refuses a request'} ({code[1]})"
    if isinstance(error, PermissionDeniedError | UnauthenticatedError):
        return "refuses the credentials"
    if "TimedOut" in str(error):
        return "does not answer in time"
    if "ConnectionRefused" in str(error):
        return "refuses connections"
    return f"cannot be used: {' '.join(text.split())[:CAUSE_CHARACTERS]}"
