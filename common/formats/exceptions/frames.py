"""The frames of a stack trace: which belong to the application, and what they are called in every release of it."""

import functools
from collections.abc import Sequence
from typing import NamedTuple

from common.regex import lazy_regex

CACHED_FRAMES = 2_048  # The same few frames recur in most traces.
FRAME_CHARACTERS = 150

_LIBRARY_PATH = lazy_regex(
    r"(?:^|/)(?:site-packages|dist-packages|node_modules|vendor|gems|lib(?:64)?/(?:python[\d.]*|ruby)|Python\d+/Lib)/"
    r"|^node:|^internal/.*\.js$|^<|^native$"
    r"|@v\d+\.\d+\.\d[^/]*/.*\.go$|/(?:go(?:lang)?(?:[-/]?\d[\w.]*)?(?:/x64|/libexec)?)/src/[a-z\d]+/"
)
# Frames of Java and .NET have no telling path, nor have those of Go after `-trimpath`.
_LIBRARY_FUNCTION = lazy_regex(
    r"(?:javax?|jakarta|jdk|sun|kotlinx?|scala|groovy|clojure|akka|reactor|feign|okhttp3|okio|retrofit2|oracle|redis"
    r"|ch\.qos|software\.amazon|com\.(?:sun|google|fasterxml|zaxxer|mysql|microsoft|mongodb|amazonaws|rabbitmq)"
    r"|io\.(?:netty|grpc|vertx|quarkus|micronaut|micrometer|undertow|lettuce|ktor|javalin|opentelemetry|jsonwebtoken)"
    r"|org\.(?:apache|springframework|hibernate|eclipse|glassfish|jboss|postgresql|mariadb|sqlite|h2|jooq|json|yaml"
    r"|slf4j|aspectj|thymeleaf|quartz|elasticsearch)"
    r"|System|Microsoft|Newtonsoft|Npgsql|Dapper|Serilog|StackExchange|MySqlConnector|Polly|Azure|Amazon)\.\S+\."
    r"|(?:runtime|reflect|sync|strings|strconv|regexp|log|net/http|database/sql|encoding/json|internal)[./]\S+$"
    r"|.*\$\$.*CGLIB|lambda_method\d*$"
)
# Applications have many files with these names, so their folder belongs to the name, unless it may be a release's.
_COMMON_FILE = lazy_regex(
    r"(?:__init__|index|page|admin|api|(?:view|model|task|form|serializer|util|route|router|handler|service)s?)"
    r"\.(?:py|[cm]?[jt]sx?)$"
)
_PACKAGE = lazy_regex(r"(?!(?:app|src|dist|build|current|latest|releases?|blue|green|old|new)$)[a-z_]+$")
_HASH = lazy_regex(r"[.-](?=[a-zA-Z]*\d)[a-zA-Z\d]{8,}(?=\.[cm]?js$)|\?.*")  # that a bundler adds to a file's name
# Compilers number lambdas anew in each build. The groups have the method around one, in Java, .NET and Ruby.
_LAMBDA = lazy_regex(r"lambda\$(\w+)\$|<(\w+)>[$a-z]|^(?:block|rescue|ensure) .*in (.*)")
_TEMPLATE_METHOD = lazy_regex(r"__\d+_\d+$")  # Rails compiles a view under another name in each process.


class Frame(NamedTuple):
    """A call in a stack trace, as it is printed."""

    path: str
    function: str


def innermost_of_application(frames: Sequence[Frame]) -> str:
    """The name of the first frame that is in no library. If all are, that of the first; "" if there is none."""
    own = next(filter(_is_of_application, frames), None)
    return _name(own or frames[0]) if frames else ""


@functools.lru_cache(CACHED_FRAMES)
def _is_of_application(frame: Frame) -> bool:
    path = frame.path.replace("\\", "/")
    if path.startswith("/go/src/"):  # where Docker's images build an application
        path = path.removeprefix("/go/src")
    return not (_LIBRARY_PATH.search(path) or _LIBRARY_FUNCTION.match(frame.function))


@functools.lru_cache(CACHED_FRAMES)
def _name(frame: Frame) -> str:
    """The file and the function, such as `cart.py:total`."""
    *folders, file = frame.path.replace("\\", "/").split("/")
    file = _HASH.sub("", file)
    if folders and _COMMON_FILE.match(file) and _PACKAGE.match(folders[-1]):
        file = f"{folders[-1]}/{file}"

    function = frame.function
    if file.endswith(".go"):  # its package tells files of the same name apart
        function = function.rpartition("/")[2].removeprefix("main.")
    elif not file:  # .NET without symbols, where the class stands for the file
        if outer := _LAMBDA.search(function):
            function = function.partition("<")[0] + (outer[2] or "")
    elif _TEMPLATE_METHOD.search(function):  # each folder of views has files of the same names
        file, function = "/".join([*folders[-1:], file]), ""
    else:
        if outer := _LAMBDA.search(function):
            function = next(filter(None, outer.groups()), "")
        function = function.replace("#", ".").replace("->", ".").replace("::", ".").rpartition(".")[2]
    return ":".join(filter(None, (file, function)))[:FRAME_CHARACTERS]
