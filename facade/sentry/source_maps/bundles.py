"""Finds and validates the source maps in a bundle.

A bundle is a header of 8 bytes and a ZIP file. Its `manifest.json` has the type, the URL and the debug id of each file.
Nothing is extracted to a disk, and no URL is fetched.
"""

import base64
import codecs
import re
import uuid
import zipfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO, NamedTuple

import msgspec
from msgspec import Raw, Struct

from common.errors import RequestError, TooLargeError
from facade.greenlet_scheduler import Scheduler, TimeSlices
from facade.json_nesting import TOO_DEEP

MIB = 2**20
MAX_FILE_BYTES = 64 * MIB  # the limit on a map together with its script, which are in memory at once
MAX_UNPACKED_BYTES = 512 * MIB  # the limit on all maps and scripts of a bundle
MAX_MANIFEST_BYTES = 4 * MIB
MAX_BUNDLE_MAPS = 5_000
STEP_BYTES = 262_144  # Other requests get a turn after this much was decompressed.
NAME_CHARACTERS = 200
MANIFEST = "manifest.json"
MAP_VERSION = 3
MAX_SURROGATES = 10_000

_SCRIPT_TYPES = ("minified_source", "source")
_INLINE_MAP = re.compile(rb"//# sourceMappingURL=data:application/json;(?:charset=[\w-]{1,20};)?base64,([\w+/=]+)")
_MAPPINGS = re.compile(rb'"(?:[A-Za-z0-9+/,;]++|\\/|\\u00[0-7][0-9A-Fa-f])*+"')
_SURROGATE = re.compile(rb"\\u(?<!\\\\u)[dD][89a-fA-F][0-9a-fA-F]{2}")
_PROTECTIVE_LINE = re.compile(rb"\)\]\}'[^\n]*\n")  # The format allows this first line, which keeps a map from running.
_NO_DEBUG_IDS = (
    "no file of this upload has a debug id, and Threefold matches source maps only by these. Build with Sentry's "
    "plugin for your bundler, or run `sentry-cli sourcemaps inject FOLDER` before you upload and deploy that folder"
)
_NO_MAPS = (
    "this upload has scripts with debug ids, but no source map for them. Let the bundler write maps, as with "
    '`build.sourcemap: "hidden"` in Vite or `devtool: "hidden-source-map"` in webpack'
)


class _ListedFile(Struct):
    type: str | None = None
    url: str | None = None
    headers: dict[str, str] = {}


class _BundleManifest(Struct):
    files: dict[str, _ListedFile] = {}


class _MapOutline(Struct):
    """The members that make a source map. `Raw` keeps them undecoded, so that validating takes no memory."""

    version: int
    mappings: Raw = Raw()
    sources: Raw = Raw()
    sections: Raw = Raw()


class BundledMap(NamedTuple):
    """A map in a bundle. Without `map_file`, the script may contain it. `file` is the name that people see."""

    debug_id: str
    file: str
    map_file: zipfile.ZipInfo | None
    script_file: zipfile.ZipInfo | None

    @property
    def files(self) -> list[zipfile.ZipInfo]:
        return [file for file in (self.map_file, self.script_file) if file]


class MapBundle:
    """An uploaded bundle. Its constructor and its methods raise RequestError if it is invalid or too large."""

    def __init__(self, file: IO[bytes], scheduler: Scheduler) -> None:
        self._slices = TimeSlices(scheduler)
        with _reading("the upload"):
            self._zip = zipfile.ZipFile(file)
        for name in self._slices.paced(self._zip.namelist()):
            if ".." in re.split(r"[/\\]", name) or name.startswith("/"):
                raise RequestError(f"the path {name[:NAME_CHARACTERS]!r} leads out of the bundle; use one like a/b.js")
        self._listed = self._list_maps()
        self._check_sizes()

    def maps(self) -> Iterator[tuple[BundledMap, bytes | bytearray, bytes | bytearray]]:
        """Yield each map with its JSON and its script, one at a time."""
        has_maps = False
        for listed in self._listed:
            script = self._read(listed.script_file) if listed.script_file else b""
            map_json = self._read(listed.map_file) if listed.map_file else _inline_map(script, listed.file)
            if map_json is not None:
                has_maps = True
                yield listed, _validated(map_json, listed.file), script
            del map_json, script  # Otherwise they would stay in memory beside the next ones.
        if not has_maps:
            raise RequestError(_NO_MAPS)

    def _list_maps(self) -> list[BundledMap]:
        """Pair maps and scripts by their debug ids, in the order of the bundle. Other files are ignored."""
        maps: dict[str, zipfile.ZipInfo] = {}
        scripts: dict[str, zipfile.ZipInfo] = {}
        urls: dict[str, str] = {}
        for path, listed in self._slices.paced(self._manifest().files.items()):
            headers = {name.lower().replace("_", "-"): value for name, value in listed.headers.items()}
            if not headers.get("debug-id") or listed.type not in ("source_map", *_SCRIPT_TYPES):
                continue
            debug_id = parse_debug_id(headers["debug-id"])
            files = maps if listed.type == "source_map" else scripts
            files[debug_id] = self._member(path)
            if files is maps or debug_id not in urls:
                urls[debug_id] = (listed.url or path).removeprefix("~/")[-NAME_CHARACTERS:]
        if not urls:
            raise RequestError(_NO_DEBUG_IDS)
        paired = [
            BundledMap(debug_id, url, maps.get(debug_id), scripts.get(debug_id)) for debug_id, url in urls.items()
        ]
        return sorted(paired, key=lambda listed: listed.files[0].header_offset)

    def _manifest(self) -> _BundleManifest:
        member = self._member(MANIFEST)
        if member.file_size > MAX_MANIFEST_BYTES:
            raise TooLargeError(f"{MANIFEST} is over {MAX_MANIFEST_BYTES // MIB} MiB; upload one folder at a time")
        try:
            return msgspec.json.decode(self._read(member), type=_BundleManifest)
        except RecursionError as error:
            raise RequestError(f"the bundle's {MANIFEST} is not valid: {TOO_DEEP}") from error
        except ValueError as error:
            raise RequestError(f"the bundle's {MANIFEST} is not valid: {str(error)[:200]}") from error

    def _check_sizes(self) -> None:
        """Check the sizes that the ZIP file declares, before anything large is read. `zipfile` never returns more."""
        if len(self._listed) > MAX_BUNDLE_MAPS:
            raise TooLargeError(f"the bundle has over {MAX_BUNDLE_MAPS:,} source maps; upload one folder at a time")
        total_bytes = 0
        for listed in self._listed:
            size_bytes = sum(file.file_size for file in listed.files)
            if size_bytes > MAX_FILE_BYTES:
                raise TooLargeError(
                    f"{listed.file!r} unpacks to {size_bytes // MIB:,} MiB with its script, and the limit is "
                    f"{MAX_FILE_BYTES // MIB} MiB; let the bundler split that script"
                )
            total_bytes += sum(max(file.file_size, file.compress_size) for file in listed.files)
        if total_bytes > MAX_UNPACKED_BYTES:
            raise TooLargeError(
                f"the bundle unpacks to {total_bytes // MIB:,} MiB, and the limit is {MAX_UNPACKED_BYTES // MIB} MiB; "
                "upload one folder at a time"
            )

    def _member(self, path: str) -> zipfile.ZipInfo:
        try:
            member = self._zip.getinfo(path)
        except KeyError:
            raise RequestError(f"the bundle lacks its file {path[:NAME_CHARACTERS]!r}; upload it again") from None
        # `zipfile` decompresses the other methods without a limit on the memory.
        if member.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
            raise RequestError(f"{path[:NAME_CHARACTERS]!r} is compressed by an unsupported method; use deflate")
        return member

    def _read(self, member: zipfile.ZipInfo) -> bytearray:
        content = bytearray()
        with _reading(repr(member.filename[:NAME_CHARACTERS])), self._zip.open(member) as file:
            for step in self._slices.paced(iter(lambda: file.read(STEP_BYTES), b"")):
                content += step
        return content


def parse_debug_id(text: str) -> str:
    """Return a debug id in the form in which it is stored. Raises RequestError."""
    try:
        return str(uuid.UUID(text))
    except ValueError:
        example = "6f1c2a9e-3b7d-4c58-9e21-0a4b8d7f5c36"
        raise RequestError(f"{text[:80]!r} is not a debug id, which is a UUID such as {example}") from None


@contextmanager
def _reading(subject: str) -> Iterator[None]:
    """Turn the many errors that `zipfile` raises for a damaged or encrypted file into a RequestError."""
    try:
        yield
    except (zipfile.BadZipFile, zlib.error, EOFError, OSError, ValueError, RuntimeError, OverflowError) as error:
        reason = str(error)[:200] or "it ends too early"
        raise RequestError(f"{subject} is damaged, or is not a bundle of source maps: {reason}") from error


def _inline_map(script: bytes | bytearray, name: str) -> bytes | None:
    """Return the map that a script has in its last comment about one, or None."""
    match = _INLINE_MAP.match(script, max(script.rfind(b"\n//# sourceMappingURL=") + 1, 0))
    try:
        return base64.b64decode(match[1]) if match else None
    except ValueError as error:
        raise RequestError(f"the source map within {name!r} is not valid Base64: {error}") from error


def _validated(map_json: bytes | bytearray, name: str) -> bytes | bytearray:
    """Return a map as plain JSON. Raises RequestError unless it has the outline of a source map."""
    if map_json.startswith(codecs.BOM_UTF8):
        map_json = map_json[len(codecs.BOM_UTF8) :]
    if first_line := _PROTECTIVE_LINE.match(map_json):
        map_json = map_json[first_line.end() :]
    problem = _problem(map_json)
    if problem:  # JavaScript allows half of a surrogate pair in a string, but most parsers of JSON do not.
        map_json = _SURROGATE.sub(rb"\\ufffd", map_json, count=MAX_SURROGATES)
        problem = _problem(map_json)
    if problem:
        raise RequestError(f"{name!r} is not a valid source map: {problem}; build it again, or leave it out")
    return map_json


def _problem(map_json: bytes | bytearray) -> str:
    """Say why this is not a source map, or return ""."""
    try:
        outline = msgspec.json.decode(map_json, type=_MapOutline)
    except (ValueError, RecursionError) as error:
        return TOO_DEEP if isinstance(error, RecursionError) else str(error)[:200]
    if outline.version != MAP_VERSION:
        return f"its version is not {MAP_VERSION}"
    if _is_array(outline.sections):  # An index map consists of other maps.
        return ""
    if not _is_array(outline.sources):
        return "it has no list of `sources`"
    if not _MAPPINGS.fullmatch(memoryview(outline.mappings)):
        return "its `mappings` are missing, or are not Base64 with commas and semicolons"
    return ""


def _is_array(member: Raw) -> bool:
    return bytes(memoryview(member)[:1]) == b"["
