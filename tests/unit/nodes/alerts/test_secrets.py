"""Which secrets a destination is given, and how they are kept out of errors."""

import pytest

from common.alerts.destinations.catalog import settings_type
from common.alerts.destinations.url_and_credentials import DestinationAccess
from common.config import AlertSettings, NotifySettings
from common.errors import DeliveryError
from nodes.alerts.destinations.secrets import Secrets
from tests.support.notifications import PRIVATE


@pytest.mark.parametrize(
    ("reason", "expected"),
    [
        ("the api has no hook abcdef", "the api has no hook ***"),
        ("token a%2Fb%2Bc", "token ***"),
        ("no https://example.org/api/abcdef\n here", "no *** here"),
        ("user Og==", "user Og=="),
    ],
)
def test_a_reason_loses_whole_secrets_in_any_encoding_and_nothing_else(reason, expected):
    assert expected == DestinationAccess("https://example.org/api/abcdef", None, "a/b+c").redacted(reason)


def test_a_reason_loses_the_password_and_the_basic_credentials():
    access = DestinationAccess("https://example.org", None, user="ann", password=PRIVATE)

    assert "ann *** ***" == access.redacted(f"ann {PRIVATE} {access.basic}")


@pytest.mark.parametrize(
    ("url", "starttls", "is_encrypted"),
    [("smtp://mail", True, True), ("smtp://mail", False, False), ("smtps://mail", False, True)],
)
def test_mail_is_plain_only_for_smtp_without_starttls(url, starttls, is_encrypted, tmp_path):
    access = Secrets(tmp_path, {}).of("ops", settings_type()(kind="email", url=url, starttls=starttls))

    assert is_encrypted == (access.tls is not None)


def test_a_service_without_a_url_gets_its_public_one(tmp_path):
    assert (
        "https://events.pagerduty.com/v2/enqueue"
        == Secrets(tmp_path, {}).of("ops", NotifySettings(kind="pagerduty")).url
    )


def test_only_mail_needs_a_password_of_ascii_characters(tmp_path):
    secrets, login = Secrets(tmp_path, {"PASSWORD": "gehéim"}), {"user": "ann", "password_env": "PASSWORD"}

    assert "gehéim" == secrets.of("ops", NotifySettings(kind="webhook", url="http://hook", **login)).password
    with pytest.raises(DeliveryError, match="ASCII"):
        secrets.of("ops", settings_type()(kind="email", url="smtp://mail", starttls=False, **login))


def test_only_the_files_that_a_destination_names_count_as_its_change(tmp_path):
    (tmp_path / "url").write_text("a")
    settings = NotifySettings(kind="webhook", ca_file="missing", url_file="url")

    assert [(tmp_path / "url").stat().st_mtime_ns] == Secrets(tmp_path, {}).file_times(settings)


@pytest.mark.parametrize("settings", [{"heartbeat_url": "http://watch/1"}, {"heartbeat_url_env": "URL"}], ids=str)
def test_the_url_of_the_heartbeat_is_in_the_configuration_or_in_a_secret(settings, tmp_path):
    assert "http://watch/1" == Secrets(tmp_path, {"URL": "http://watch/1"}).of_heartbeat(AlertSettings(**settings)).url


@pytest.mark.parametrize(("file", "reason"), [("text", "PEM"), ("missing", "No such file")])
def test_an_unusable_ca_file_is_explained(file, reason, tmp_path):
    (tmp_path / "text").write_text("no certificate")

    with pytest.raises(DeliveryError, match=reason):
        Secrets(tmp_path, {}).of("ops", NotifySettings(kind="webhook", url="https://hook", ca_file=file))
