"""The command that Sources shows for a second reading stores a log as its collector does."""

import shlex

import pytest

from scripts.collector import source_settings
from tests.support.scripts.reread_handover import (
    host,  # noqa: F401
    lines,
)
from tests.support.sources import listed

SHOP = ["04/11/2025 08:00:01 | E | ann | card declined", "04/11/2025 08:00:02 | I | ann | private"]


@pytest.fixture
def audited(host, monkeypatch, tmp_path):  # noqa: F811
    """A host with the topic `audit`, whose collector has the state folder of the service."""
    host.machine.http = host.machine.system.http(topics=["audit"])
    monkeypatch.setattr(source_settings, "SERVICE_STATE", str(host.state))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "home"))
    return host


def test_a_second_reading_has_the_topic_drops_zone_and_fields_of_the_first(audited):
    audited.write(["2025-11-24 08:00:00 INFO paid", "2025-11-24 08:00:01 INFO private"])
    audited.write(lines(1), "other.log")
    audited.collect("app.log", topic="audit", drop=["private"], tz="+02:00", field=["service=shop"], environment="dev")
    audited.collect("other.log")

    assert 0 == audited.again("app.log*", state=None)

    (message,) = audited.machine.messages("reading=2")
    assert "audit" == message["topic"]
    assert "2025-11-24T06:00:00.000Z" == message["time"]
    assert "shop" == message["fields"]["service"]
    assert "dev" == message["fields"]["collector.environment"]


def test_a_second_reading_follows_the_edited_file_of_sources(audited, tmp_path):
    source = '[[source]]\npatterns = ["logs/app.log"]\ntopic = "audit"\n'
    (sources := tmp_path / "sources.toml").write_text(source)
    audited.write(["2025-11-24 08:00:00 INFO paid"])
    audited.collect(sources=str(sources))
    sources.write_text(f'{source}tz = "+03:00"\n')

    audited.again("app.log*")

    (message,) = audited.machine.messages("reading=2")
    assert ("audit", "2025-11-24T05:00:00.000Z") == (message["topic"], message["time"])


def test_the_topic_of_the_collectors_token_is_kept_and_no_line_is_doubled(audited, monkeypatch):
    post = audited.machine.post
    audited.write(lines(1))
    with monkeypatch.context() as patch:  # The server chooses the topic, as it does for a restricted token.
        patch.setattr(audited.machine, "post", lambda query, body: post(f"{query}&topic=audit", body))
        audited.collect("app.log")
    audited.write(lines(2))

    audited.again("app.log*")
    audited.collect("app.log")

    assert ["audit"] * 2 == [message["topic"] for message in audited.machine.messages("reading=2")]
    assert lines(1) == audited.texts("-reading=2")


def test_a_second_reading_is_refused_if_its_collector_is_not_found(audited):
    audited.write(lines(1))

    with pytest.raises(ValueError, match="--state"):
        audited.again("app.log*", state=None)


def test_the_command_names_the_topic_the_service_and_a_new_reading(audited):
    path = audited.write(SHOP)
    audited.collect("app.log", topic="audit", field=["service=my shop", "reading=2"])

    (source,) = listed(audited.machine.http)

    options = ["--topic", "audit", "--field", "service=my shop", "--field", "reading=3"]
    assert [f"{path}*", *options] == shlex.split(source["remedy"]["command"])[4:]
