"""rsyslog leaves the space after `program[pid]:` at the start of each text."""

from tests.support.bodies import MANY, NDJSON, file_of, post, upload
from tests.support.tables import Having, Stored, table

FAILED = "shop.service: Failed with result 'exit-code'."
KILLED = "Out of memory: Killed process 811 (shop) total-vm:900000kB"
LOGIN = "Failed password for ann from 192.0.2.7 port 50022 ssh2"
REQUEST = '192.0.2.7 - - [04/Nov/2025:08:00:00 +0000] "GET /pay HTTP/1.1" 502 157 "-" "curl/8"'


def document(program, text):
    return {"message": text, "host": "web", "program": program, "facility": "daemon", "priority": "warning"}


def bulk(value, query=""):
    body = file_of({"index": {"_index": "system"}}, value, "")
    return post(f"/elastic/_bulk?{query}", body, NDJSON)


test_a_text_is_read_without_the_separator = table({
    "a failed unit": (bulk(document("systemd", f" {FAILED}")), Stored(FAILED, level="error")),
    "a kill for lack of memory": (bulk(document("kernel", f" {KILLED}")), Stored(KILLED, level="error")),
    "a login": (bulk(document("sshd", f" {LOGIN}")), Stored(LOGIN, fields=Having(user="ann"))),
    "an access line": (bulk(document("nginx", f" {REQUEST}")), Stored(REQUEST, fields=Having(status=502))),
    "a batch on another route": (
        upload(*[document("sshd", f" {LOGIN}")] * MANY),
        *[Stored(LOGIN, fields=Having(user="ann"))] * MANY,
    ),
})  # fmt: skip

test_other_spaces_stay = table({
    "an indentation": (bulk(document("shop", "    at pay (cart.js:3)")), "    at pay (cart.js:3)"),
    "another sender": (bulk({"message": " 1 paid", "service": "shop"}), " 1 paid"),
    "without parsing": (bulk(document("sshd", f" {LOGIN}"), "parse=none"), f" {LOGIN}"),
})  # fmt: skip
