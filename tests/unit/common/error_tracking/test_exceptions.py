"""The parts of an exception's kind: its code, its frame, its names and its gist, from a text or from fields."""

import pytest

from common.query.error_tracking.exceptions import error_codes, stable_message_parts
from common.query.error_tracking.exceptions.from_text import Raised
from common.query.error_tracking.exceptions.identifying_stack_frame import Frame, innermost_among
from common.query.error_tracking.root_cause_exception import is_clue, root_cause


def test_each_client_words_its_code_differently():
    lines = {
        "ApiError: status_code=429": "429",
        "Error: Status: 503": "503",
        "Error: exit status 2": "2",
        "Error: unexpected status 502": "502",
        "Error: the response code was 504": "504",
        "Error: a status code of 500": "500",
        "Error: HTTP/1.1 502": "502",
        "Error: The remote server returned an error: (403) Forbidden.": "403",
        "Error: the bank responded with 402": "402",
        "Error: got 400 Bad Request": "400",
        "Error: [404 NOT_FOUND]": "404",
        "Error: 413 Payload Too Large": "413",
        "ClientResponseError: 502, message=''": "502",
        "HTTPError: 418": "418",
        "socket.gaierror: [Errno -2] Name or service not known": "-2",
        "OSError: [WinError 10061] No connection": "10061",
        "Error: Permission denied (os error 13)": "13",
        "ConnectException: cURL error 28: timed out": "28",
        "RateLimitError: Error code: 429 - slow down": "429",
        "Error: errno=32": "32",
        "PDOException: SQLSTATE[HY000] [2002] Connection refused": "HY000 2002",
        "SQLException: SQL state: 23505": "23505",
        "SQLException: SQL state [null]": "",
        "OperationalError: (2006, 'MySQL server has gone away')": "2006",
        "(pymysql.err.IntegrityError) (1062, 'Duplicate entry')": "1062",
        "PostgresException (0x80004005): 42P01: no relation": "42P01",
        "panic: Error 1045 (28000): Access denied": "1045",
        "MatchError: {:error, :econnrefused}": "econnrefused",
        "MatchError: {:error, :nxdomain}": "nxdomain",
        "SocketException (111): Connection refused": "111",
        "MongoServerError: E11000 duplicate key error": "E11000",
        "SSLError: [SSL: CERTIFICATE_VERIFY_FAILED] expired": "CERTIFICATE_VERIFY_FAILED",
        "ClientError: An error occurred (NoSuchKey) when calling GetObject": "NoSuchKey",
        "panic: rpc error: code = Unavailable desc = closed": "Unavailable",
        'RpcException: Status(StatusCode="NotFound")': "NotFound",
        "StatusRuntimeException: DEADLINE_EXCEEDED": "DEADLINE_EXCEEDED",
        "FastifyError [FST_ERR_VALIDATION]: no": "FST_ERR_VALIDATION",
        "Error: status code 502: connect ECONNREFUSED": "502",
        "Error: no coupon [SUMMER_SALE]": "",
        "Error: got 200 OK": "",
        "Error: HTTP 192.0.2.7 is down": "",
        "Error: HTTP 2025-11-04": "",
        "Error: no file /docs/ENOENT or EPIPE-1 for q=EBUSY": "",
    }
    system = (
        "ENOENT EHOSTUNREACH ENETDOWN EADDRINUSE EPROTO EBADF EAI_AGAIN ERR_NETWORK ETIMEDOUT ESOCKETTIMEDOUT EACCES "
        "EPERM EEXIST EISDIR EMFILE EAGAIN EINVAL EROFS EXDEV SQLITE_BUSY ER_DUP_ENTRY UND_ERR_SOCKET TNS-12541"
    )
    lines |= {f"Error: {code}: failed": code for code in system.split()}
    assert {line: error_codes.in_line(line) for line in lines} == lines


def test_a_printed_status_precedes_a_code_and_only_those_of_the_root_cause_count():
    traces = {
        "Error: x\n  status: 404,\n  statusCode: 500,\n  code: 'EIO'": "404",
        "Error: x\n  code: 'EIO',\n  statusCode: 500": "500",
        "Error: x\r\n  status: 404\r\n": "404",
        'Error: x\n  "code": "card_declined",': "card_declined",
        "Error: x\n\tstatus = StatusCode.UNAVAILABLE": "UNAVAILABLE",
        "Error: x\n  status: 'paid'": "",
        "Error: y\n    at f\n  status: 500,\n  [cause]: Error: x\n    code: 'EIO',\n      status: 7": "EIO",
        "Error: x\n  status: 500,\n  [cause]: Error: x\n    code: 'EIO'": "EIO",
    }
    assert {trace: error_codes.in_properties(trace, "Error: x") for trace in traces} == traces


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ({"err.status": "500", "err.cause.code": "ECONNREFUSED"}, "ECONNREFUSED"),
        ({"exception.previous.status": "500", "exception.previous.previous.code": "-2"}, "-2"),
        ({"err.statusCode": "402", "error.code": "card_declined"}, "402"),
        ({"error.status": "404 or so", "errorCode": "card_declined"}, "card_declined"),
        ({"exc.http_status": "503"}, "503"),
        ({"thrown.SQLState": "42P01"}, "42P01"),
        ({"exception.class": "Gone", "exception.code": "0"}, ""),
        ({"stderr.code": "1", "err.codes": "2", "err.body.code": "3"}, ""),
    ],
)
def test_the_field_of_the_innermost_exception_counts_and_then_a_status(fields, code):
    assert error_codes.in_fields(fields) == code


def frame_among(language, *frames):
    return innermost_among([Raised(frames=frames, language=language)])


@pytest.mark.parametrize(
    ("language", "foreign", "own"),
    [
        (
            "node",
            r"C:\app\node_modules\pg\a.js node:fs internal/timers.js native /js/vendors~main.js evalmachine.a blob:a",
            r"C:\app\cart.js /app/internal/a.js /app/native /app/vendoring.js",
        ),
        (
            "php",
            r"C:\app\vendor\Db.php vendor/Db.php /usr/share/php/Db.php /var/cache/prod/ContainerA/a.php /__CG__A.php",
            "/app/multivendor/Db.php /app/gems/Db.php",
        ),
        (
            "python",
            (
                r"C:\Python311\Lib\a.py /site-packages/a.py /dist-packages/a.py /lib64/python3/a.py pandas/a.pyx "
                "/scratch/tmpab12cd34.py /scratch/ipykernel_7/1.py memory:0x7f <string>"
            ),
            "/app/lib/a.py /app/a.pyx /app/tmpl.py",
        ),
        (
            "go",
            (
                "/usr/local/go/src/net/a.go /opt/go/1.22.1/x64/src/net/a.go /lib/golang/src/os/a.go pq@v1.10.9/a.go "
                "/scratch/go-build12/a.go _cgo_gotypes.go"
            ),
            "/go/src/shop/a.go /home/go/src/example.com/a.go",
        ),
        ("ruby", "/gems/pg/a.rb /usr/lib64/ruby/a.rb (eval) (__TEMPLATE__)", "/app/lib/a.rb /mygems/a.rb"),
        ("rust", "/.cargo/registry/a.rs /.cargo/git/a.rs library/a.rs /rust/deps/a.rs", "src/library/a.rs"),
        ("elixir", "phoenix_live_view/a.ex plug/a.ex /app/deps/a.ex a.erl nofile", "shop/plug/a.ex plugins/a.ex"),
        ("dotnet", "/scratch/App_Web_a.cs", "/src/Log.cs"),
        ("java", "Script12.groovy", "Script.groovy"),
        ("", "/gems/a.rb /node_modules/bin/a", "/gems/a.py /bin/a"),
    ],
)
def test_the_path_tells_a_library_or_generated_code(language, foreign, own):
    frames = {path: frame_among(language, Frame(path, "f"), Frame("main", "")) for path in f"{foreign} {own}".split()}
    assert [path for path, frame in frames.items() if frame != "main"] == own.split()


@pytest.mark.parametrize(
    ("language", "foreign", "own"),
    [
        (
            "java",
            (
                "javax.A.f jakarta.A.f jdk.A.f kotlinx.A.f scala.A.f com.zaxxer.A.f com.fasterxml.A.f io.netty.A.f "
                "org.apache.A.f org.springframework.A.f org.hibernate.A.f org.postgresql.A.f a.$Proxy7.f "
                "sun.A.f a.B$$Lambda$1.f a.B$HibernateProxy$a.f a.B.access$100"
            ),
            "org.apache.jsp.cart.f com.shop.redis.A.f sunny.A.f",
        ),
        ("dotnet", "Microsoft.A.F Npgsql.A.F Newtonsoft.A.F lambda_method7 InvokeStub_A.F", "Shop.System.A.F Azure.F"),
        ("go", "net/http.serve database/sql.Open encoding/json.f reflect.Call", "shop/log.f log.example/shop.f"),
        ("ruby", "Integer#/ Hash#fetch Kernel.raise", "FileStore#get CartFile#get"),
    ],
)
def test_the_function_tells_a_library_or_generated_code(language, foreign, own):
    frames = {name: frame_among(language, Frame("a", name), Frame("main", "")) for name in f"{foreign} {own}".split()}
    assert [name for name, frame in frames.items() if frame != "main"] == own.split()


def test_the_name_of_a_frame_is_the_same_in_each_release():
    names = {
        r"C:\shop\orders\views.py": "orders/views.py:f",
        "/orders/reviews.py": "reviews.py:f",
        "/Orders2/views.py": "views.py:f",
        "/apps/views.py": "apps/views.py:f",
        "/deployments/alder/views.py": "views.py:f",
        "/migrate_3f2a1b9c01.py": "migrate.py:f",
        "/migrate_3f2a1b9c0.py": "migrate_3f2a1b9c0.py:f",
        "/scratch/tmpab12cd34.py": "<generated>",
        "/shop-1.2.3.min.js": "shop.min.js:f",
        "/shop.3f2a1.chunk.js": "shop.chunk.js:f",
        "/shop-Checkout.js": "shop-Checkout.js:f",
        "/shop.service.js": "shop.service.js:f",
        "/assets/BxKaaQ_z.js": "chunk.js:f",
        "/lib/CartView.js": "CartView.js:f",
        "/3f2a1b.js": "chunk.js:f",
        "/facade.js": "facade.js:f",
        "/oauth2.js": "oauth2.js:f",
    }
    common = "index.mjs page.tsx route.ts admin.py api.py models.py tasks.py utils.js handler.js service.ts"
    names |= {f"/cart/{file}": f"cart/{file}:f" for file in common.split()}
    names |= {f"/{folder}/api.py": "api.py:f" for folder in ("app", "src", "dist", "build", "current", "green")}
    assert {path: frame_among("", Frame(path, "f")) for path in names} == names
    assert frame_among("", Frame("a.lua", "Cart.pay_3f2a1b9c01")) == "a.lua:pay"


def test_among_libraries_the_first_frame_of_the_root_cause_counts():
    first, second, outer = (Frame(f"/vendor/{name}.php", "") for name in "abc")
    assert innermost_among([Raised(), Raised(frames=[first, second]), Raised(frames=[outer])]) == "a.php"


NAMES = {
    "": {
        'column "vat" of relation "orders" does not exist': "vat orders",
        "Table 'shop.orders' is full, as is table 'shop.orders'": "shop.orders",
        'violates unique constraint "one_mail"': "one_mail",
        "Invalid column name 'vat'": "vat",
        "Invalid object name 'orders'": "orders",
        "Cannot find module 'pg'": "pg",
        "local variable 'vat' is unbound": "vat",
        "Field 'vat' has no property 'rate'": "vat rate",
        "no such table: orders": "orders",
        "has no column named vat": "vat",
        "UNIQUE constraint failed: users.mail": "users.mail",
        "function total(integer) does not exist": "total",
        "column o.vat does not exist": "o.vat",
        "table 'a123', table 'a1b2', table 'a_7', table 'base64'": "base64",
        "db.pay is not a function": "db.pay",
    },
    "python": {
        "pay() got an unexpected keyword argument 'vat'": "pay vat",
        "pay() missing 1 required positional argument: 'vat'": "pay vat",
        "No module named 'yaml'": "yaml",
        "cannot import name 'pay'": "pay",
        "name 'vat' is not defined": "vat",
        "the name 'ann' is taken": "",
        "ann is not defined": "",
    },
    "node": {
        "Cannot set properties of null (setting 'vat')": "vat",
        "Cart is not a constructor": "Cart",
        "vat is not defined": "vat",
        "rows is not iterable": "rows",
    },
    "java": {
        'Cannot invoke "Cart.pay()" because "cart" is null': "Cart.pay cart",
        'because the return value of "Cart.user()" is null': "Cart.user",
    },
    "php": {
        "Call to undefined method Cart::pay()": "Cart::pay",
        "Undefined variable $vat": "$vat",
        "Call to a member function pay() on null": "pay",
    },
    "dotnet": {"Value cannot be null. (Parameter 'cart')": "cart"},
    "ruby": {"uninitialized constant Shop::Cart": "Shop::Cart", "undefined method `paid?' for nil": "paid?"},
    "rust": {"attempt to add with overflow": "add with overflow", "assertion `left == right` failed": "assertion"},
    "elixir": {"function Cart.pay/1 is undefined": "Cart.pay", "assign @cart not available": "@cart"},
}


@pytest.mark.parametrize("language", NAMES)
def test_a_message_has_the_names_that_the_code_has_chosen(language):
    assert {message: stable_message_parts.names_in(message, language) for message in NAMES[language]} == NAMES[language]


def test_only_a_short_variable_is_taken_for_minified():
    names = {"Xe": "", "Xe.pay": "pay", "api.db.pay": "api.db.pay"}
    assert {
        name: stable_message_parts.names_in(f"{name} is not a function", "node", is_minified=True) for name in names
    } == names


def test_a_missing_key_is_one_word_without_an_id():
    lines = {
        "KeyError('content-type')": "content-type",
        "KeyError: key not found: :vat": "vat",
        "The given key 'vat' was not present": "vat",
        "Undefined index: vat": "vat",
        "KeyError: 'user_7'": "",
        "KeyError: 'red shoes'": "",
    }
    assert {line: stable_message_parts.missing_key(line) for line in lines} == lines


def test_the_source_tells_whether_a_key_is_literal():
    sources = {'rows[n]["vat"]': True, "f()[vat]": False, "a.pop(k)": False, "a.remove(k)": False, "a[0] + [b]": None}
    assert {
        source: stable_message_parts.is_literal("vat", f"    {source}\nKeyError: 'vat'") for source in sources
    } == sources


def test_the_gist_is_the_first_trouble_outside_of_values():
    gists = {
        "No such file: access denied": "no such file",
        "error: Too many clients": "too many clients",
        "'it's not art' was rejected": "rejected",
        '"no way" was rejected': "rejected",
        "q='4k not hd' was rejected": "rejected",
        "Key (name)=(no one) already exists": "already exists",
        "/missing bad@a.example failed-7 expired": "expired",
        "can't open the users' file": "can't open",
        "nothing is unlocked": "",
    }
    whole = (
        "failed to connect,unable to pay,cannot pay,must be positive,invalid coupon,missing price,unknown host,"
        "unexpected end,unsupported type,illegal state,timeout,duplicate,empty,refused,denied,corrupted,aborted,"
        "crashed,deadlock,unavailable,unreachable,exceeded,mismatch,forbidden,unauthorized,killed,broken"
    )
    gists |= {f"shop: {gist} today": gist for gist in whole.split(",")}
    assert {message: stable_message_parts.gist_of(message) for message in gists} == gists


def structlog(name, path):
    return {"exc_type": name, "exc_value": "x", "frames": [{"filename": path, "lineno": 1, "name": "f"}]}


def test_an_exception_may_be_divided_into_fields():
    java_frame = {"className": "a.B", "methodName": "f", "fileName": "B.java", "lineNumber": 1}
    library_frame = java_frame | {"className": "java.util.Map", "fileName": "Map.java"}
    cases = [
        ({"err": {"type": "Late", "msg": "y", "cause": {"type": "Gone", "msg": "x"}}}, "Gone: x"),
        ({"exception.class": "Late", "exception.previous.class": "Gone"}, "Gone"),
        ({"e.ClassName": "A.LateError", "e.InnerException.ClassName": "A.GoneError"}, "A.GoneError"),
        ({"errorType": "Gone", "error": "Gone: x\ny"}, "Gone: x"),
        ({"error.kind": "Gone", "error": "y", "error.message": "x"}, "Gone: x"),
        ({"throwable-class": "Gone", "throwable-message": None}, "Gone"),
        ({"error.type": "*net.timeout"}, "*net.timeout"),
        ({"error.type": "ENOENT", "err.type": "Not found", "user.name": "Ann", "err.user.name": "Bob"}, None),
        ({"trace": ["/vendor/a.php:1", "/b.php:2", "/c.php:3"]}, "at b.php"),
        ({"trace": [structlog("Late", "a.py"), structlog("Gone", "b.py")]}, "Gone: x at b.py:f"),
        ({"trace": [structlog("Late", "a.py"), structlog("Gone", "<string>")]}, "Gone: x at a.py:f"),
        ({"trace": [library_frame, java_frame, java_frame | {"methodName": "main"}]}, "at B.java:f"),
        ({"trace": [{"source": "a.go", "name": "shop", "function": "f", "line": 1}]}, "at a.go:f"),
        ({"uploads": [{"file": "a.pdf"}], "rows": [{"line": 1, "name": "hat"}], "a": ["b", 1], "cut": '["a'}, None),
    ]
    for fields, summary in cases:
        cause = root_cause("failed", fields)
        assert (cause and cause.summary) == summary, fields


def test_only_the_type_of_an_exception_counts_whatever_its_value_is():
    assert list(filter(is_clue, ["exc_type", "err.message", "user.type", "stderr.name"])) == ["exc_type"]


def test_a_text_may_mention_an_exception_in_its_first_three_lines():
    texts = {
        "a\nb\nfailed: OSError: no disk\r\n": "OSError: no disk",
        "a\nb\nc\nfailed: OSError: no disk": None,
        "failed: OSError - no disk\nKeyError": "OSError: no disk",
        "failed: OSError(no disk)": "OSError: no disk",
        "failed: SqlException (0x80131904): no disk": "SqlException: no disk",
        "failed with OSError\r\n": "OSError",
        "GET /docs/OSError": None,
        "an OSError is harmless": None,
    }
    causes = {text: root_cause(text, {}) for text in texts}
    assert {text: cause and cause.kind for text, cause in causes.items()} == texts


def test_a_trace_may_have_the_line_ends_of_windows():
    node = "Error: x\r\n    at f (C:\\app\\node_modules\\pg\\a.js:1:2)\r\n    at pay (C:\\app\\cart.js:1:2)\r\n"
    php = "Uncaught Gone in C:\\app\\vendor\\a.php:1\r\nStack trace:\r\n#0 C:\\app\\cart.php(2): f()\r\n"
    assert root_cause(node, {}).kind == "Error at cart.js:pay"
    assert root_cause(php, {}).kind == "Gone at cart.php"


def test_a_key_is_doubtful_only_without_a_source_line():
    sources = {"": "vat", "    row[key]\n": "", "    row['vat']\n": ""}
    trace = "  File \"a.py\", line 1, in f\n{}KeyError: 'vat'"
    assert {source: root_cause(trace.format(source), {}).doubtful_key for source in sources} == sources
