"""The same output becomes the same records, whichever way it came."""

import json
from collections import Counter

import pytest

from tests.stack.machine import HOST, NEEDS
from tests.stack.scenes import ERRORS, INCIDENTS, SECRETS, SERVICES
from tests.stack.staging import rule_for
from tests.stack.ways import ALL_WAYS, FILTERED, JOINING_WAYS, WAYS, Collected

pytestmark = pytest.mark.needs(*NEEDS)


def lines_of(*texts):
    """The lines that are not blank."""
    return [line.rstrip() for text in texts for line in text.splitlines() if line.strip()]


@pytest.mark.parametrize("incident", INCIDENTS, ids=str)
def test_an_incident_is_one_record_and_an_error_is_reported(stack, incident):
    """An exception is one whole record with the right level in every way, also behind the manual's drops and masks."""
    query = f'"{incident.text}" @service={incident.service} -way=loki-lines*'
    level = "level>=error" if incident in ERRORS else f"level={incident.level}"
    once_each = dict.fromkeys(JOINING_WAYS, 1)
    records = list(stack.client.read(query))
    assert once_each == Counter(record.fields["way"] for record in records)
    assert once_each == dict(stack.rows(f"{query} {level} | stats count() by way"))

    for record in records:
        way, lines = record.fields["way"], lines_of(record.text)
        assert incident.begins in lines[0], f"{way}: {record.text}"
        assert incident.ends in lines[-1], f"{way}: {record.text}"
        if incident in ERRORS:
            [notification] = stack.wait_for(rule_for(incident), way=way)
            assert [record.id] == notification["ids"]
            assert incident.begins in notification["lines"][0]["msg"]


@pytest.mark.parametrize("way", JOINING_WAYS)
def test_only_incidents_are_errors(stack, way):
    """No piece of a stack trace is a further error, and no two errors share a record."""
    for text in stack.texts(f"way={way} level>=error"):
        assert 1 == sum(incident.text in text for incident in ERRORS), text


@pytest.mark.parametrize("way", [way for way in JOINING_WAYS if way != "files"])
def test_errors_have_the_same_text_as_in_plain_files(stack, way):
    expected = sorted(map(lines_of, stack.texts("way=files level>=error")))
    assert expected == sorted(map(lines_of, stack.texts(f"way={way} level>=error")))


@pytest.mark.parametrize("way", [way for way in WAYS if way != "files"])
def test_levels_are_the_same_as_in_plain_files(stack, way):
    table = "| stats count() by @service, @level | sort @service, @level"
    assert stack.rows(f"way=files {table}") == stack.rows(f"way={way} {table}")


@pytest.mark.parametrize("way", ALL_WAYS)
def test_every_record_has_its_service_and_host(stack, way):
    """No collector reports a loss either, which would be a further service."""
    rows = stack.rows(f"way={way} | stats count() by @service, @host")
    assert {(service, HOST) for service in SERVICES} == {(service, host) for service, host, _ in rows}


@pytest.mark.parametrize("way", [*WAYS, "loki-lines"])
def test_every_line_is_stored_once(stack, way):
    """Of a line of JSON, most ways store only the message as the text."""

    def counted(texts):
        return Counter(
            json.loads(line).get("msg", line) if line.startswith('{"') else line for line in lines_of(*texts)
        )

    for service in SERVICES:
        written = [line.text for line in stack.machine.lines if line.service == service]
        assert counted(written) == counted(stack.texts(f"way={way} @service={service}"))


@pytest.mark.parametrize("way", WAYS)
def test_the_manuals_drops_take_the_noise(stack, way):
    """The topic drops the debug lines of one service, and the collector those of all."""
    debug = "" if issubclass(WAYS[way], Collected) else "@service=cart"
    for noise in ("healthz", f'{debug} "handling a request"'):
        assert stack.texts(f"way={way} {noise}")
        assert [] == stack.texts(f"way={way}-{FILTERED} {noise}")


@pytest.mark.parametrize("way", WAYS)
def test_the_manuals_drops_take_nothing_else(stack, way):
    """A printed trace and the shell's `Killed` stay, although they follow a debug line."""
    kept = lines_of(*stack.texts(f"way={way}-{FILTERED}"))
    assert any("Killed" in line for line in kept)
    assert "RuntimeError: no address for the exchange" in kept

    unmasked = [text for text in stack.texts(f"way={way}") if not any(secret in text for secret in SECRETS)]
    missing = Counter(lines_of(*unmasked)) - Counter(kept)
    assert [] == [line for line in missing if " DEBUG " not in line and "/healthz" not in line]


@pytest.mark.parametrize("way", WAYS)
def test_the_manuals_masks_hide_every_secret(stack, way):
    """That includes a token inside an object that is printed over several lines."""
    clear = list(stack.client.read(f"way={way}"))
    masked = list(stack.client.read(f"way={way}-{FILTERED}"))
    for secret in SECRETS:
        assert any(secret in record.text for record in clear)
        assert [] == [record for record in masked if secret in f"{record.text} {record.fields}"]
    with_secret = [record for record in clear if any(secret in record.text for secret in SECRETS)]
    assert len(with_secret) == sum("[masked]" in record.text for record in masked)


@pytest.mark.parametrize("way", ALL_WAYS)
def test_the_manuals_format_gives_its_fields(stack, way):
    assert {"ann": 2, "bob": 1} == dict(stack.rows(f"way={way} threefold.format=till | stats count() by user"))
