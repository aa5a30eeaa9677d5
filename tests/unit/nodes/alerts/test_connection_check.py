"""A host that may be cut off can find out whether it reaches a destination, without sending anything."""

import asyncio
import socket

import pytest

from common import config
from nodes.alerts.destinations import Destinations

EMAIL = 'kind = "email"\nfrom = "a@example.com"\nto = ["b@example.com"]\nstarttls = false'


@pytest.mark.parametrize(("scheme", "keys"), [("http", 'kind = "webhook"'), ("smtp", EMAIL)])
def test_it_only_connects_and_tells_why_that_fails(tmp_path, scheme, keys):
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        url = f"{scheme}://127.0.0.1:{server.getsockname()[1]}"
        (tmp_path / "config.toml").write_text(f'[notify.ops]\n{keys}\nurl = "{url}"\n')
        destinations = Destinations(config.load(tmp_path / "config.toml", {}), tmp_path, {})
        assert "refused" in asyncio.run(destinations.connection_error("ops"))

        server.listen()
        assert "" == asyncio.run(destinations.connection_error("ops"))
        with server.accept()[0] as connection:
            assert b"" == connection.recv(1)
