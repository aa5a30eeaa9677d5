"""Reads what surrounds the identifying frame of a trace: its caller, its route, and whether a library has failed.

That frame is often a helper that many features share. An event and its logged copy must agree here, so only paths and
functions are used, and the frames of Sentry's SDKs, which events leave out, do not count.
"""

import functools
from collections.abc import Sequence
from typing import NamedTuple
from urllib.parse import unquote

from common.formats.stack_trace_languages.language_interface import Frame
from common.query.error_tracking.exceptions.identifying_stack_frame import is_in_core, is_of_application, stable_name
from common.query.error_tracking.exceptions.sdk_frames import is_of_sdk
from common.text.lazy_regex import lazy_regex

# Decorators and proxies put a few library frames between a function and its caller. Beyond that many, a framework has
# made the call, and the next frame of the application is only a middleware.
MAX_FRAMES_BETWEEN = 8
MAX_FRAMES_BETWEEN_IN_JAVA = 16
CACHED_TRACES = 128  # Each occurrence of a bug has the same frames.

# Frameworks fix these names, and take the route from the folders below `app`, `routes` or `pages`.
_ROUTE_FILE = lazy_regex(
    r"(?:^|/)(?:app|routes|pages)/(?!(?:.*/)?(?:app|routes|pages|releases?)/)(?P<folder>.+)/"
    r"(?:page|layout|template|route|actions?|\+[\w.@]+?|\[[^/]+\])(?:-[\da-f]{8,})?\.(?:[cm]?[jt]sx?|svelte|vue)$"
)
_JAVA_ORGANISATION = lazy_regex(r"(?:\w{2,3}\.)?\w*")  # such as `com.acme`


class Surroundings(NamedTuple):
    """What a trace tells about its identifying frame.

    Attributes:
        caller: the name of the application's frame that has called it, or "".
        folder: its route, such as `api/orders/[id]`, if only that tells its file from others; or "".
        has_library_failed: it has called a library, in which the exception was raised.
    """

    caller: str = ""
    folder: str = ""
    has_library_failed: bool = False


@functools.lru_cache(CACHED_TRACES)
def surroundings_of(name: str, frames: tuple[Frame, ...], language: str) -> Surroundings:
    """Examine the frame with this stable name. `frames` are as in `Raised`, with the innermost first."""
    places = [
        index
        for index, frame in enumerate(frames)
        if is_of_application(frame, language) and stable_name(frame, language) == name
    ]
    if not places:
        return Surroundings()
    called = frames[: places[0]]
    has_library_failed = any(_is_of_library(frame, language) for frame in called)
    if language == "java":  # A stable name has no class, so `Money.net` may have the name of its caller, `Shop.net`.
        places = [index for index in places if _java_class(frames[index]) == _java_class(frames[places[0]])]
    # The last place skips recursion, and the stacks of causes, which end where they were caught.
    caller = _caller_among(frames[places[-1] :], language)
    folder = _route_of(frames[places[0]], language)
    return Surroundings(caller, "" if name.startswith(f"{folder}/") else folder, has_library_failed)


def _is_of_library(frame: Frame, language: str) -> bool:
    """False for the runtime, whose frames Go's SDK and some browsers leave out, and for the language's core.

    A division fails without a frame in Python, and inside `BigDecimal` in Java. Either way the bug is the function's.
    """
    is_runtime = frame.function.startswith(("runtime.", "internal/")) or frame.path.startswith("<")
    return not (is_runtime or is_in_core(frame, language) or is_of_sdk(frame) or is_of_application(frame, language))


def _caller_among(frames: Sequence[Frame], language: str) -> str:
    """Name the application's frame that has called the first of `frames`, or return ""."""
    callee, *outer = frames
    frames_left = MAX_FRAMES_BETWEEN_IN_JAVA if language == "java" else MAX_FRAMES_BETWEEN
    for frame in outer:
        if is_of_sdk(frame):
            continue
        # Java's frames have no path that would give away an unknown library.
        if is_of_application(frame, language) and (language != "java" or _organisation(frame) == _organisation(callee)):
            name = stable_name(frame, language)
            route = _route_of(frame, language)
            return f"{route}/{name.rpartition('/')[2]}" if route else name
        frames_left -= 1
        if frames_left < 0:
            break
    return ""


def _java_class(frame: Frame) -> str:
    """Return the class of a frame's method. An inner or anonymous class counts as the one around it."""
    return frame.function.rpartition(".")[0].partition("$")[0]


def _organisation(frame: Frame) -> str:
    """Return the start of a Java frame's package, such as `com.acme` for `com.acme.shop.Cart.total`."""
    package = frame.function.rpartition(".")[0].rpartition(".")[0]
    return str(_JAVA_ORGANISATION.findall(package)[0])


def _route_of(frame: Frame, language: str) -> str:
    match = _ROUTE_FILE.search(unquote(frame.path).replace("\\", "/")) if language == "node" else None
    return match["folder"] if match else ""
