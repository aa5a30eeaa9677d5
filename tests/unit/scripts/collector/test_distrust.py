"""A collector whose hosts have got a new CA says so, although another host is down or was so before."""

import socket
import ssl
import threading
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest

from common.security.certificate_authority import CERTIFICATE, ensure_authority
from scripts.client import UnavailableError
from scripts.client.connection import Connection
from scripts.collector.problem_reports import DISTRUST, STORED_AGAIN, Reports
from tests.unit.scripts.collector.fakes import MemoryState


@pytest.fixture
def urls(tmp_path):
    """A host with a certificate of a new CA, and one that refuses connections."""
    now, day = datetime.now(UTC), timedelta(days=1)
    (tmp_path / "host.pem").write_text(ensure_authority(tmp_path / "new").issue(["127.0.0.1"], now - day, now + day))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "host.pem")

    def greet_once():
        with suppress(OSError), listener.accept()[0] as connection:
            context.wrap_socket(connection, server_side=True).close()

    with socket.create_server(("127.0.0.1", 0)) as listener, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        threading.Thread(target=greet_once, daemon=True).start()
        yield [f"https://127.0.0.1:{each.getsockname()[1]}" for each in (listener, closed)]


@pytest.mark.parametrize("retry_s", [0, 0.1])
def test_a_rejected_certificate_is_reported_with_its_remedy(urls, tmp_path, capsys, retry_s):
    ensure_authority(tmp_path / "old")
    connection = Connection(urls, ca_file=tmp_path / "old" / CERTIFICATE, retry_s=retry_s, proxy_loopback=False)
    reports = Reports(MemoryState())
    reports.outage(UnavailableError("refused"), "refused")

    with pytest.raises(UnavailableError, match="certificate verify failed") as raised:
        connection.answer("POST", "/v1/collect", b"{}")
    for _ in range(2):
        reports.outage(raised.value, str(raised.value))
    reports.end_outage()

    _refused, distrust, end = capsys.readouterr().err.splitlines()
    assert DISTRUST in distrust
    assert urls[0] in distrust
    assert end.endswith(STORED_AGAIN)
    assert not raised.value.may_be_stored
