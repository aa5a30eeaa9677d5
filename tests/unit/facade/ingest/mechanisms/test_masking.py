"""Tests of facade.ingest.filters.masking: its cost, what it leaves untouched, and where it lets the collector cut."""

import time

import pytest

from common import ids
from common.errors import FatalError, RequestError
from common.protocol.log_message import Message
from common.topics import FilterSettings
from facade.ingest.encoding.message_maker import MessageMaker
from facade.ingest.filters.find_secrets_by_name import Names
from facade.ingest.filters.masking import Masker, stored_record
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from facade.ingest.filters.repeated_secret_values import Copies
from facade.ingest.filters.secret_search import MASK, Masks
from facade.ingest.pipeline import IngestPipeline
from facade.ingest.protocols.body_formats import FormatOptions
from facade.ingest.record_types import DecodedBatch, ExactRecord, LogRecord
from tests.support.ingest import strict

NAMES = ("password", "authorization", "user.email", "*token*", "client")
PATTERNS = (r"\b\d{4}( ?\d{4}){3}\b", r"[\w.+-]+@corp\.example", r"pin=\S+", r"^sk_\w+$", r"/reset/(?P<value>\w+)")
MASKS_OF_TEST = Masks(strict(NAMES), PATTERNS)


def test_many_keys_in_one_word_take_linear_time():
    text = 'token:"a",' * 1_000 + "b" * 200_000
    start = time.process_time()
    values = list(Names(["token"], only_keys=True).values_in(text))
    assert time.process_time() - start < 1
    assert len(values) == 1_000


def test_a_long_value_among_many_takes_linear_time():
    long_value = "a" * 60_000 + "b"
    copies = Copies([long_value, *(f"value{number}" for number in range(200))])
    start = time.process_time()
    edits = copies.edits(f"{long_value} {'a' * 120_000}")
    assert time.process_time() - start < 1
    assert edits[0].start == 0
    assert edits[0].end == len(long_value)


@pytest.fixture(scope="module")
def new_masker():
    """Makes a masker without the name `client`, so that it need not parse lines."""
    masks = Masks(("password!",), (r'"pin":"\d+"', r"\b19\.90\b", r"pin=\S+", r"code=(?P<value>\d\d)"))
    return lambda **options: Masker(masks, {}, **{"are_read": False} | options)


def test_items_without_a_masked_value_pass_unchanged(new_masker):
    items = [None, ExactRecord("a", '{"n":1}', "k"), RequestError("invalid"), ExactRecord("wrong password")]

    assert items == [*new_masker().masked_items(items)]


def test_a_random_key_is_kept_although_it_has_a_masked_value(new_masker):
    def key(**options):
        batch = DecodedBatch.of([LogRecord("a", {"password": "4711"}, key="id-4711")])
        return new_masker().masked_batch(batch, **options).keys[0]

    assert "id-4711" == key(has_random_keys=True)
    assert "id-4711" != key()


def test_labels_are_masked_without_a_change_of_the_rest_and_keep_no_copy_of_a_default():
    masker = Masker(MASKS_OF_TEST, {"password": "s3cr3t"}, are_read=True)
    labels = {"app": "of s3cr3t"}

    first, second = (masker.masked(LogRecord("a", {"n": 1}, shared=labels)) for _ in range(2))

    assert LogRecord("a", {"n": 1}, shared={"app": f"of {MASK}"}) == first
    assert first.shared is second.shared


@pytest.mark.parametrize(("cut", "safe"), [(2, 2), (3, 2), (16, 2), (17, 17), (19, 18), (23, 23)])
def test_a_cut_moves_before_the_name_of_a_masked_value_only_from_within(new_masker, cut, safe):
    assert safe == new_masker().safe_cut("a password=s3cr3t pin=1 b", cut)


def test_a_stored_message_keeps_its_service_although_a_secret_contains_that_name(new_masker):
    record = stored_record('login password="cart:read"', '{"service":"cart"}')

    masked = new_masker().masked(record)

    assert {**masked.shared, **masked.fields} == {"service": "cart"}
    assert "cart" not in masked.text


def test_an_import_refuses_notes_that_no_adapter_can_mask():
    """The notes may have a copy of the secret in a form that the masks do not recognise."""
    filters = Filters({"": FilterSettings(mask_keys=("password",))})
    pipeline = IngestPipeline(MessageMaker(), filters, FormatOptions(reads_lines=False))
    message = Message(ids.new_id(), "pushed", '{"password":4711.5,"threefold.layout":"app;;"}')

    with pytest.raises(FatalError, match="adapter"):
        pipeline.imported([message])
