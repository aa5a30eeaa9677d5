"""A failure in Sidekiq, CakePHP or Yii is one error that has its exception."""

import json

import pytest

from tests.support.facades.format_doors import BATCH, Doors, texts_of
from tests.support.filtering import collect_body

TIME = "2025-11-04T08:00:00.000Z"
DATE = "2025-11-04 08:00:00"
JOB = {"class": "MailJob", "args": ["a}: b (Other)" * 60], "retry": True, "jid": "4f1c2a"}
CONTEXT = json.dumps({"context": "Job raised exception", "job": JOB}, separators=(",", ":"))
RUBY_JOB = json.dumps(JOB, separators=(", ", " => "))
BACKTRACE = "/srv/app/jobs/mail_job.rb:7:in `perform'\n/srv/gems/sidekiq-7.3.9/lib/sidekiq/processor.rb:220:in `run'"
SQL_ERROR = 'PG::UndefinedTable: ERROR:  relation "carts" does not exist\nLINE 1: SELECT * FROM carts\n    ^\n'
FULL_MESSAGE = (
    "/srv/app/jobs/mail_job.rb:7:in 'MailJob#perform': no cart (Shop::Gone)\n\tfrom /srv/gems/a.rb:2:in 'run'"
)
PHP_FRAMES = "#0 /srv/src/Shop.php(31): Cart->pay()\n#1 /srv/index.php(9): Shop->run()\n#2 {main}"


def as_text(*messages, tid="a1b"):
    return "\n".join(f"{TIME} pid=7 tid={tid} WARN: {message}" for message in messages)


def as_json(*messages, level="WARN", **more):
    lines = ({"ts": TIME, "pid": 7, "tid": "a1b", "lvl": level, "msg": message, **more} for message in messages)
    return "\n".join(json.dumps(line, separators=(",", ":")) for line in lines)


def version_8(message, level="INFO "):
    return f"{level} {TIME} pid=7 tid=a1b context=Job raised exception job={RUBY_JOB}: {message}"


IN_JOB = ("Shop::Gone", "mail_job.rb:perform")
FAILURES = {
    "Sidekiq 7": (as_text(CONTEXT, "Shop::Gone: no cart", BACKTRACE), *IN_JOB),
    "Sidekiq 7 with SQL": (as_text(CONTEXT, SQL_ERROR, BACKTRACE), "PG::UndefinedTable", "mail_job.rb:perform"),
    "Sidekiq 7 as JSON": (as_json(CONTEXT, "Shop::Gone: no cart", BACKTRACE), *IN_JOB),
    "Sidekiq 8": (version_8("no cart (Shop::Gone)"), "Shop::Gone", None),
    "Sidekiq 8 in colour": (version_8("no cart (Shop::Gone)", "\x1b[1;34mINFO \x1b[0m"), "Shop::Gone", None),
    "Sidekiq 8 with frames": (version_8(FULL_MESSAGE), *IN_JOB),
    "Sidekiq 8 as JSON": (as_json("no cart (Shop::Gone)", level="INFO", ctx=json.loads(CONTEXT)), "Shop::Gone", None),
    "Sidekiq 8 as JSON with frames": (as_json(FULL_MESSAGE, level="INFO", ctx=json.loads(CONTEXT)), *IN_JOB),
    "CakePHP 2": (
        (
            f"{DATE} Error: [MissingViewException] no view\nException Attributes: array (\n  'file' => 'a',\n)\n"
            f"Request URL: /cart\nStack Trace:\n{PHP_FRAMES}"
        ),
        "MissingViewException",
        ...,
    ),
    "CakePHP 3": (
        (
            f"{DATE} Error: [TypeError] no cart in /srv/src/Cart.php on line 20\nRequest URL: /cart\n"
            f"Referer URL: https://shop.example/\nClient IP: 192.0.2.7\nStack Trace:\n{PHP_FRAMES}"
        ),
        "TypeError",
        "Cart.php:pay",
    ),
    "CakePHP 5 with a cause": (
        (
            f"{DATE} error: [App\\PayException] not paid in /srv/src/Shop.php on line 9\nStack Trace:\n"
            "- /srv/index.php:9\n- [main]:\n\nCaused by: [PDOException] ERROR:  no table\nLINE 1: SELECT\n"
            "  ^ in /srv/src/Cart.php on line 20\nStack Trace:\n- /srv/src/Shop.php:31\n- [main]:\n\nRequest URL: /cart"
        ),
        "PDOException",
        "Cart.php",
    ),
    "CakePHP 2 with a fatal error": (
        f"{DATE} Error: Fatal Error (1): Allowed memory size exhausted in [/srv/app/Model/Cart.php, line 3]",
        "Fatal Error",
        "Cart.php",
    ),
    "CakePHP 4": (
        (
            f"{DATE} error: [TypeError] no cart in /srv/src/Cart.php on line 20\nStack Trace:\n- /srv/src/Shop.php:31\n"
            "- /srv/webroot/index.php:9\n\nRequest URL: /cart\nClient IP: 192.0.2.7"
        ),
        "TypeError",
        "Cart.php",
    ),
    "Yii 2": (
        (
            f"{DATE} [192.0.2.7][-][-][error][yii\\db\\Exception] PDOException: no table in /srv/src/Cart.php:20\n"
            f"Stack trace:\n{PHP_FRAMES}\n\nNext yii\\db\\Exception: no table\nThe SQL being executed was: SELECT 1"
            f" in /srv/vendor/Schema.php:676\nStack trace:\n{PHP_FRAMES}\nAdditional Information:\nArray\n(\n"
            "    [0] => 42S02\n)"
        ),
        "PDOException",
        "Cart.php:pay",
    ),
}


def stored(text):
    """The text of the record for some lines. Of JSON, that is its messages."""
    return "\n".join(json.loads(line)["msg"] for line in text.split("\n")) if text.startswith("{") else text


def errors_of(doors):
    query = "level=error | stats count() by @error(type), @error(frame)"
    return doors.http.simulate_get("/v1/table", params={"q": query}).json["rows"]


@pytest.mark.parametrize("copies", [1, BATCH])
@pytest.mark.parametrize("name", FAILURES)
def test_a_failure_is_one_error_with_its_exception(system, name, copies):
    text, expected_type, expected_frame = FAILURES[name]
    doors = Doors(system)

    messages = doors.store("file", [text] * copies)

    assert [stored(text)] * copies == texts_of(messages)
    assert {"2025-11-04T08:00:00"} == {message["time"][:19] for message in messages}
    ((error_type, frame, count),) = errors_of(doors)
    assert copies == count
    assert expected_type in (..., error_type)
    assert expected_frame in (..., frame)


@pytest.mark.sampled
@pytest.mark.parametrize("name", [name for name in FAILURES if "Sidekiq" in name])
def test_a_failed_job_in_a_container_is_one_error(system, name):
    text, expected_type, expected_frame = FAILURES[name]
    doors = Doors(system)
    wrapped = ({"log": f"{line}\n", "stream": "stdout", "time": TIME} for line in text.split("\n"))
    lines = [json.dumps(line, separators=(",", ":")) for line in wrapped]

    doors.store("file", lines * BATCH)

    assert [[expected_type, expected_frame, BATCH]] == errors_of(doors)


@pytest.mark.slow
@pytest.mark.parametrize("name", FAILURES)
def test_a_failure_stays_whole_wherever_a_chunk_ends(system, name):
    doors = Doors(system)
    texts = [FAILURES[name][0]] * 12
    data = "\n".join(texts).encode()
    for step in (397, len(data) // 3 + 97):
        start = 0
        for stop in range(step, len(data), step):
            start += doors.post("/v1/collect", collect_body(data[start:stop], end="open"))["chunks"][0]["taken"]
        doors.post("/v1/collect", collect_body(data[start:]))
        assert list(map(stored, texts)) == texts_of(doors.news())


def test_the_warnings_of_other_threads_and_of_jobs_stay_apart_and_keep_their_level(system):
    lines = [as_text(CONTEXT), as_text("Shop::Gone: no cart", tid="c3d"), as_text("Job raised exception, says a user")]
    messages = Doors(system).store("file", lines)
    assert lines == texts_of(messages)
    assert ["error", "warn", "warn"] == [message["level"] for message in messages]
