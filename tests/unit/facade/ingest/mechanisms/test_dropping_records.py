"""Tests of facade.ingest.filters.dropping_records: what it passes on to the later steps."""

import pytest

from common.config import Limits
from common.topics import FilterSettings
from facade.client.write_outcomes import Dropped
from facade.ingest.encoding.message_maker import UndatedBatch
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from facade.ingest.protocols.body_formats import FormatOptions
from facade.ingest.record_types import LogRecord


def upload_filter(query, **options):
    return Filters({"web": FilterSettings(drop=(query,))}).of_upload("web", Limits(), FormatOptions(**options))


def test_the_messages_that_remain_keep_their_topic_their_keys_and_their_count_as_undated():
    batch = UndatedBatch(["1", "2"], ["noise", "event"], ["", ""], ["a", "b"], "web")

    dropped, kept = upload_filter("noise").sifted([batch])

    assert "1" == dropped.id
    assert batch.messages(1) == kept.messages()
    assert isinstance(kept, UndatedBatch)


def test_a_query_sees_the_labels_and_the_defaults_of_a_record_that_is_divided():
    of_upload = upload_filter("app=shop env=test", default_fields={"env": "test"})

    assert of_upload.drops_whole(LogRecord("a", {}, shared={"app": "shop"}))
    assert not of_upload.drops_whole(LogRecord("a", {}))
    assert 1 == of_upload.dropped


@pytest.mark.parametrize(("keeps_parts", "dropped"), [(True, ["2"]), (False, ["1", "2"])])
def test_the_parts_of_a_record_are_spared_only_if_the_whole_was_tested(keeps_parts, dropped):
    batch = UndatedBatch(["1", "2"], ["noise", "noise"], ['{"threefold.part":"1/2"}', ""], ["", ""], "web")

    results = upload_filter("noise").sifted([batch], keeps_parts=keeps_parts)

    assert dropped == [result.id for result in results if isinstance(result, Dropped)]


def test_a_topic_has_only_its_own_filters_and_a_counter_only_if_it_drops():
    filters = Filters({"web": FilterSettings(drop=("noise",)), "pay": FilterSettings(mask_keys=("card",))})

    web, pay = (filters.of_upload(topic, Limits(), FormatOptions()) for topic in ("web", "pay"))

    assert ["web"] == [*filters.dropped]
    assert web.drops("noise", "")
    assert not web.maskers
    assert not pay.drops("noise", "")
    assert pay.maskers
