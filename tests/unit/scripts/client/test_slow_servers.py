"""The Python client waits for a slow server, and leaves one that hangs."""

import pytest

from facade.greenlet_scheduler import Scheduler
from scripts.client import connection
from scripts.client.errors import UnavailableError
from tests.support.servers import respond, serving_http


@pytest.mark.parametrize("health", ["200 OK", "502 Bad Gateway"])
def test_a_late_response_is_awaited_only_from_a_server_that_is_alive(health):
    """The request is sent once."""
    scheduler, paths = Scheduler(), []
    may_answer = scheduler.event()

    def application(environ, start_response):
        paths.append(environ["PATH_INFO"])
        if environ["PATH_INFO"] == "/slow":
            may_answer.wait()
            return respond(start_response, "200 OK", b'{"done": true}')
        if paths.count("/livez") == 2:
            may_answer.set()
        return respond(start_response, health, b"{}")

    with serving_http(application, scheduler=scheduler, on_stop=may_answer.set) as running:
        client = connection.Connection([f"http://{running.address}"], retry_s=0, proxy_loopback=False)
        if health == "200 OK":
            assert {"done": True} == client.answer("POST", "/slow", b"", timeout_s=0.05)[0]
        else:
            with pytest.raises(UnavailableError, match="no answer"):
                client.answer("POST", "/slow", b"", timeout_s=0.05)
        client.close()

    assert 1 == paths.count("/slow")
