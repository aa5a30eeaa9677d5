"""Which fields the views for people fold away."""

from common.formats.collection_metadata_fields import is_bookkeeping
from tests.tools import reference


def test_what_the_journal_docker_and_the_collector_add_is_bookkeeping():
    for name in ("__CURSOR", "__REALTIME_TIMESTAMP", "_CAP_EFFECTIVE", "CONTAINER_ID_FULL", "collector.host"):
        assert is_bookkeeping(name), name
    assert is_bookkeeping("stream", "stderr")


def test_what_an_application_says_and_what_tells_of_a_loss_is_not():
    for name in ("_user_id", "_ORDER", "REQUEST_ID", "priority", "EXIT_STATUS", "TIDE", "threefold.cut"):
        assert not is_bookkeeping(name), name
    assert not is_bookkeeping("stream", "orders")


def test_the_page_and_the_light_client_have_the_same_list():
    for copy, text in reference.bookkeeping_copies().items():
        assert text == copy.read_text(), "run `make docs`"
