"""Reads and writes the objects of an archive, in an S3-compatible bucket or in a folder that all nodes share.

It wraps the library obstore, and turns its errors into a StoreError that tells the operator what to do. S3's Object
Lock is tested only with a mock.
"""

import contextlib
import os
import re
import threading
import time
from collections.abc import Iterator, Sequence
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote, urlsplit

from obstore.exceptions import AlreadyExistsError, BaseError, PermissionDeniedError, UnauthenticatedError
from obstore.store import LocalStore, S3Store

from common.errors import StoreError
from common.file_helpers import flush_folder, write_flushed

if TYPE_CHECKING:
    from obstore.store import S3Config

ATTEMPTS = 3  # of a request that stalls, loses its connection or gets a 5xx status
# Timeouts for a store that sends nothing. They are divided among the attempts, and do not limit a slow download.
SHORT_S = 9.0  # for a manifest, or for parts of a segment
LONG_S = 20.0  # for a whole segment, or a page of a listing
DOWNLOAD_S = 600.0  # limit of one attempt that keeps receiving data
UPLOAD_BYTES = 5_000_000  # obstore cannot see the progress of an upload, so it gets LONG_S for each such amount
CONFLICT_PAUSES_S = (0.1, 0.3, 1.0, 2.0)  # between conditional puts while another writer's put is in flight
PROBE = "probe"  # the object with which `probe` tries conditional puts
PAGE_NAMES = 1_000  # that S3 lists in one response
CAUSE_CHARACTERS = 300

_ENDPOINTS = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")  # in order of precedence
_KEY_ID, _SECRET_KEY = "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"
_TOKENS = ("AWS_SESSION_TOKEN", "AWS_TOKEN")
_SECRETS = (_KEY_ID, _SECRET_KEY, *_TOKENS, "AWS_SSE_CUSTOMER_KEY_BASE64")
_HEADER_TEXT = r"([!-~]([ -~]*[!-~])?)?"
# For each variable: the pattern of its value, and a description of a right one.
_FORMATS = {
    _KEY_ID: (_HEADER_TEXT, "a key id such as AKIAIOSFODNN7EXAMPLE"),
    _SECRET_KEY: (r"(?!\s)[^\x00-\x1f\x7f\ud800-\udfff]*(?<!\s)", "the key alone, such as wJalrXUtnFEMI/K7MDEXAMPLE"),
    **dict.fromkeys(_TOKENS, (_HEADER_TEXT, "the token on one line, such as IQoJb3JpZ2luEXAMPLE")),
    **dict.fromkeys(("AWS_REGION", "AWS_DEFAULT_REGION"), (r"[A-Za-z0-9._:-]*", "a region such as eu-central-1")),
}
_S3_URL = re.compile(r"s3://[A-Za-z0-9._-]+(/(?!\.\.?(/|$))[^/?#\x00-\x1f\x7f]+)*/?")
_ENDPOINT_URL = re.compile(r"(?ai)https?://([\w.-]+|\[[0-9a-f:.]+\])(:\d+)?(/[\w./~%+=:@-]*)?")
_S3_CODE = re.compile(r"<Code>([\w.]+)</Code>")
_STATUS = re.compile(r"non-2xx status code: (\d{3})")
_NEEDS_CHECKSUM = re.compile(r"status code: 400.*(InvalidRequest|Content-?MD5|checksum)", re.DOTALL | re.IGNORECASE)
_WRONG_REGION = "is in another region: set AWS_REGION to that of the bucket, such as eu-central-1"
_CAUSES = {  # by S3's error code
    "NoSuchBucket": "names a bucket that does not exist: create it, or correct the URL or AWS_ENDPOINT_URL",
    "RequestTimeTooSkewed": "refuses the time of this host: set its clock",
    **dict.fromkeys(
        ("ExpiredToken", "TokenRefreshRequired"), "refuses an expired token: renew AWS_SESSION_TOKEN and restart"
    ),
    **dict.fromkeys(
        ("AuthorizationHeaderMalformed", "IllegalLocationConstraintException", "InvalidRegion"), _WRONG_REGION
    ),
}


class _ClientOptions(NamedTuple):
    """The options that obstore fixes for each client. The timeouts are those of one attempt."""

    silence_s: float
    total_s: float = DOWNLOAD_S
    checksum: bool = False


class Bucket:
    """Objects by name, below the prefix of a URL. All methods block, are thread-safe, and raise StoreError.

    Malformed settings are reported by each request, not by the constructor, so a node starts and warns about them.

    Args:
        url: `s3://BUCKET/PREFIX`, with endpoint and credentials from the AWS_* variables, or `file:///FOLDER`.
        doubt: why the bucket may belong to another data folder. If it is set, every write fails with this reason.

    Attributes:
        failure: why a read failed; reads that need the bucket fail at once until its user resets this to "".
        requests, received_bytes: totals since the start, without the retries inside obstore.
    """

    def __init__(self, url: str, doubt: str = "") -> None:
        self.url = url
        self.doubt = doubt
        self.failure = ""
        self.requests = self.received_bytes = 0
        self._folder = Path(unquote(url.removeprefix("file://"))) if url.startswith("file://") else None
        self._stores: dict[_ClientOptions, S3Store | LocalStore] = {}
        self._needs_checksum = False
        self._counting = threading.Lock()
        self._connecting = threading.Lock()

    def get(self, name: str, *, timeout_s: float = SHORT_S) -> bytes | None:
        """Return the content of an object, or None if it does not exist.

        It fails if no data arrives for `timeout_s`.
        """
        with self._translating_errors():
            return self._download(name, timeout_s)

    def get_ranges(self, name: str, ranges: Sequence[tuple[int, int]]) -> list[bytes] | None:
        """Return some [start, end) parts of an object, fetched ten at a time, or None if it does not exist.

        The parts of a truncated object may be short or empty.
        """
        starts, ends = zip(*ranges, strict=True)
        with self._translating_errors(), self._ignoring_missing_object():
            store = self._store(_ClientOptions(SHORT_S / ATTEMPTS), requests=len(ranges))
            try:
                parts = [bytes(part) for part in store.get_ranges(name, starts=starts, ends=ends, coalesce=0)]
            except BaseError as error:
                # A range beyond the end of a truncated object fails, too: with 416 in S3, with any error in a folder.
                may_be_truncated = self._folder or _status(error) == "416"
                if not may_be_truncated or store.head(name)["size"] >= max(ends):
                    raise
                parts = [b""] * len(ranges)  # The bucket works, so reads of other objects must go on.
            self._count(received_bytes=sum(map(len, parts)))
            return parts

        # This is reached only if `_ignoring_missing_object` has suppressed the error about a missing object.
        return None

    def size(self, name: str) -> int | None:
        """Return the size of an object in bytes, or None if it does not exist."""
        options = _ClientOptions(SHORT_S / ATTEMPTS)
        with self._translating_errors(), self._ignoring_missing_object():
            try:
                return self._store(options).head(name)["size"]
            except (BaseError, FileNotFoundError) as error:
                if not _status(error).startswith("4"):
                    raise
            # HEAD was answered with a 4xx status, but has no body with an error code, so a missing bucket looks like a
            # missing object. A GET tells them apart.
            return self._store(options).get(name).meta["size"]
        return None  # `_ignoring_missing_object` has suppressed the error about a missing object.

    def names(self, folder: str) -> list[str]:
        """Return the names of all objects in a folder."""
        return [name for page in self.pages(folder) for name in page]

    def pages(self, folder: str) -> Iterator[list[str]]:
        """List a folder lazily, PAGE_NAMES names at a time. The iterator ends with its first error."""
        with self._translating_errors():
            for page in self._store(_ClientOptions(LONG_S / ATTEMPTS)).list(folder, chunk_size=PAGE_NAMES):
                yield [entry["path"] for entry in page]
            self._check_folder()

    def create(self, name: str, data: bytes, *, draft: str = "") -> bool:
        """Store an object durably, unless its name is taken.

        If the bucket is a folder, the bytes are first written under a name that begins with `draft`, which a crash may
        leave behind.

        Returns:
            True if the object now has these bytes, whichever call stored them; False if it has others.

        Raises:
            StoreError: the object may or may not be stored.
        """
        with self._translating_errors(is_read=False):
            if self._folder:
                self._store(_ClientOptions(SHORT_S / ATTEMPTS))  # the first use creates the folder
                draft = f"{draft or name}.{os.urandom(4).hex()}.partial"  # several nodes may write at once
                return _create_file(self._folder / name, self._folder / draft, data)

            return self._create_in_s3(name, data)

    def _create_in_s3(self, name: str, data: bytes) -> bool:
        """Create an object unless its name is taken. Return True if it now has `data`, and False if it has other bytes.

        Retries if S3 reports that the name is taken, but there is no such object yet.
        """
        for pause_s in (0.0, *CONFLICT_PAUSES_S):
            time.sleep(pause_s)
            try:
                self._put(name, data)
            except AlreadyExistsError:
                # S3 has answered 412 (it exists) or 409 (another put is in flight, and may still fail). An existing
                # object may be our own, from an attempt whose response was lost.
                stored = self._download(name, LONG_S)
                if stored is not None:
                    return stored == data
            except BaseError:
                # The put may have succeeded although it failed. If not, its own error is the one to report.
                with contextlib.suppress(BaseError, OSError):
                    if self._download(name, SHORT_S) == data:
                        return True
                raise
            else:
                return True
        raise StoreError(f"{self.url} keeps reporting a conflict for {name}, but does not have that object")

    def delete(self, name: str) -> None:
        """Delete an object if it exists."""
        with self._translating_errors(is_read=False), self._ignoring_missing_object():
            self._store(_ClientOptions(SHORT_S / ATTEMPTS)).delete(name)

    def probe(self) -> None:
        """Check that objects can be created, and that the store refuses to overwrite them."""
        self.create(PROBE, b"")
        if self.create(PROBE, os.urandom(16)):
            raise StoreError(f"{self.url} ignores conditional puts (If-None-Match), which the archive needs")

    def _download(self, name: str, timeout_s: float) -> bytes | None:
        """Return the content of an object, or None if it does not exist. The errors of obstore are not translated."""
        with self._ignoring_missing_object():
            data = bytes(self._store(_ClientOptions(timeout_s / ATTEMPTS)).get(name).bytes())
            self._count(received_bytes=len(data))
            return data
        return None

    def _put(self, name: str, data: bytes) -> None:
        """Upload an object unless its name exists.

        A checksum is sent only after the store has demanded one, because Object Lock needs it but some stores reject
        it.
        """
        # Allow one more LONG_S for each UPLOAD_BYTES. No response comes during an upload, so the limit on silence is
        # the same as that on the whole request.
        timeout_s = LONG_S * (1 + len(data) // UPLOAD_BYTES)
        options = _ClientOptions(timeout_s, timeout_s, self._needs_checksum)
        try:
            self._store(options).put(name, data, mode="create")
        except BaseError as error:
            if options.checksum or not _NEEDS_CHECKSUM.search(_text(error)):
                raise
            self._store(options._replace(checksum=True)).put(name, data, mode="create")
            self._needs_checksum = True

    def _store(self, options: _ClientOptions, *, requests: int = 1) -> S3Store | LocalStore:
        """Return the client with these options, for a number of requests that are counted here."""
        self._count(requests=requests)
        with self._connecting:
            if options not in self._stores:
                self._stores[options] = _open_folder(self._folder) if self._folder else _open_s3(self.url, options)
            return self._stores[options]

    def _count(self, *, requests: int = 0, received_bytes: int = 0) -> None:
        with self._counting:
            self.requests += requests
            self.received_bytes += received_bytes

    def _check_folder(self) -> None:
        """Raise FileNotFoundError if the folder has disappeared, which obstore takes for an empty store."""
        if self._folder:
            self._folder.stat()

    @contextlib.contextmanager
    def _ignoring_missing_object(self) -> Iterator[None]:
        """Suppress the error for a missing object. obstore raises the same type if the whole bucket is missing."""
        try:
            yield
        except FileNotFoundError as error:
            if _code(error) == "NoSuchBucket":
                raise
            self._check_folder()

    @contextlib.contextmanager
    def _translating_errors(self, *, is_read: bool = True) -> Iterator[None]:
        """Turn each failure into a StoreError that names its cause, and note that of a read in `failure`."""
        # `doubt` says why the bucket may belong to another data folder. Such a bucket is never written to.
        if self.doubt and not is_read:
            raise StoreError(self.doubt)
        try:
            yield
        except BaseException as error:
            # A panic of obstore's Rust code is a BaseException. Anything else unexpected, such as a cancellation,
            # passes.
            if not (isinstance(error, StoreError | BaseError | OSError | ValueError) or _is_panic(error)):
                raise
            reason = str(error) if isinstance(error, StoreError) else f"{self.url} {_cause(error)}"
            if is_read:
                self.failure = reason
            raise StoreError(reason) from None  # the original has the whole response, in which S3 repeats tokens


# Folders


def _open_folder(folder: Path) -> LocalStore:
    if not folder.is_absolute():
        raise StoreError("the URL of the archive has a relative path: expected one such as file:///mnt/archive")
    with contextlib.suppress(FileExistsError):
        folder.mkdir(mode=0o700)  # not its parents: they are missing if a disk is not mounted
    return LocalStore(folder)


def _create_file(path: Path, draft: Path, data: bytes) -> bool:
    """Create a file atomically and durably, by writing `draft` and linking it to `path`. obstore would not flush it.

    Returns False if `path` already exists with different content.
    """
    for folder in (path.parent, draft.parent):
        folder.mkdir(mode=0o700, exist_ok=True)
    try:
        write_flushed(draft, data)
        os.link(draft, path)
    except FileExistsError:
        if path.read_bytes() != data:
            return False
    finally:
        draft.unlink(missing_ok=True)

    # Make the new name durable, and that of its folder, which may be new too.
    flush_folder(path.parent)
    flush_folder(path.parent.parent)
    return True


# Settings of S3


def _open_s3(url: str, options: _ClientOptions) -> S3Store:
    """Return a client for a bucket; raises StoreError for malformed settings, on which obstore would panic."""
    if not _S3_URL.fullmatch(unquote(url)):  # the message omits the URL, which may contain a password
        raise StoreError(
            "the URL of the archive is malformed: expected one such as s3://logs/production or file:///mnt/archive"
        )

    # The first of the endpoint variables that is set applies; "" if none is.
    variable = next((name for name in _ENDPOINTS if name in os.environ), "")
    if problem := _endpoint_problem(variable) or _credentials_problem():
        raise StoreError(f"{url} cannot be used: {problem}")

    config: S3Config = {"disable_bulk_delete": True}  # not every store has it, and objects are deleted singly anyway
    if variable:
        config["endpoint"] = os.environ[variable]
    if options.checksum:
        config["checksum_algorithm"] = "sha256"
    return S3Store.from_url(
        url,
        config=config,
        client_options={
            "allow_http": config.get("endpoint", "").lower().startswith("http://"),
            "read_timeout": timedelta(seconds=options.silence_s),
            "timeout": timedelta(seconds=options.total_s),
        },
        retry_config={"max_retries": ATTEMPTS - 1, "retry_timeout": timedelta(seconds=options.total_s)},
    )


def _endpoint_problem(variable: str) -> str:
    """Describe what is wrong with the endpoint URL in an environment variable, or return "" if nothing is.

    `variable` is the name of that variable, or "" if none is set.
    """
    if not variable:
        return ""
    value = os.environ[variable]
    with contextlib.suppress(ValueError):  # urlsplit checks the range of the port, and an IPv6 address
        if _ENDPOINT_URL.fullmatch(value) and urlsplit(value).port != 0:
            return ""
    lacks_scheme = not value.lower().startswith(("http://", "https://"))
    flaw = _flaw(value) or ("does not start with http:// or https://" if lacks_scheme else "is malformed")
    return f"{variable} {flaw}; expected a URL such as http://seaweedfs:8333"


def _credentials_problem() -> str:
    """Return what is wrong with the keys, the token or the region, or an empty result if they are right.

    It never quotes a value.
    """
    for variable, (pattern, expected) in _FORMATS.items():
        if not re.fullmatch(pattern, value := os.environ.get(variable, "")):
            return f"{variable} {_flaw(value) or 'contains an invalid character'}; expected {expected}"
    for present, absent in ((_KEY_ID, _SECRET_KEY), (_SECRET_KEY, _KEY_ID)):
        if present in os.environ and absent not in os.environ:
            return f"{absent} is not set, although {present} is; expected {_FORMATS[absent][1]}"
    return ""


def _flaw(value: str) -> str:
    """Describe an invisible mistake in the value of an environment variable, or return "" if it has none."""
    if not value:
        return "is set but empty"
    if "\n" in value or "\r" in value:
        return "contains a line break"
    return "contains white space" if any(map(str.isspace, value)) else ""


# Errors of obstore, whose details exist only in their texts


def _cause(error: BaseException) -> str:
    """Describe an error in one line and without secrets, to continue a sentence that begins with the URL."""
    text = _text(error)
    code = _code(error)
    status = _status(error)
    if code in _CAUSES:
        cause = _CAUSES[code]
    elif "redirect without LOCATION" in text:
        cause = _WRONG_REGION
    elif isinstance(error, PermissionDeniedError | UnauthenticatedError) or status in ("401", "403"):
        cause = "refuses the credentials"
    elif status == "501":
        feature = "conditional puts (If-None-Match)" if "performing PUT" in text else "a basic S3 request"
        cause = f"does not implement {feature}, which the archive needs"
    elif code:
        cause = "refuses a request"
    elif "TimedOut" in str(error):
        cause = "does not answer in time"
    elif "ConnectionRefused" in str(error):
        cause = "refuses connections"
    elif any(kind in str(error) for kind in ("IncompleteMessage", "ConnectionReset", "BrokenPipe")):
        cause = "closes connections without a response"
    else:
        return f"cannot be used: {_unknown_cause(error)}"
    return f"{cause} ({code})" if code else cause


def _unknown_cause(error: BaseException) -> str:
    """Return the text of an error without secrets, after the names of the variables that may have caused it."""
    text = _text(error)
    variables = {name: value for name, value in os.environ.items() if name.startswith("AWS_") and value}
    # A variable is a suspect if the error quotes its value, or if the error is about a header that cannot hold it.
    is_about_header = _is_panic(error) or "header value" in text
    suspects = [
        name
        for name, value in variables.items()
        if f'"{value}"' in text or (is_about_header and not value.isprintable())
    ]
    # The longest secret is replaced first, because it may contain a shorter one.
    for secret in sorted((variables[name] for name in _SECRETS if name in variables), key=len, reverse=True):
        text = text.replace(secret, "***")
    text = " ".join(text.split())[:CAUSE_CHARACTERS]
    if suspects:
        return f"correct or unset {', '.join(sorted(suspects))}: {text}"
    if _is_panic(error):
        return f"an AWS_* variable is malformed; expected values such as AWS_ENDPOINT_URL=http://seaweedfs:8333: {text}"
    return text


def _text(error: BaseException) -> str:
    """Return the message of an error, without the dump that obstore appends."""
    return str(error).partition("\n\nDebug source")[0]


def _code(error: BaseException) -> str:
    """S3's error code, such as "NoSuchKey"; empty if the response had none."""
    return match[1] if (match := _S3_CODE.search(_text(error))) else ""


def _status(error: BaseException) -> str:
    """Return the HTTP status, such as "404", or an empty result if there was no response."""
    return match[1] if (match := _STATUS.search(_text(error))) else ""


def _is_panic(error: BaseException) -> bool:
    """Return True for a panic of Rust code. Its type is a BaseException that cannot be imported."""
    return type(error).__name__ == "PanicException"
