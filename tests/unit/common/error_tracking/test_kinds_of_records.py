"""The kinds of errors and requests: which are equal, which share a row, and which are new."""

import pytest

from common.error_tracking import merging_similar_kinds, merging_url_paths, new_http_request_kinds
from common.error_tracking.known_kinds import FormRow, GroupForm, KnownKinds
from common.error_tracking.new_http_request_kinds import RECENT_MS, NewRequests
from common.query.error_tracking import classify_record, exception_dimensions
from common.query.error_tracking.http_requests import METHOD, PATH, STATUS, Request, says_more
from common.query.reducers.message_templates import Seen
from common.query.values import masking_for_patterns

WORDS = [first + second for first in "bcd" for second in "abcdefghij"]
REQUEST = {"method": "get", "path": "/cart/7?a=b", "status": 500}
ACCESS = '::1 - - [04/Nov/2025:08:00:00 +0000] "GET /cart/7 HTTP/1.1" 500 1 "-" "a TypeError: x"'
FRAME = "\n    at pay (/a.js:1:2)"


def key(path, status=500, method="GET"):
    return classify_record.exact(f"{method} {path} {status}")


def spread(status, counts, path="/{}"):
    """The keys of different paths, each with its count."""
    return {key(path.format(word), status): count for word, count in zip(WORDS, counts, strict=False)}


def rows(counts):
    return {
        classify_record.spelled(template): len(members) for template, members in merging_similar_kinds.merged(counts)
    }


@pytest.mark.parametrize(
    ("text", "fields", "kind"),
    [
        ("request completed", REQUEST, "GET /cart/* 500"),
        ("request_failed", REQUEST | {"error": "Internal Server Error"}, "GET /cart/* 500"),
        ("done", REQUEST | {"err.stack": f"Error: failed with status code 500{FRAME}"}, "GET /cart/* 500"),
        ("GET /cart/7 by backend", REQUEST, "GET /cart/* 500"),
        ("done", REQUEST | {"url": "https://a.example/b", "upstream.req_path": "/c"}, "GET /b 500"),
        ("done", REQUEST | {"url": "none", "a.status": 200}, "GET /cart/* 500"),
        ("done", {"request": "PUT /<a> HTTP/1.1", "Status-Code": "404 Not Found"}, "PUT /%3Ca> 404"),
        ("done", {"status": 500}, "done"),
        ("done", REQUEST | {"status": 600}, "done"),
        ("card declined", REQUEST, "card declined"),
        ("done", {"path": "/a", "status": 500}, "done"),
        ("done", REQUEST | {"status": 5000}, "done"),
        ("done", REQUEST | {"path": "/in" * 99}, f"GET {('/in' * 99)[:200]} 500"),
        ('{"agent": "curl"}', REQUEST | {"error": "no disk"}, "no disk"),
        ("failed", {"error": "no route", "stack": f"no disk{FRAME}"}, "failed: no route"),
        ("done", {"error": "tariff of ann: gone"}, "done: tariff of <#>: gone"),
        (f"Error: failed with status code 502 twice{FRAME}", {}, "Error at a.js:pay: failed (502)"),
        ("failed", {"stderr": "x", "errors": "y"}, "failed"),
        ("failed", {"error.type": "*errors.errorString", "error.message": "no disk"}, "failed: no disk"),
        ("failed", {"error.type": "*fs.PathError"}, "*fs.PathError - no message; Logged as: failed"),
        ("done", REQUEST | {"error": "no disk"}, "done: no disk"),
        (ACCESS, REQUEST, "GET /cart/* 500"),
        (ACCESS, {"status": 400, "method": "GET"}, "- - 400"),
        (ACCESS, REQUEST | {"error": "no disk"}, "no disk"),
        (ACCESS, REQUEST | {"stack": f"Error: write EPIPE{FRAME}"}, "Error at a.js:pay (EPIPE)"),
        ("TypeError: x", REQUEST, "TypeError - x"),
        ("KeyError: 'vat'", {}, "KeyError: vat"),
        ("failed", {"error.type": "*fmt.wrapError", "error.message": "no disk"}, "failed: no disk"),
        (f"fmt.wrapError: x{FRAME}", {}, "fmt.wrapError at a.js:pay"),
        ("failed", {"a.error": "x", "err": "y", "error": "no disk"}, "failed: no disk"),
        ("failed", {"b.error": "x", "a.errorMessage": "no disk"}, "failed: no disk"),
        ("failed", {"stack": f"no disk{FRAME}"}, "failed: no disk"),
    ],
)
def test_the_kind_of_a_record(text, fields, kind):
    assert classify_record.spelled(classify_record.key_of(text, fields)) == kind


@pytest.mark.parametrize(
    ("role", "best_first", "others"),
    [
        (METHOD, "verb cs-method http.request.method request", "payment_method caller.method body.method"),
        (PATH, "ReqPath cs-uri-stem uri request_line pathname route url.full", "log.file.path referer.url"),
        (
            STATUS,
            "sc-status res.statusCode DownstreamStatus code response",
            "status_text err.status query.code headers.status",
        ),
    ],
)
def test_the_most_specific_field_of_a_request_comes_first(role, best_first, others):
    assert role.fields_among(sorted(f"{best_first} {others}".split())) == best_first.split()


def test_a_text_says_more_than_its_request_only_outside_of_data():
    usual = ['handled user=ann agent="a b"', "[main] shop.web: finished in 7 ms", 'served "curl"', "404 Not Found"]
    telling = ["GET /cart/7 connection refused", 'failed: "no disk"', "GET /cart/7: sold", "ошибка"]
    assert [text for text in usual + telling if says_more(masking_for_patterns.form_of(text))] == telling


@pytest.mark.parametrize(
    ("text", "values", "kinds"),
    [
        ("tariff of {}: connection refused", "ann bob", 1),
        ("tariff of {}: connection refused", "redis kafka", 2),
        ("tariff of {}: fine", "ann bob", 2),
        ("check for {} failed: refused", "ann bob", 2),
        ("user {} not found", "ann bob", 1),
        ("customer {}: card declined", "ann bob", 1),
        ("invoice for {} failed: refused", "ann bob", 1),
        ("account {} already exists", "ann bob", 1),
        ("account {}: cannot pay", "expired missing", 2),
        ("waiting for {}: timeout", "lock leader", 2),
        ("size of {}: timeout", "userdb mysql", 2),
        ('error in "{}"', "ann bob", 1),
        ('error in "{}"', "timeout deadlock", 2),
        ('opened "{}"', "ann bob", 2),
        ('column "{}" does not exist', "vat net", 2),
        ('parsing "{}": invalid syntax', "timeout bob", 1),
        ('failed user={0} err="no disk" by={0}', "ann bob", 1),
        ('failed user=ann err="no {}"', "disk route", 2),
        ("due on {}", "monday friday", 1),
        ("due on 4 {}", "may jun", 1),
        ("it {} there", "may sat", 2),
    ],
)
def test_values_in_an_error_make_no_further_kind(text, values, kinds):
    assert (
        len({classify_record.listed(classify_record.key_of(text.format(value), {})) for value in values.split()})
        == kinds
    )


@pytest.mark.parametrize(
    ("text", "kinds", "record_kinds"),
    [
        ("Error: x\n    at {} (/a.js:1:2)", 1, 2),
        ("{} failed\nError: x" + FRAME, 2, 1),
        ("{} failed: OSError: x", 2, 2),
        ("OSError: no {}", 2, 2),
        ('OSError: cannot open "{}"', 2, 1),
        ('cannot open "{}"', 2, 1),
        ('column "{}" does not exist', 2, 2),
        ("KeyError: '{}'", 2, 2),
    ],
)
def test_what_a_rule_tells_apart(text, kinds, record_kinds):
    def kind(word):
        marks = exception_dimensions.features_of(text.format(word), {})
        forms = map(masking_for_patterns.form_of, (text.format(word), marks.cause))
        return exception_dimensions.kind_text(*forms, marks)

    assert len({kind(word) for word in ("vat", "net")}) == kinds
    assert len({classify_record.key_of(text.format(word), {}) for word in ("vat", "net")}) == record_kinds


@pytest.mark.parametrize(
    ("text", "by_text", "by_kind"),
    [
        ("KeyError: 'vat'", True, True),
        (f"KeyError: 'vat'{FRAME}", False, False),
        (f"TypeError: Cannot read properties of null (reading 'vat'){FRAME}", False, True),
        (f"TypeError: vat is not a function{FRAME}", False, False),
        ('Undefined array key "vat"', True, True),
    ],
)
def test_a_name_that_a_user_may_have_chosen_is_doubtful(text, by_text, by_kind):
    doubtful = f"vat{exception_dimensions.AFTER_DOUBTFUL_NAME}"
    assert exception_dimensions.features_of(text, {}).signature.endswith(doubtful if by_text else "vat")
    assert classify_record.key_of(text, {}).endswith(doubtful) == by_kind


def test_a_line_shows_its_code_once():
    assert classify_record.title_of_exception("Error: x", classify_record.exact("Error (EIO)")) == "Error: x (EIO)"
    assert classify_record.title_of_exception("Error: x", classify_record.exact("Error")) == "Error: x"
    assert classify_record.title_of_exception("Error: EIO", classify_record.exact("Error (EIO)")) == "Error: EIO"


@pytest.mark.parametrize(
    ("path", "segments", "status", "merges"),
    [
        ("/{}/cart", "en de-AT", 500, True),
        ("/go/{}", "NUVXPbY LH706 a%20b *", 500, True),
        ("/go/{}", "getUser exportPDF", 500, False),
        ("/api/{}", "NUVXPbY LH706", 500, False),
        ("/users/{}", "ann bob", 500, True),
        ("/v1/{}", "NUVXPbY LH706", 500, False),
        ("/{}/cart", "NUVXPbY LH706", 500, False),
        ("/go/{}/cart", "en de", 500, False),
        ("/go/{}", "* s3upload", 500, False),
        ("/go/{}", "* getUser exportPDF aBcDe", 500, False),
        ("/go/{}", "720p x7k2p9", 500, True),
        ("/users/{}", "ann new edit delete export.csv me login signup reset-password settings", 500, False),
        ("/users/{}", "newton megan", 500, True),
        ("/categories/{}", "hats shoes", 500, True),
        ("/get/{}", "a.JPG b.xlsx c.zip", 500, True),
        ("/restaurants/{}/menu", "a b", 500, True),
        ("/shops/{}/", "a b", 500, False),
        ("/blog/{}", "a-b.php c-d.php", 404, False),
        ("/{}", "* ann", 500, False),
        ("/v2/{}/cart", "a b c", 500, False),
        ("/admin/{}/cart", "a b c", 500, False),
        ("/users/{}", "* online", 500, False),
        ("/users/{}", "* ann-lee", 500, True),
        ("/u/{}", "* ann", 500, True),
        ("/users/{}/", "ann search", 500, False),
        ("/users/{}/cart", "ann search", 500, True),
        ("/users/{}", "ann ", 500, False),
        ("/blog/{}", "ann bob", 404, False),
        ("/blog/{}", "a-b c-d", 404, True),
        ("/blog/{}", "a-b wp-admin", 404, False),
        ("/shops/{}/cart", "a-b c-d", 404, False),
        ("/get/{}", "a.pdf b.png", 500, True),
        ("/get/{}", "a.pdf b", 500, False),
        ("/sso/{}/login", "a b", 500, True),
        ("/oauth/{}/login", "a b", 500, True),
        ("/shops/{}/cart", "a b", 500, True),
        ("/shops/{}/*", "a b", 500, False),
        ("/shop/{}/cart", "a b", 500, False),
        ("/shop/{}/cart", "a b c", 500, True),
        ("/api/{}/cart", "a b c", 500, False),
        ("/shops/{}", "a b c d *", 500, False),
        ("/shops/{}", "a b c d e", 500, True),
        ("/shop/{}", "a-a b-b c-c d-d e", 500, False),
        ("/shop/{}", "a-a b-b c-c d-d e-e", 500, True),
        ("/in" * 6 + "/users/{}", "ann bob", 500, True),
        ("/in" * 7 + "/users/{}", "ann bob", 500, False),
    ],
)
def test_paths_share_a_row_only_if_they_differ_in_a_value(path, segments, status, merges):
    counts = {key(path.format(segment), status): 1 for segment in segments.split(" ")}
    merged = {f"GET {path.format('<*>')} {status}": len(counts)}
    assert rows(counts) == (merged if merges else dict.fromkeys(map(classify_record.spelled, counts), 1))


@pytest.mark.parametrize(
    ("status", "counts", "path", "flood"),
    [
        (404, [1] * 5, "/{}", 0),
        (404, [1] * 6, "/api/v1/shop/{}", 6),
        (404, [1] * 5 + [3], "/{}", 0),
        (404, [2] * 6 + [5, 6], "/{}", 7),
        (404, [1] * 6 + [9], "/{}.env", 7),
        (404, [1] * 6 + [9] * 6, "/{}", 6),
        (404, [1] * 23, "/shop/cart/{}", 0),
        (404, [1] * 24, "/shop/cart/{}", 24),
        (502, [1] * 6 + [9], "/{}", 6),
        (404, [1] * 6, "/admin{}", 6),
        (401, [3] * 6, "/{}", 6),
        (429, [3] * 6, "/{}", 6),
        (503, [3] * 6, "/{}", 6),
        (504, [3] * 6, "/{}", 0),
        (502, [1] * 6 + [9, 9], "/{}", 8),
        (502, [1] * 8 + [9, 9], "/{}", 8),
        (500, [2] * 11 + [3], "/{}", 0),
        (500, [2] * 12 + [3], "/{}", 12),
    ],
)
def test_many_paths_are_a_flood_except_for_those_that_stand_out(status, counts, path, flood):
    assert rows(spread(status, counts, path)).get(f"GET /<*> {status}", 0) == flood


def test_noise_is_refused_and_either_rare_or_a_probe():
    noise = [("/a", "404", 2), ("/.env", "404", 9), ("/.env", "401", 9)]
    noise += [(path, "404", 9) for path in ("-", "/*", "/.git/a", "/cgi-bin", "/phpMyAdmin", "/actuator", "/a.sql")]
    noise += [("/a", str(status), 1) for status in (301, 302, 307, 308, 400, 403, 405, 410, 444, 499, 501, 505)]
    others = [("/a", "404", 3), ("/a", "401", 1), ("/.env", "500", 1), ("/.well-known/a", "404", 9)]
    assert [case for case in noise + others if merging_url_paths.is_noise(Request("GET", *case[:2]), case[2])] == noise


@pytest.mark.parametrize(("limit", "value"), [("ROWS_BESIDE_FLOOD", 1), ("CHARACTERS_BESIDE_FLOOD", len("GET /y 404"))])
def test_only_the_busiest_rows_stay_beside_a_flood(monkeypatch, limit, value):
    monkeypatch.setattr(merging_similar_kinds, limit, value)
    counts = spread(404, [1] * 6) | {key("/x", 404, "PUT"): 8, key("/y", 404): 9}
    assert rows(counts) == {"<*> /<*> 404": 7, "GET /y 404": 1}


def test_the_query_of_a_row_excludes_what_fits_it_but_belongs_elsewhere():
    users, search = key("/users/<*>"), key("/users/search")
    counts = spread(500, [1] * 12) | spread(500, [2, 2], "/users/{}") | {search: 1, key("/x", 404): 1}
    merged = dict(merging_similar_kinds.merged(counts))
    assert merging_similar_kinds.excluded_from(users, merged, counts) == [search]
    assert merging_similar_kinds.excluded_from(key("/<*>"), merged, [*counts, key("/x")]) == [users, search, key("/x")]
    assert not merging_similar_kinds.fits(key("/users/a/b"), users)
    assert merging_similar_kinds.fits(key("-", method="-"), key("/<*>", method="<*>"))


def test_a_flood_begins_with_its_sixth_path():
    oldest_first = list(spread(502, [1] * 7, "/users/{}"))
    assert merging_similar_kinds.first_of(key("/<*>", 502), oldest_first) == oldest_first[5]
    assert merging_similar_kinds.first_of(key("/users/<*>", 502), [key("/x"), *oldest_first]) == oldest_first[0]


@pytest.mark.parametrize(
    ("earlier", "recent", "is_new"),
    [
        ([key("/users/ann")], [key("/users/bob")], False),
        ([key("/users/ann", 502)], [key("/users/bob")], True),
        ([classify_record.exact("Error")], [classify_record.exact("Error")], False),
        (spread(404, [1] * 5, "/old{}"), spread(404, [1] * 6), True),
        (spread(404, [1] * 6, "/old{}"), spread(404, [1] * 6), False),
        (spread(404, [1] * 6), [key("/x", 404)], True),
        (spread(502, [1] * 6, "/old{}"), spread(502, [1] * 6), True),
    ],
)
def test_a_further_name_or_scanner_is_no_change(earlier, recent, is_new):
    new = merging_similar_kinds.new_among(dict.fromkeys(recent, Seen(1, 0)), dict.fromkeys(earlier, Seen(1, 0)))
    assert bool(list(new)) == is_new


@pytest.fixture
def reported():
    """Gives some counts to one rule, and returns the kinds that it reports."""
    rule = NewRequests(KnownKinds(10 * RECENT_MS))

    def report(counts, time_ms=0, group=()):
        forms = {GroupForm(group, "", classify_record.spelled(kind)): count for kind, count in counts.items()}
        for form, count in forms.items():
            rule.count(form, count, time_ms)
        kinds = rule.new_kinds(dict.fromkeys(forms, time_ms))
        for form in forms:
            rule.make_known(form, time_ms)
        return [classify_record.spelled(kind.template) for kind in kinds]

    return report


@pytest.mark.parametrize(("later_ms", "kinds"), [(RECENT_MS - 1, ["GET /x 404"]), (RECENT_MS, [])])
def test_a_rule_reports_one_scanner_and_then_only_a_path_that_recurs_soon(reported, later_ms, kinds):
    assert reported(spread(404, [1, 1]) | spread(403, [1, 1])) == ["GET /<*> 404"]
    assert reported({key("/x", 404): 2, key("/x", 400): 1}) == []
    assert reported({key("/x", 404): 1}, later_ms) == kinds


def test_a_rule_counts_only_the_latest_paths(reported, monkeypatch):
    monkeypatch.setattr(new_http_request_kinds, "COUNTED_REQUESTS", 2)
    assert reported({key("/x", 404): 2}) == ["GET /x 404"]
    assert reported({key("/y", 404): 1}) == []
    assert reported({key("/z", 404): 1, key("/x", 404): 1}) == []


@pytest.mark.parametrize(("status", "kinds"), [(502, []), (500, ["GET /ba 500"])])
def test_the_paths_of_a_flood_become_known_only_in_the_outage_of_a_proxy(reported, status, kinds):
    reported({key("/x", 404): 1})
    assert reported(spread(status, [1] * 12)) == [f"GET /<*> {status}"]
    assert reported(spread(status, [9])) == kinds


def test_a_further_name_is_new_only_in_another_group(reported):
    assert reported(spread(500, [1, 1], "/users/{}")) == ["GET /users/<*> 500"]
    assert reported({key("/users/ann"): 1}, RECENT_MS) == []
    assert reported({key("/users/bob"): 1}, RECENT_MS, ("other",)) == ["GET /users/bob 500"]


@pytest.mark.parametrize(("later_ms", "group", "kinds"), [(0, (), 1), (0, ("other",), 2), (RECENT_MS, (), 2)])
def test_only_recent_paths_of_the_same_group_add_up_to_a_flood(reported, later_ms, group, kinds):
    reported(spread(500, [1] * 10))
    assert len(reported({key("/x"): 1, key("/y"): 1}, later_ms, group)) == kinds


def test_a_rule_learns_only_the_noise_of_the_past_as_a_scanner():
    form = GroupForm(("shop",), "", "GET /x 403")
    assert new_http_request_kinds.with_stand_in(FormRow(form, 2, 0, 0)).key == GroupForm(("shop",), "", "<*> /<*> 404")
    assert new_http_request_kinds.with_stand_in(FormRow(form, 3, 0, 0)).key == form


def test_endless_names_fill_no_memory_and_keep_their_template_known(monkeypatch):
    monkeypatch.setattr(new_http_request_kinds, "TEMPLATE_FORMS", 2)
    known = KnownKinds(100)
    rule = NewRequests(known)
    forms = [GroupForm((), "", f"GET /users/{word} 500") for word in WORDS[:4]]
    for time_ms, form in enumerate(forms):
        rule.new_kinds({form: time_ms})
        rule.make_known(form, time_ms)
    assert known.last_ms == dict.fromkeys(forms[:2], 3)


def test_new_requests_and_other_kinds_begin_with_the_earliest():
    ann, bob = (GroupForm((), "", f"GET /users/{name} 500") for name in ("ann", "bob"))
    start = GroupForm((), "a start")
    kinds = NewRequests(KnownKinds(100)).new_kinds({ann: 3, start: 2, bob: 1})
    assert [kind.forms for kind in kinds] == [[bob, ann], [start]]


def test_a_stored_field_precedes_the_part_of_an_error_and_an_empty_part_is_missing():
    assert exception_dimensions.part_of("@error(type)", "OSError: x", {"@error(type)": 7}) == "7"
    assert exception_dimensions.part_of("@error(type)", f"no disk{FRAME}", {}) is None


def test_the_place_of_an_error_without_a_type_does_not_count():
    records = [{"stack": f"main.{function}()\n\t/a.go:1"} for function in ("pay", "ship")]
    assert len({exception_dimensions.features_of("failed", fields) for fields in records}) == 1
    assert len({classify_record.key_of("failed", fields) for fields in records}) == 1


def test_the_template_of_a_flood_covers_the_root():
    assert merging_similar_kinds.fits(classify_record.exact("GET / 502"), classify_record.exact("GET /<*> 502"))


def test_exceptions_never_share_a_row_and_fit_no_pattern():
    exceptions = [classify_record.exact(f"Error at pay: no {word} left") for word in WORDS[:10]]
    assert len(rows(dict.fromkeys(exceptions, 1))) == 10
    assert list(map(classify_record.category_of, [exceptions[0], key("/a"), "up"])) == [
        "exception",
        "request",
        "pattern",
    ]

    candidates = ["ann has left", "ann has come", classify_record.exact("Error has left")]
    assert [
        kind for kind in candidates if merging_similar_kinds.fits(kind, f"{masking_for_patterns.ANY_WORD} has left")
    ] == ["ann has left"]


def test_a_new_pattern_has_one_row():
    assert list(merging_similar_kinds.new_among({"no disk": Seen(1, 0)}, {})) == [("no disk", ["no disk"])]


def test_a_flood_keeps_a_path_that_only_begins_like_another_row():
    counts = spread(500, [1] * 12) | spread(500, [2, 2], "/users/{}") | {key("/users/ann/cart"): 1}
    assert rows(counts) == {"GET /<*> 500": 13, "GET /users/<*> 500": 2}


def test_the_kind_of_an_error_of_postgresql_includes_its_statement_as_stored_filters_expect():
    text = "08:00:00 [7] ERROR:  division by zero\n08:00:00 [7] STATEMENT:  SELECT a"
    assert (
        classify_record.spelled(classify_record.key_of(text, {}))
        == "<#> [<#>] error: division by zero <#> [<#>] statement: select a"
    )
