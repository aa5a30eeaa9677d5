"""Picks the frame of a stack trace that identifies a bug, and gives it a stable name such as `cart.py:total`.

That frame is the innermost one that belongs to the application rather than to a library. Its name leaves out line
numbers, release folders and build hashes, so that the bug keeps its kind after a deployment.
"""

import functools
import re
from collections.abc import Sequence

from common.formats.stack_trace_languages.catalog import LANGUAGES
from common.formats.stack_trace_languages.language_interface import Frame, Raised, TraceLanguage, any_of
from common.formats.stack_trace_languages.parsing_helpers import CACHED_FRAMES, without_class
from common.text.lazy_regex import lazy_regex

__all__ = [
    "CACHED_FRAMES",
    "FRAME_CHARACTERS",
    "Frame",
    "innermost_among",
    "is_generated",
    "is_in_core",
    "is_of_application",
    "stable_name",
]

FRAME_CHARACTERS = 150

_LIBRARY_PATH = r"(?:^|/)(?:vendor/|<)"  # in any language. Python's SDK puts a folder before `<string>`.
# Applications have many files with these names, so their folder belongs to the name, unless it may be a release's.
_COMMON_FILE = lazy_regex(
    r"(?:index|page|admin|api|(?:view|model|task|form|serializer|util|route|router|handler|service)s?)"
    r"\.(?:py|[cm]?[jt]sx?)$"
)
_PACKAGE = lazy_regex(r"(?!(?:app|src|dist|build|current|latest|releases?|blue|green|old|new)$)[a-z_]+$")
_RELEASES = lazy_regex(r"(?:release|deploy|deployment|build|version)s$")
_HASH = lazy_regex(r"[._-]*(?<![\da-f])(?=[a-f]*\d)[\da-f]{10,}")  # in the name of a generated file or function


def innermost_among(exceptions: Sequence[Raised]) -> str:
    """Return the name of the first frame that belongs to the application, searching the exceptions in order.

    If all frames are in libraries, the very first one is named. Without any frame, the result is "".
    """
    for raised in exceptions:
        for frame in raised.frames:
            if is_of_application(frame, raised.language):
                return stable_name(frame, raised.language)
    return next((stable_name(raised.frames[0], raised.language) for raised in exceptions if raised.frames), "")


def _language_of(frame: Frame, name: str) -> TraceLanguage | None:
    by_extension = (language for language in LANGUAGES.values() if frame.path.endswith(language.extensions))
    return LANGUAGES.get(name) or next(by_extension, None)


@functools.lru_cache(CACHED_FRAMES)
def is_of_application(frame: Frame, language_name: str) -> bool:
    """Check whether a frame is the application's own code, and not a library's or generated code.

    If the frame's language is unknown, the patterns of all languages are tried.
    """
    path = frame.path.replace("\\", "/")
    frame_language = _language_of(frame, language_name)
    languages = [frame_language] if frame_language else LANGUAGES.values()
    # `any_of` skips empty patterns, which would match everything. That is why even a single one goes through it.
    for language in languages:
        foreign_paths = [_LIBRARY_PATH, language.library_paths, language.bundled_paths, language.generated_paths]
        if re.search(any_of(foreign_paths), path):
            return False
        if re.match(any_of([language.library_functions, language.generated_functions]), frame.function):
            return False
    return True


@functools.lru_cache(CACHED_FRAMES)
def is_generated(frame: Frame, language_name: str) -> bool:
    """True for a library's generated, compiled or bundled code, which SDKs take for the application's."""
    language = _language_of(frame, language_name)
    return bool(language and _matches(frame, language.bundled_paths, language.generated_functions))


@functools.lru_cache(CACHED_FRAMES)
def is_in_core(frame: Frame, language_name: str) -> bool:
    """True for the part of a standard library that only computes with values, such as Java's `BigDecimal`."""
    language = _language_of(frame, language_name)
    return bool(language and _matches(frame, language.core_paths, language.core_functions))


def _matches(frame: Frame, paths: str, functions: str) -> bool:
    path = frame.path.replace("\\", "/")
    return bool(re.search(any_of([paths]), path) or re.match(any_of([functions]), frame.function))


@functools.lru_cache(CACHED_FRAMES)
def stable_name(frame: Frame, language_name: str) -> str:
    """Return a name for a frame that stays the same between releases, such as `cart.py:total`.

    Hashes and folders are removed. A very common file name keeps its folder, as in `shop/views.py:pay`.
    """
    # `_language_of` uses the file extension if the name is unknown, and gives None if that does not help either.
    language = _language_of(frame, language_name)
    path = frame.path.replace("\\", "/")
    function = frame.function
    if not language:
        function = without_class(function)
    elif re.search(any_of([language.generated_paths]), path):
        return "<generated>"
    elif language.stable_frame:
        # The language removes what changes with each build, such as the number of a lambda.
        path, function = language.stable_frame(Frame(path, function))

    file = _stable_file_name(path, language.common_files if language else None)
    function = _HASH.sub("", function)
    name = ":".join(part for part in (file, function) if part)
    return name[:FRAME_CHARACTERS]


def _stable_file_name(path: str, common_files: str | None) -> str:
    """Return the file name in a path without any hash. A very common name keeps its folder, as in `shop/views.py`.

    `common_files` is the language's own pattern for such names, or None if the language is unknown.
    """
    # The two added slashes ensure that even a bare file name has a folder and a parent, both empty.
    *_, parent, folder, file = f"//{path}".split("/")
    file = _HASH.sub("", file)
    # `any_of` makes an empty pattern match nothing, instead of everything.
    is_common = _COMMON_FILE.match(file) or (common_files is not None and re.match(any_of([common_files]), file))
    # The folder must look like a package's name, and not like a release's, as in `releases/spring/views.py`.
    if is_common and _PACKAGE.match(folder) and not _RELEASES.match(parent):
        return f"{folder}/{file}"
    return file
