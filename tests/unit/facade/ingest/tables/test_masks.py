"""Where a masked value begins and ends, and where else it is found. In an expected text, `#` stands for the mask."""

import random
import re
from pathlib import Path
from unittest.mock import ANY

import tomli

from tests.support.bodies import TIME, messages, push, ship, upload
from tests.support.ingest import strict
from tests.support.tables import ARRIVAL, DistinctKeys, Having, Hidden, Stored, table

MASK = "[masked]"
NAMES = ("password", "authorization", "user.email", "*token*", "client")
PATTERNS = (r"\b\d{4}( ?\d{4}){3}\b", r"[\w.+-]+@corp\.example", r"pin=\S+", r"^sk_\w+$", r"/reset/(?P<value>\w+)")
BROAD = {"mask_keys": strict(NAMES), "mask_patterns": PATTERNS}
NARROW = {"mask_keys": ("password!", "api_key!"), "mask_patterns": (r'"pin":"\d+"', r"code (?P<value>\d+)|otp\d+")}
OF_FIELDS = {
    "mask_keys": ("password!",),
    "mask_patterns": (r'"pin":"\d+"', r"\b19\.90\b", r"pin=\S+", r"code=(?P<value>\d\d)"),
}
SECRET = Hidden("cr3t")


def record(text, fields=None, query="", **masks):
    """A request with a record whose line is not parsed."""
    return messages([{"m": text} | (fields or {})], f"msg_field=m&{query}").under(**masks or OF_FIELDS)


def masked(text, expected, fields=None, **masks):
    return record(text, fields, **masks), expected.replace("#", MASK)


VALUES = [
    ("a Password=x,y n=1 passwords=2", "a Password=# n=1 passwords=2"),
    (
        "saw password.new=x db.password.old.v1=y at password.py:7",
        "saw password.new=# db.password.old.v1=# at password.py:7",
    ),
    ("saw token=7,password: x", "saw token=# #"),
    ('saw token=7,password:"x y" n=1', 'saw token=#" n=1'),
    ("saw token=7,password:b'x y' n=1", "saw token=#' n=1"),
    ("saw token=7,password:[x, y] n=1", "saw token=# n=1"),
    ("saw token=7,<password>x y</password>", "saw token=#</password>"),
    ("saw password.id=7,password: x", "saw password.id=# #"),
    ('saw password.id=password="x y" n=1', 'saw password.id=#" n=1'),
    ("GET /?user[password]=a%20b&n=1 (x-api-token=c)", "GET /?user[password]=#&n=1 (x-api-token=#)"),
    ("next=%2Fin%3Fpassword%3Dab%26n%3D1 4111+1111+1111+1111", "next=%2Fin%3Fpassword%3D#%26n%3D1 #"),
    ("Authorization: Bearer a b\nHost: c", "Authorization: #\nHost: c"),
    ("{'password': 'a b', 'token': 7, 'n': 1}", "{'password': '#', 'token': #, 'n': 1}"),
    ("run --db.password ab --a.b.x-token cd --db.port 5", "run --db.password # --a.b.x-token # --db.port 5"),
    ("['run', '--db.password', 'ab', '-v']", "['run', '--db.password', '#', '-v']"),
    (
        "<db.password>a b</db.password> c<sonar.token>d</sonar.token>",
        "<db.password>#</db.password> c<sonar.token>#</sonar.token>",
    ),
    ("cannot read List<auth.Token> from the cache", "cannot read List<auth.Token> from the cache"),
    ("run --password ab -v <token>c d</token>", "run --password # -v <token>#</token>"),
    ('{"user":{"email":"ab"},"shop":{"email":"cd"}}', '{"user":{"email":"#"},"shop":{"email":"cd"}}'),
    (r'{"log":"{\"token\":7,\"k\":\"sk_1\"}\n"}', r'{"log":"{\"token\":\"#\",\"k\":\"#\"}\n"}'),
    ('body="{\\"token\\":\\"a b\\"}" password="open', 'body="{\\"token\\":\\"#\\"}" password="#'),
    ("token=123 took 123 ms at 10.0.0.123 of 1230", "token=# took # ms at 10.0.0.123 of 1230"),
    ("2025-12-30 ERROR token=12 token=2025 token=ERROR n=12", "2025-12-30 ERROR token=# token=# token=# n=12"),
    ("login password: a b user=ada status=401", "login password: # user=ada status=401"),
    ('Authorization: Digest a="b", c=d n=1', "Authorization: # n=1"),
    ("curl -H 'Authorization: Bearer abc' URL; bad abc", "curl -H 'Authorization: #' URL; bad #"),
    ("Dec 30 04:00:00 web token-service[12]: started", "Dec 30 04:00:00 web token-service[12]: started"),
    ("[main] a.TokenService : started, token[10]: a", "[main] a.TokenService : started, token[10]: #"),
    ('msg="bad password=\\"a\\"" token="" n=1', 'msg="bad password=\\"#\\"" token="" n=1'),
    ("SET `password` = 'it''s a b' WHERE id = 1", "SET `password` = '#' WHERE id = 1"),
    ("ALTER USER ada PASSWORD 'a b';", "ALTER USER ada PASSWORD '#';"),
    ("User(name=ada, password=a b, n=1)", "User(name=ada, password=#, n=1)"),
    ("{'user': {'email': 'ab'}, 'email': 'cd'}", "{'user': {'email': '#'}, 'email': 'cd'}"),
    ('["token", "name", "id"] [["token", "a"]]', '["token", "name", "id"] [["token", "#"]]'),
    ('<a:Password Type="t">a b</a:Password>', '<a:Password Type="t">#</a:Password>'),
    ("password: |\n  a\n  b\nn: 1", "password: #\nn: 1"),
    ('1,"{""token"":7,""password"":""a b""}",""', '1,"{""token"":""#"",""password"":""#""}",""'),
    ("é \ud800 GET /reset/ab, not sk_1", "é \ufffd GET /reset/#, not sk_1"),
    ("env['TOKEN'] = 'a b' Map(token -> c, n -> 1)", "env['TOKEN'] = '#' Map(token -> #, n -> 1)"),
    ('token=Some("a b") {"Token":[]string{"c d", "e"}}', 'token=Some("#") {"Token":[]string#}'),
    ("field 'password': rejected value [a b]", "field 'password': rejected value #"),
    ('env["TOKEN"]="a b" ["token"]=> string(1) "c"', 'env["TOKEN"]="#" ["token"]=> string(1) "#"'),
    ("{'password': ['a] b'], 'n': 1}", "{'password': #, 'n': 1}"),
    ("PASSWORD  E'a b'; Key (token)=(c d) exists", "PASSWORD  E'#'; Key (token)=(#) exists"),
    ('name="password"\r\n\r\na b\r\n--c', 'name="password"\r\n\r\n#\r\n--c'),
    ("['Host', 'a', 'Token', 'id=b', 'N', '1']", "['Host', 'a', 'Token', '#', 'N', '1']"),
    ('msg="wrong password:" user=ada err="a"', 'msg="wrong password:" user=ada err="a"'),
    ("a.BadTokenException: expired", "a.BadTokenException: expired"),
    ("GET /?token=a&amp;token= HTTP/1.1", "GET /?token=#&amp;token= HTTP/1.1"),
    ('password="" token= n=1', 'password="" token= n=1'),
]
SYNTAXES = [
    ('["password=s3cr3t', '["password=#'),
    ("password=)) n=1", "password=#) n=1"),
    ("('password', '')", "('password', '')"),
    ("%C3%A9%20password%3D%C3%A9%E2%82%AC&n=1", "%C3%A9%20password%3D#&n=1"),
    ("password:a b", "password:# b"),
    ("password=a b, n=1", "password=# b, n=1"),
    ("User(password=a b, n=1)", "User(password=#, n=1)"),
    ("id=1, password=a b)", "id=1, password=#)"),
    ("password: a n=1", "password: # n=1"),
    ("password: a password=b", "password: # password=#"),
    ("'password'= n=1", "'password'= #"),
    ('password=" n=1', 'password="#'),
    ("a 'password': 1, 'api_key': 2", "a 'password': #, 'api_key': #"),
    (r"\u0070assword=\x61b", r"\u0070assword=#"),
    ("pass\x1b[1mword=a\x1b[0m b", "pass\x1b[1mword=#\x1b[0m b"),
    ('{"n":1,"pin":"12"}', '{"n":1,#}'),
    ('{"password":"12","a":"true"}', '{"password":"#","a":"true"}'),
    ('{"password":abc,"n":1}', '{"password":#,"n":1}'),
    ('{"password":"","n":"code 12"}', '{"password":"","n":"code #"}'),
    (r'{"a":"\n\t\u00e9 code 12\n"}', r'{"a":"\n\t\u00e9 code #\n"}'),
    (r'{"pass\u0077ord":1}', r'{"pass\u0077ord":"#"}'),
    ('password={"a":"b"} other={"a":"c"}', 'password=# other={"a":"c"}'),
    ('{"a":"b"} otp12 {"password":1}', '{"a":"b"} # {"password":"#"}'),
    ("code 1234 and otp56", "code # and #"),
    (
        r'{"password":{"a":[1,true],"b":null},"n":1,"inner":"{\"password\":2}"}',
        r'{"password":{"a":["#","#"],"b":null},"n":1,"inner":"{\"password\":\"#\"}"}',
    ),
    ('{\x1b[1m"password"\x1b[0m:\x1b[1m12\x1b[0m}', '{\x1b[1m"password"\x1b[0m:\x1b[1m"#"\x1b[0m}'),
]
EMAIL = {"mask_keys": ("user.email!",)}

test_only_the_value_is_replaced = table(
    {
        "value": [masked(text, expected, **BROAD) for text, expected in VALUES],
        "syntax": [masked(text, expected, **NARROW) for text, expected in SYNTAXES],
        "a list": masked(
            '{"a":"pin=1","token":[7,true,null],"n":1}',
            '{"a":"#","token":["#","#",null],"n":1}',
            mask_keys=("*token*!",),
            mask_patterns=PATTERNS,
        ),
        "many layers": (record("password%" + "25" * 11 + "3Ds3cr3t"), Having(MASK), SECRET),
        "what only resembles JSON": (record("""{"note":"password='a","b" s3cr3t'}"""), Having(MASK), SECRET),
        "an empty match": masked("a=1 pin= b=2 pin=7", "a=1 pin= b=2 pin=#", mask_patterns=(r"pin=(?P<value>\d*)",)),
        "a part of a number": masked('{"a":4711,"b":14711}', '{"a":"#1","b":14711}', mask_patterns=(r"^47\d",)),
        "a pattern that begins in a name": masked(
            '{"n":1,"pin":"12"}', '{"n":1,"pin":"#"}', mask_patterns=(r'pin":"(?P<value>\d+)',)
        ),
        "JSON after a part of a name": masked(
            r'user={"email":"a\u0040b"} shop={"email":"cd"} a@b', 'user={"email":"#"} shop={"email":"cd"} #', **EMAIL
        ),
        "far into a line": (record("word " * 20 + r'user={"\u0065mail":1}', **EMAIL), Having(MASK)),
        "JSON in a field with a part of a name": (
            record("a", {"user": '{"email":"ab"}', "shop": '{"email":"cd"}'}, **EMAIL),
            Stored(fields={"user": f'{{"email":"{MASK}"}}', "shop": '{"email":"cd"}'}),
        ),
    }
)

COVERED = ("PASSWORD", "a.password", "password.old", "password_2", "password_extracted", "apiKey", "api-key")
HEADERS = [
    ({"Key": "password", "Value": "s3cr3t"}, MASK),
    ({"name": "host", "Value": "s3cr3t"}, "s3cr3t"),
    ({"label": "password", "Value": "s3cr3t"}, "s3cr3t"),
    ({"name": 7, "Value": "s3cr3t"}, "s3cr3t"),
]
ACCESS = '10.0.0.7 - - [30/Dec/2025:04:00:00 +0000] "GET / HTTP/1.1" 200 2'

test_a_field_is_masked = table(
    {
        "the spellings of its name": [
            (record("a", {name: "x"}, **NARROW), Stored(fields={name: MASK})) for name in COVERED
        ],
        "no longer word": [
            (record("a", {name: "x"}, **NARROW), Stored(fields={name: "x"}))
            for name in ("passwords", "old_password", "password_hint")
        ],
        "a pattern for a member": (
            record("a", {"card": {"pin": "1234", "tip": "5678"}, "pin": "12ab"}),
            Stored(fields={"card.pin": MASK, "card.tip": "5678", "pin": "12ab"}),
        ),
        "from its name into its value": [
            (record("a", {"pin": "12"}, mask_patterns=(pattern,)), Stored(fields={"pin": value}))
            for pattern, value in ((r'"pin": "\d+"', MASK), ('"pin":', "12"), (r':"\d+"', "12"))
        ],
        "named by the field beside it": [
            (
                record("pin=1", {"header": header, "Value": "other"}),
                Stored(fields=Having(**{"header.Value": value, "Value": "other"})),
            )
            for header, value in HEADERS
        ],
        "as its pair": (
            record("a code=12345 n=7", {"code": "12345", "n": 7, "password": ""}),
            Stored(fields={"code": f"{MASK}345", "n": 7, "password": ""}),
        ),
        "as its own place in the line": (
            record("pin=1 url=/a?code=12&b user=ada pin=2", {"path": "/a?code=12&b", "user": "ada"}),
            Stored(f"{MASK} url=/a?code={MASK}&b user=ada {MASK}", fields={"path": f"/a?code={MASK}&b", "user": "ada"}),
        ),
        "not if the line still shows it": (record("pin=ada user=ada", {"user": "ada"}), Stored(fields={"user": "ada"})),
        "not by matches elsewhere": (
            record("code=99 pin=4711 a code=12345 pin=2", {"pin": "4711", "code": "12345"}),
            Stored(fields={"pin": MASK, "code": f"{MASK}345"}),
        ),
        "although the mask contains it": [
            (record(text, {"pin": "masked"}), Stored(fields={"pin": MASK}))
            for text in ("pin=masked", "pin=masked unmasked")
        ],
        "a name within a masked value": [
            (record(text, {"password": "abcd=efgh", "abcd": 1}), Stored(fields={"password": MASK, name: ANY}))
            for text, name in (("wrong abcd=efgh", MASK), ("wrong", "abcd"))
        ],
        "at a position of a line that is not parsed": (
            messages({"msg": ACCESS}).under(**BROAD),
            Stored(ACCESS.replace("10.0.0.7", MASK), fields={}),
        ),
        "a number keeps its spelling": (
            messages('{"msg":"a","key":"k","fields":{"password":"s3cr3t","took":1.50}}').under(**OF_FIELDS),
            Stored(raw=f'{{"password":"{MASK}","took":1.5,"threefold.numbers":",1.50"}}', key="k"),
        ),
        "a time that would be a field": [
            (record("pin=1", {"password": time}, "time_field=password"), Stored(MASK, ARRIVAL, {"password": MASK}))
            for time in ("soon", 4_102_444_800)
        ],
        "not a time that is used": (record("pin=1", {"password": TIME}, "time_field=password"), Stored(MASK, TIME, {})),
        "not a missing time": (record("pin=1", {}, "time_field=password"), Stored(MASK, ARRIVAL, {})),
        "before a drop query sees it": (
            ship({"message": "a", "password": "s3cr3t"}, "drop=password=s3cr3t").under(**NARROW),
            "a",
        ),
    }
)

# A masked value, a text beside it, and what becomes of that.
COPIES = [
    ("12345678", "id x12345678y", "id x#y"),
    ("1234567", "id x1234567 1234567y", "id x1234567 1234567y"),
    ("1234567", "id_1234567.", "id_#."),
    ("100", "from 10.0.0.100", "from 10.0.0.100"),
    ("2026", "on 2026-11-24", "on 2026-11-24"),
    ("Bearer abcdefgh", "token abcdefgh", "token #"),
    ('say "hello"', 'a,"say ""hello"" now"', 'a,"# now"'),
    ("x" * 300, "is " + "x" * 300, "is #"),
    ("42", "took 42 ms", "took 42 ms"),
    ("True", "is True", "is True"),
    ("x", "an x", "an x"),
]
OTHERS = [f"other-{number}" for number in range(100)]  # so many values are searched for in another way
IN_JSON = ['{"old":"#"}', '{"old": "#","n":1}', 'said "old": # twice', '{"n":1,"note":"was #, not 1"}', "# and #"]


def row_of(count):
    """A row for a line of CSV whose cells but the last are masked fields."""
    cells = ["7", "true", *(f"s3cr3t{'x' * (number % 5)}{number}" for number in range(count))]
    fields = {f"token{number}": cell for number, cell in enumerate(cells)} | {"n": 17}
    return masked(",".join([*cells, "17"]), "#," * len(cells) + "17", fields, **BROAD)


test_a_copy_of_a_masked_value_is_masked = table(
    {
        "a short one only as a word, a common one never": [
            masked(text, expected, {"password": value}) for value, text, expected in COPIES
        ],
        "among many": [masked(text, expected, {"password": [value, *OTHERS]}) for value, text, expected in COPIES],
        "the longest with one start": masked(
            "is abcdefgh-long", "is #", {"password": ["abcdefgh", "abcdefgh-long", *OTHERS]}
        ),
        "JSON stays valid": [
            masked(text.replace('"#"', "#").replace("#", "4711"), text, {"password": "4711"}) for text in IN_JSON
        ],
        "in the same object": masked(
            '{"password":4711,"old":4711,"note":"was 4711"}', '{"password":"#","old":"#","note":"was #"}'
        ),
        "a common one in a cell": masked("ada,42,took 42,420", "ada,#,took 42,420", {"password": "42"}),
        "not in a list": masked("[1,42,3]", "[1,42,3]", {"password": "42"}),
        "each cell": [row_of(3), row_of(300)],
        "behind escapes, but no blank one": masked("to    ada%40corp", "to    #", {"password": ["ada@corp", "    "]}),
        "an element of a list": (
            record("tried s3cr3t", {"password": ["s3cr3t", "other"]}),
            Stored(f"tried {MASK}", fields={"password": MASK}),
        ),
        "a shared field only in its records": (
            ship(
                [shared | {"logs": ["s3cr3t and t0k3n"]} for shared in ({"token": "t0k3n"}, {"app": "web"})],
                "field.password=s3cr3t",
            ).under(**BROAD),
            f"{MASK} and {MASK}",
            Stored(f"{MASK} and t0k3n", fields={"app": "web", "password": MASK}),
        ),
        "a default in a shared field": (
            ship({"app": "of s3cr3t", "logs": ["a"]}, "field.password=s3cr3t").under(**BROAD),
            Stored(fields={"app": f"of {MASK}", "password": MASK}),
        ),
    }
)

ALONE = [
    messages({"msg": "a password=s3cr3t"}),
    messages({"msg": "a", "fields": {"password": "s3cr3t"}}),
    messages({"msg": "a", "key": "pin=s3cr3t"}),
    record('a pin="s3\\ncr3t"', {"pin": "s3\ncr3t"}),
    record("a", {"t": "pin=s3cr3t"}, "time_field=t"),
    record("a", {"password": "s3cr3t"}, "key_field=password"),
    push("a", metadata={"password": "s3cr3t"}),
    push("a", labels={"password": "s3cr3t"}),
    push({"msg": "was s3cr3t", "password": "s3cr3t"}, metadata={"note": "s3cr3t"}),
]

test_no_part_of_a_record_keeps_a_value = table(
    {
        "it stands alone": [(request.under(**OF_FIELDS), ANY, SECRET) for request in ALONE],
        "a member": (
            messages({"msg": "a", "fields": {"pin": "4711"}}).under(**OF_FIELDS),
            Stored(fields={"pin": MASK}),
        ),
        "a spelled number": (
            messages('{"msg":"a","fields":{"price":19.90}}').under(**OF_FIELDS),
            Stored(raw=f'{{"price":"{MASK}"}}'),
        ),
        "hashed keys still differ": (
            messages(
                [{"msg": "a", "key": key, "password": "s3cr3t"} for key in ("order-1", "s3cr3t-a", "s3cr3t-b")]
            ).under(**BROAD),
            Stored(key="order-1"),
            "a",
            "a",
            DistinctKeys(),
            SECRET,
        ),
        "no key": (record("a", {}, "key_field=password"), Stored("a", key="")),
    }
)

DOCS = Path(__file__).parents[5] / "docs"
MANUAL = (DOCS / "use/mask-secrets.md").read_text() + (DOCS / "reference/drops-and-masks.md").read_text()
EXAMPLE = tomli.loads("\n".join(re.findall(r"(?m)^mask_(?:keys|patterns) = .*$", MANUAL)))
EXAMPLE["mask_patterns"].append(r"(^|[^\w.]|\D\.)(?P<value>[45]\d{3}([ -]?\d{4}){3})\b")  # from 0.8.0's manual
HARMLESS = [
    *re.search(r"are unchanged:\n\n```text\n(.*?)\n```", MANUAL, re.DOTALL)[1].splitlines(),
    'ERROR Post "https://id.example/oauth/token": context deadline exceeded',
    "ERROR open /run/secrets/db_password: permission denied",
    "ERROR:shop.password_reset:mail to ann failed",
    "ERROR in password_reset: Exception on /login",
    "WARN [main] auth.token: token expired",
    "PasswordResetService: timeout",
    "INFO POST /oauth/token: 1234.56ms",
    "INFO POST /oauth/token: status=502",
]
DUMPS = [
    'array(1) {\n  ["password"]=>\n  string(10) "ä" }plum7"\n}',
    'object(User)#1 (1) {\n  ["password":"User":private]=>\n  string(5) "plum7"\n}',
    'array(1) {\n  ["token"]=>\n  array(1) {\n    [0]=>\n    string(5) "plum7"\n  }\n}',
    'array(1) {\n  ["user"]=>\n  array(1) {\n    ["email"]=>\n    string(5) "plum7"\n  }\n}',
]
LEAKS = [
    "DEBUG password: my plum7",
    "DEBUG db_password: my plum7",
    "DEBUG db.password: plum7 is set",
    "DEBUG db.password: plum user: ada",
    "INFO password_hash: plum",
    "INFO password_confirmation: plum for user ann",
    "INFO PasswordManager: plum7",
    "DEBUG config.api_key: plum from env",
    "db.password: my plum7",
    "DEBUG headers.authorization: Bearer plum7",
    "ERROR PasswordResetService: wrong password=plum7",
    "GET /login?token=plum7",
    "GET /login/token=plum7",
    "clone https://x-access-token:plum7@example.org",
    "INFO /prod/db/password: plum7Xy9",
    "user/password: ada/plum7",
    '{"msg":"bad key plum7tart","api_key":"plum7tart"}',
    "GET /reset/plum7 failed for plum7",
    *DUMPS,
]
CARDS = ["4111111111111111", "card 4111-1111-1111-1111 5500 0000 0000 0004", "no.4111111111111111"]
TIMINGS = [f"took={random.Random(seed).random()}" for seed in range(100)]


def of_manual(*lines, **masks):
    return upload(*lines).under(**{name: tuple(values) for name, values in (masks or EXAMPLE).items()})


test_the_masks_of_the_manual_hide_secrets_and_spare_the_rest = table(
    {
        "the cause of an error": (of_manual(*HARMLESS), *HARMLESS),
        "a strict name makes no exceptions": (
            of_manual(*HARMLESS, mask_keys=strict(EXAMPLE["mask_keys"])),
            *[Having(MASK)] * len(HARMLESS),
        ),
        "a secret": [(of_manual(line), Having(MASK), Hidden("plum")) for line in LEAKS],
        "in a table": (
            of_manual(
                'time,user,password\n2026-01-01T00:00:00Z,ada,"a, plum"\n2026-01-01T00:00:00Z,ada,a plum,surplus'
            ),
            Having(MASK),
            Stored("surplus", fields=Having(password=MASK)),
            Hidden("plum"),
        ),
        "a strict name finds var_dump too": (
            of_manual(*DUMPS, mask_keys=strict(EXAMPLE["mask_keys"])),
            *[Having(MASK)] * len(DUMPS),
            Hidden("plum"),
        ),
        "a short value only at its key": (
            of_manual(
                {"msg": "login failed", "service": "billing", "token": {"aud": "billing"}, "password_check": "failed"}
            ),
            Stored("login failed", fields={"service": "billing", "token.aud": MASK, "password_check": MASK}),
        ),
        "a short value without a key": (
            of_manual(ACCESS.replace("- -", "- plum"), mask_keys=["user"]),
            Having(MASK),
            Hidden("plum"),
        ),
        "cards, but no fractions": (of_manual(*CARDS, *TIMINGS), MASK, f"card {MASK} {MASK}", f"no.{MASK}", *TIMINGS),
    }
)
