"""The stages that save many searches, marks, notes, tokens and rules, and then work with them."""

import json
import time

from tests.bench.growth import screens
from tests.bench.growth.works import Request, Stage, command, for_each, given, route, series, untimed, work
from tests.bench.growth.writing import PUSH_BATCH
from tests.support.source_maps import sha1

SEARCH = '{"query":"declined app=$each_service"}'
RULE = '{"query":"level>=error app=$each_service $each_kind","notify":["ops"]}'
GROUPED_RULE = '{"query":"app=*","notify":["ops"],"by":"app","absent":"2d"}'
MARK = '{"kind":"$kind","service":"$service","state":"ignored"}'
UNDO = r'"undo":\["(?P<change>[^"]+)"'
QUERY = "'\"$kind\"'"


def _with_digest(**members):
    """The body for a new token or key."""
    return lambda host: json.dumps(members | {"sha256": (sha1(host.fill("$turn").encode()) * 2)[:64]})


def _write_rules(host):
    rules = [f'[alerts.saved{n}]\nquery = "declined w{n}"\nnotify = ["ops"]\n' for n in range(host.facts["rules"])]
    (host.facts["folder"] / "rules.toml").write_text("".join(rules))


def _pause(_host):
    time.sleep(2)


SEARCHES = Stage(
    [work("saving searches", for_each("searches", Request("PUT /v1/searches/{search_name}", "declined", body=SEARCH)))],
    [
        route("GET /v1/searches", '"saved$each"'),
        route("GET /v1/searches/{search_name}", "declined"),
        series(
            route("DELETE /v1/searches/{search_name}", ""),
            route("PUT /v1/searches/{search_name}", "declined", body=SEARCH),
        ),
        screens.overview("Overview, with saved searches", screens.chart(q="declined")),
    ],
)
EACH_MARK = '{"kind":"$each_kind","service":"$each_service","state":"ignored"}'
EACH_NOTE = '{"kind":"$each_kind","service":"$each_service","text":"known"}'
MARKS = Stage(
    [
        work("saving marks", for_each("marks", Request("POST /v1/marks", "ignored", body=EACH_MARK))),
        work("saving notes", for_each("notes", Request("POST /v1/notes", "known", body=EACH_NOTE))),
    ],
    [
        screens.errors("Errors, with marks"),
        screens.error("of one error, with marks"),
        screens.changes("Changes, with marks"),
        route("GET /v1/marks", "ignored"),
        route("GET /v1/notes", "known"),
        series(
            route("POST /v1/marks", '"id":"(?P<mark_id>[^"]+)"', body=MARK),
            route("DELETE /v1/marks/{mark_id}", ""),
            route("POST /v1/marks/batch", UNDO, body=f'{{"decisions":[{MARK}]}}'),
            route("POST /v1/marks/undo", "marks", body='{"changes":["$change"]}'),
        ),
        series(
            route("POST /v1/notes", '"id":"(?P<note_id>[^"]+)"', body='{"kind":"$kind","service":null,"text":"$turn"}'),
            route("DELETE /v1/notes/{note_id}", ""),
        ),
        command("marks list", "ignored"),
        series(
            command("marks ignore", r"(?P<change>[0-9a-f]{16}-[0-9a-f]{8})", f"{QUERY} -o json"),
            command("marks undo", "", "$change"),
            command("marks resolve", '"id": ?"(?P<mark_id>[^"]+)"', f"{QUERY} -o json"),
            command("marks remove", "", "$mark_id"),
        ),
        command("notes list", "known"),
        series(
            command("notes set", '"id": ?"(?P<note_id>[^"]+)"', f"{QUERY} --text $turn -o json"),
            command("notes remove", "", "$note_id"),
        ),
    ],
)
ADD_TOKEN = Request("PUT /v1/tokens/{token_name}", "$token_name", body=_with_digest(scopes=["edit"]))
ADD_KEY = Request("PUT /v1/dsn-keys/{key_name}", "$key_name", body=_with_digest(service="shop"))
ACCESS = Stage(
    [],
    [
        series(
            given(token_name="heir"),  # noqa: S106
            untimed(ADD_TOKEN),
            given(token_name="first", key_name="first"),  # noqa: S106
            work(ADD_TOKEN.name, ADD_TOKEN),
            route("DELETE /v1/tokens/{token_name}", "tokens"),
            given(token_name="heir"),  # noqa: S106
            route("POST /v1/tokens/{token_name}/searches", "searches", body='{"previous":"first"}'),
            work(ADD_KEY.name, ADD_KEY),
            route("DELETE /v1/dsn-keys/{key_name}", "keys"),
            command("tokens add", r"\S{20}", "second --scope edit --cluster"),
            command("tokens list", "second", "--cluster"),
            command("tokens remove", "", "second --cluster"),
            command("tokens hand-over", "", "second heir"),
            command("dsn add", "http://", "second"),
            command("dsn list", "second"),
            command("dsn revoke", "", "second"),
            rounds=1,
            mostly_waits=True,  # until all hosts would know of the change
        ),
        series(
            route("POST /v1/session", "", body='{"token":"$token"}'),
            route("GET /v1/session", "admin"),
            route("DELETE /v1/session", ""),
        ),
        route("GET /v1/tokens", "admin"),
        route("GET /v1/dsn-keys", "keys"),
    ],
)
RULES = Stage(
    [
        work("saving rules", for_each("rules", Request("PUT /v1/alerts/{name}", "ops", body=RULE))),
        untimed(Request("DELETE /v1/alerts/{name}", "")),  # This leaves room for one more.
    ],
    [
        series(
            work("idling for 2 s, with rules", _pause),
            work("a push and the next 2 s, with rules", PUSH_BATCH, _pause),
            rounds=2,
            mostly_waits=True,
        ),
        route("GET /v1/alerts", "saved0"),
        screens.alerts("Alerts"),
        route("POST /v1/alerts/{name}/preview", '"matches":[1-9]', body='{"query":"declined","notify":["ops"]}'),
        route(
            "POST /v1/alerts/{name}/preview",
            '"matches":[1-9]',
            body='{"query":"level>=error","notify":["ops"],"new":"7d"}',
            label="new kinds",
        ),
        series(
            route("PUT /v1/alerts/{name}", "ops", body=GROUPED_RULE),
            route("GET /v1/alerts/{name}", "ops"),
            route("POST /v1/alerts/{name}/mute", "muted_until", body='{"for":"1h"}'),
            route("POST /v1/alerts/{name}/retire", "absent", body='{"group":{"app":"booking"}}'),
            route("POST /v1/alerts/{name}/test", "ops"),
            route("DELETE /v1/alerts/{name}", ""),
        ),
        command("alerts list", "saved0"),
        series(
            command("alerts add", "$name", "$name app=* --by app --absent 2d --notify ops"),
            command("alerts show", "$name", "$name"),
            command("alerts mute", "", "$name 1h"),
            command("alerts retire", "", "$name --group app=booking"),
            command("alerts test", "ops", "$name"),
            command("alerts remove", "", "$name"),
        ),
        series(untimed(_write_rules), command("alerts apply", "saved0", "$folder/rules.toml"), rounds=1),
    ],
)
