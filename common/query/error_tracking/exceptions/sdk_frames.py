"""Corrects the frame of an event whose SDK has marked itself, the runtime or generated code as the application.

Rust's SDK does that with its panic hook, so all crashes would have one frame. The correction is made when an event is
read, so that the events which are already stored get the same kind as new ones.
"""

import functools
from collections.abc import Sequence

from common.formats.stack_trace_languages.catalog import LANGUAGES
from common.formats.stack_trace_languages.language_interface import Frame, Raised
from common.formats.stack_trace_languages.parsing_helpers import CACHED_FRAMES
from common.query.error_tracking.exceptions.identifying_stack_frame import (
    is_generated,
    is_of_application,
    stable_name,
)
from common.text.lazy_regex import lazy_regex

_SDK_PATH = lazy_regex(
    r"/@sentry(?:-internal)?/|sentry-cdn\.com/|/sentry_sdk/|/sentry/sentry(?:-\w+)?/|/sentry(?:-[a-z]+)*-\d+\.\d[^/]*/"
)
_SDK_FUNCTION = lazy_regex(r"[<&]*(?:sentry(?:_\w+)?::|io\.sentry\.|Sentry[\\.:])")
_RUNTIME_PATH = lazy_regex(r"/rustc/|node:|<|.*/<")  # Python's SDK puts a folder before `<frozen codecs>`.
_RUNTIME_FUNCTION = lazy_regex(r"[<&]*(?:std|core|alloc|__rustc)::|_*rust_")
# A frame in the layout for languages without a reader of their own, such as `    at total (cart.rs:8)`. The
# lookahead rejects a line without the last bracket at once, instead of once for each opening bracket.
_PRINTED_FRAME = lazy_regex(r"(?m)^    at (?=.*\)$)(.*) \((.*?)(:\d+)?\)$")
_RUST_TYPE_ARGUMENTS = lazy_regex(r"(?<=\w)<.*")
_RUST_CLOSURE = lazy_regex(r"(?:^|::)\{.*")


def corrected_frame(stored_frame: str, root: Raised, trace: str) -> str | None:
    """Return the name of the application's innermost frame, "" if there is none, or None if it needs no correction.

    Args:
        stored_frame: the frame that was chosen by the SDK's `in_app` when the event arrived, or "".
        root: the exception in `trace`. If its reader has renamed frames, `stored_frame` may have the SDK's name.
        trace: the event's printed stack trace.
    """
    frames = frames_in(root, trace)
    if root.language == "ruby":
        return _ruby_frame(stored_frame, frames)
    foreign = {frame for frame in frames if _is_foreign(frame, root.language)}
    stored_file = stored_frame.rpartition(":")[0]
    if stored_frame:
        # A long trace may have lost the stored frame, but a file such as `<string>` shows in its name.
        has_no_real_file = stored_file.startswith("<")
        foreign_names = {stable_name(frame, root.language) for frame in foreign}
        is_wrong = root.has_renamed_frames or has_no_real_file or stored_frame in foreign_names
    else:
        # The SDK has taken this stack itself, as for a thrown text, so it does not tell where anything has failed.
        is_wrong = bool(frames) and is_of_sdk(frames[0])
    if not is_wrong:
        return None

    own = [frame for frame in frames if frame not in foreign and is_of_application(frame, root.language)]
    return _innermost_name(own, root.language, preferred_file=stored_file)


def frames_in(root: Raised, trace: str) -> Sequence[Frame]:
    """Return the frames of an event's exception, also in a language whose trace is not printed as its runtime does."""
    if root.language == "ruby":
        lines = [f"{path}{number}:in `{function}'" for function, path, number in _PRINTED_FRAME.findall(trace)]
        return LANGUAGES["ruby"].read(lines).frames
    return root.frames or [Frame(path, function) for function, path, _ in _PRINTED_FRAME.findall(trace)]


def _ruby_frame(stored_frame: str, frames: Sequence[Frame]) -> str | None:
    """Choose the frame as in a logged trace, because Ruby's SDK knows only the folders of Rails as the application."""
    name = _innermost_name([frame for frame in frames if is_of_application(frame, "ruby")], "ruby", "")
    return name if name and name != stored_frame else None


def _innermost_name(frames: Sequence[Frame], language: str, preferred_file: str) -> str:
    """Name the first frame. One in `preferred_file` wins, because the SDK may know of libraries that we do not."""
    names = []
    for path, function in frames:
        is_rust = path.endswith(".rs") or (not path and "::" in function)
        names.append(stable_name(Frame(path, _plain_rust_name(function) if is_rust else function), language))
    preferred = (name for name in names if language == "node" and name.rpartition(":")[0] == preferred_file)
    return next(preferred, names[0] if names else "")


def _plain_rust_name(function: str) -> str:
    """Remove type arguments and closures from a function's name, as in `price<T>` or `price::{{closure}}`."""
    if function.endswith(">"):
        function = _RUST_TYPE_ARGUMENTS.sub("", function)
    return _RUST_CLOSURE.sub("", function)


@functools.lru_cache(CACHED_FRAMES)
def is_of_sdk(frame: Frame) -> bool:
    return bool(_SDK_PATH.search(frame.path.replace("\\", "/")) or _SDK_FUNCTION.match(frame.function))


@functools.lru_cache(CACHED_FRAMES)
def _is_foreign(frame: Frame, language: str) -> bool:
    """True for the SDK, the runtime and generated code, which are never the application, whatever `in_app` says."""
    is_of_runtime = bool(_RUNTIME_PATH.match(frame.path) or _RUNTIME_FUNCTION.match(frame.function))
    return is_of_runtime or is_of_sdk(frame) or is_generated(frame, language)
