"""Interprets the validated exceptions of an event: their chain of causes, their types, and their frames."""

from common.formats.stack_trace_languages.language_interface import Frame
from common.formats.stack_trace_languages.parsing_helpers import PANIC
from common.query.error_tracking.exceptions.identifying_stack_frame import is_of_application
from common.query.error_tracking.exceptions.sentry_events import COMPONENT_STACK
from common.text.lazy_regex import lazy_regex
from facade.error_tracking.stored_events.exception_validation import Json, frames_of

_IMPLICIT_MODULES = ("builtins", "__builtin__", "__main__")  # Python prints their classes without the module.
_GO_DEPENDENCY = lazy_regex(r"@v\d+\.\d+\.\d")  # a path in the module cache
_GO_RECOVERS = lazy_regex(r"(?i)recover")
_GO_CLOSURE_SUFFIX = lazy_regex(r"\.(?:func|deferwrap)?\d{1,9}$")  # `serve.func1.2` was defined in `serve.func1`.


def chain_of(exceptions: list[Json], language: str) -> list[Json]:
    """Select the exception that was raised last and its causes, the root cause first.

    `exceptions` ends with the one that was raised last. If it includes an exception group, it is a tree, in which each
    exception names its parent by `parent_id`. Only the first member of each group is then followed, as in a logged
    trace.
    """
    possible_causes = [exception for exception in exceptions[:-1] if _may_be_cause(exception, language)]
    cause_by_parent_id: dict[int, Json] = {}
    for cause in possible_causes:
        parent_id = cause.get("mechanism", {}).get("parent_id")
        if parent_id is not None:
            # SDKs list a group's members in reverse, so its first member overwrites the others.
            cause_by_parent_id[parent_id] = cause
    if not cause_by_parent_id:  # The SDK has sent no tree, so the list already is the chain.
        return possible_causes + exceptions[-1:]

    # Walk from the exception that was raised last down to its root cause.
    chain = []
    current: Json | None = exceptions[-1]
    while current is not None:
        chain.append(current)
        exception_id = current.get("mechanism", {}).get("exception_id", 0)
        current = cause_by_parent_id.pop(exception_id, None)  # With `pop`, the loop ends even if the ids form a cycle.
    return chain[::-1]


def _may_be_cause(exception: Json, language: str) -> bool:
    """Check whether an exception may be a cause of the one that was raised last.

    SDKs also list suppressed exceptions, the members of JavaScript's AggregateError, and React's component stack. None
    of these would be the root cause in a logged trace.
    """
    mechanism = exception.get("mechanism", {})
    is_suppressed = mechanism.get("type") == "suppressed"
    is_aggregated = language == "node" and mechanism.get("source", "").startswith("errors[")
    return not (is_suppressed or is_aggregated or exception.get("type", "").startswith(COMPONENT_STACK))


def as_panic(exception: Json, text: str) -> Json:
    """Rewrite the exception for a recovered Go panic, so that it looks like a panic that Go has printed.

    Its type becomes PANIC, and `text`, the event's message, stands in if it has no value.

    The SDK takes the stack inside the deferred function that has called `recover`, so that frame is removed. Otherwise
    all panics of a program would seem to come from the same place.
    """
    frames = frames_of(exception)
    if len(frames) > 1 and _is_recover_handler(frames[-1], callers=frames[:-1]):
        frames = frames[:-1]
    return with_frames({"type": PANIC, "value": exception.get("value", text)}, frames)


def _is_recover_handler(frame: Json, callers: list[Json]) -> bool:
    """Guess whether `frame`, the innermost of a Go panic, is the deferred function that has called `recover`.

    Its name or its source line may say so. Without a source line, its `callers` (the outermost first) decide.
    """
    function = frame.get("function", "")
    if _GO_RECOVERS.search(function):
        return True
    if "context_line" in frame:
        return bool(_GO_RECOVERS.search(frame["context_line"]))
    # A deferred closure such as `serve.func1` runs on top of the function that has panicked. So the function that has
    # defined it, `serve`, is further out on the stack, and is not its direct caller.
    defining_function = _GO_CLOSURE_SUFFIX.sub("", function)
    *outer_functions, direct_caller = (caller.get("function") for caller in callers)
    is_closure = defining_function != function
    return is_closure and defining_function in outer_functions and defining_function != direct_caller


def is_in_app(frame: Json, language: str) -> bool:
    """Check whether a frame belongs to the application, and not to a library.

    The SDK's `in_app` decides. If that is missing or is only a default, the frame is judged like one in a logged trace.
    """
    place = place_of(language, frame)
    # Go's SDK sets `in_app` for all dependencies, and a browser's also for built-in functions, which have no file.
    is_mere_default = place.path.startswith("<") or (language == "go" and bool(_GO_DEPENDENCY.search(place.path)))
    if "in_app" in frame and not is_mere_default:
        return bool(frame["in_app"])
    return is_of_application(place, language)


def with_frames(exception: Json, frames: list[Json]) -> Json:
    return exception | {"stacktrace": {"frames": frames}}


def type_of(language: str, exception: Json) -> str:
    """Return the class of an exception as its runtime prints it, which in Python and Java includes the module."""
    name: str = exception.get("type", "")
    module = exception.get("module", "")
    is_qualified = language in ("python", "java") and module and module not in _IMPLICIT_MODULES
    return f"{module}.{name}" if name and is_qualified else name


def place_of(language: str, frame: Json) -> Frame:
    """Return the path and the function of an SDK's stack frame, as the runtime of `language` would print them.

    For example, Java prints only the file's name, and puts the class (the SDK's `module`) before the function:
    `Cart.java` and `shop.Cart.total`.
    """
    path = frame.get("abs_path") or frame.get("filename", "")
    function = frame.get("function", "")
    if language == "java":
        path = frame.get("filename", "")
    if language in ("java", "go") and frame.get("module"):
        function = f"{frame['module']}.{function}"
    if language == "node":
        # Remove the query from a script's URL. The SDK writes `?` for a function without a name.
        path = path.partition("?")[0]
        function = "" if function == "?" else function.replace(".?", ".<anonymous>")
    return Frame(path, function)
