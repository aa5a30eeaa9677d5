"""Exceptions as runtimes and loggers write them."""

import json


def python(error, function="pay", path="/srv/7/cart.py", source="step()"):
    return (
        'ERROR request failed\nTraceback (most recent call last):\n  File "/srv/main.py", line 1, in main\n    run()\n'
        f'  File "{path}", line 7, in {function}\n    {source}\n'
        f'  File "/v/lib/python3.11/site-packages/orm/rows.py", line 2, in get\n    raise error\n{error}'
    )


def node(error, function="Cart.pay", path="/app/cart.js"):
    return (
        f"{error}\n    at JSON.parse (<anonymous>)\n    at get (/app/node_modules/pg/index.js:1:2)\n"
        f"    at async {function} ({path}:3:4)\n    at node:internal/main:5:6"
    )


JAVA = (
    "shop.Failed: no\n\tat shop.Pay.run(Pay.java:12) ~[shop-1.2.jar:1.2]\nCaused by: java.sql.SQLException: locked\n"
    "\tat org.sqlite.core.DB.run(DB.java:1)\n\tat java.base/java.lang.Thread.run(Native Method)\n\t... 3 more"
)
GO = (
    "goroutine 1 [running]:\nmain.guard.func1()\n\t/src/main.go:12 +0x2b\npanic({0x71?, 0xa3?})\n"
    "\t/usr/local/go/src/runtime/panic.go:860 +0x13a\ngithub.com/lib/pq.(*conn).Get(0x1)\n"
    "\t/go/pkg/mod/github.com/lib/pq@v1.10.9/conn.go:1\nexample.com/shop/cart.(*Cart).Pay(...)\n\t/src/cart/cart.go:3"
)
PHP_FRAMES = "#0 /srv/Cart.php(5): Db->get('a')\n#1 /srv/index.php(2): App\\Cart->pay()\n#2 {main}"
RUBY_FRAMES = ["/var/lib/gems/pg/pg.rb:1:in `get'", "app/cart.rb:3:in 'block in Cart#pay'"]
STRUCTLOG_FRAMES = [{"filename": f"/srv/{name}.py", "lineno": 1, "name": name} for name in ("main", "pay")]
LOG4J_FRAMES = [
    {"class": owner, "method": "run", "file": f"{owner[-3:]}.java", "line": 1} for owner in ("java.util.Map", "a.Pay")
]
LONG = "select a from b; " * 60
HANDLED = '  File "/srv/main.py", line 1, in main\nKeyError: 7\n\nDuring handling of the above exception:\n\n'
NO_ATTRIBUTE = "AttributeError: 'NoneType' object has no attribute '{}'"
NO_PROPERTY = "TypeError: Cannot read properties of undefined (reading '{}')"

EXCEPTIONS = [  # a text, its fields, and its kind
    (python(NO_ATTRIBUTE.format("line1")), {}, "AttributeError at cart.py:pay: line1"),
    (python(NO_ATTRIBUTE.format("line2")), {}, "AttributeError at cart.py:pay: line2"),
    (python("KeyError: 'total'", source="row['total']"), {}, "KeyError at cart.py:pay: total"),
    (python("sqlite3.OperationalError: no such column: vat"), {}, "sqlite3.OperationalError at cart.py:pay: vat"),
    (python("StopIteration", "get", "/r/7/orders/views.py"), {}, "StopIteration at orders/views.py:get"),
    (node(NO_PROPERTY.format("id")), {}, "TypeError at cart.js:pay: id"),
    (node("08:00 ERROR payment: Error: card declined"), {}, "Error at cart.js:pay: declined"),
    (f"error: no {json.dumps({'stack': node('Error: gone')})}", {}, "Error at cart.js:pay"),
    ("recovered", {"attr.error": "closed pipe", "attr.stack": GO}, "panic at cart.go:cart.(*Cart).Pay: closed"),
    ("recovered", {"err": "entry in nil map", "where": GO}, "panic at cart.go:cart.(*Cart).Pay: nil map"),
    (f"[4f] NameError (undefined method `id' for nil):\n[4f] {RUBY_FRAMES[1]}", {}, "NameError at cart.rb:pay: id"),
    ("failed", {"error.class": "Shop::Gone", "error.backtrace": json.dumps(RUBY_FRAMES)}, "Shop::Gone at cart.rb:pay"),
    (
        f'{{"exception":"[object] (App\\\\Gone(code: 0): gone at /srv/Db.php:9)\n[stacktrace]\n{PHP_FRAMES}',
        {},
        "App\\Gone at Db.php:get",
    ),
    (
        f'{LONG} {{"exception":"[object] (PDOException(code: 0): {LONG} at /srv/vendor/Db.php:9)\n{PHP_FRAMES}',
        {},
        "PDOException at Cart.php:pay",
    ),
    ('Uncaught PHP Exception App\\Gone: "gone" at /srv/Db.php line 9', {}, "App\\Gone at Db.php"),
    (f"[4f] Db::NotUnique (twice\nDETAIL: a\n):\n[4f] {RUBY_FRAMES[1]}", {}, "Db::NotUnique at cart.rb:pay"),
    (f"pid=1 WARN: Shop::Gone: gone\n{RUBY_FRAMES[1]}", {}, "Shop::Gone at cart.rb:pay"),
    ("NameError (a):\napp/views/carts/show.erb:6:in `_app_views_show_erb___89_70'", {}, "NameError at carts/show.erb"),
    (python("KeyError: 'ann'", source="users[name]\n    │     └ 'ann'"), {}, "KeyError at cart.py:pay"),
    (HANDLED + python("OSError"), {}, "OSError at cart.py:pay"),
    (HANDLED + '  File "/srv/main.py", line 3, in main\nOSError', {}, "KeyError at main.py:main"),
    ("failed", {"context.e.class": "TypeError", "context.e.file": "/srv/Db.php:9"}, "TypeError at Db.php"),
    ("failed", {"a.stack": node("Error: a"), "a.cause.stack": node("URIError: b", "get")}, "URIError at cart.js:get"),
    ("failed", {"problem.kind": "KeyError", "problem.message": "'vat'"}, "KeyError: vat"),
    ("failed", {"exc_type": "DoesNotExist"}, "DoesNotExist"),
    (
        "failed",
        {"exception": json.dumps([{"exc_type": "Gone", "exc_value": "", "frames": STRUCTLOG_FRAMES}])},
        "Gone at pay.py:pay",
    ),
    (
        "failed",
        {"thrown.name": "a.Gone", "thrown.extendedStackTrace": json.dumps(LOG4J_FRAMES)},
        "a.Gone at Pay.java:run",
    ),
    (json.dumps({"msg": "failed", "deep": {"down": JAVA}}), {}, "java.sql.SQLException at Pay.java:run: locked"),
    ("cannot pay: TimeoutError: timed out", {}, "TimeoutError: timed out"),
    ("Error: 3 of 4", {"error.type": "timeout", "tags": '["a"]', "logger": "a.ExceptionHandler"}, None),
    ("we meet\n  at home (or not)\n  at 10:30", {}, None),
]
