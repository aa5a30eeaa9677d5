"""The masking of nested values shares the facade's thread with other requests."""

from facade.ingest.filters.builtin.masker import BuiltInMasker
from facade.ingest.filters.builtin.masks import BuiltInMasks
from facade.ingest.filters.nested_masking import masked_nested


def test_others_get_a_turn_while_many_small_values_are_masked(monkeypatch):
    steps = []
    monkeypatch.setattr("facade.ingest.filters.masking.checkpoint", lambda: steps.append("|"))
    monkeypatch.setattr(BuiltInMasks, "may_match", lambda *_: steps.append("."))

    masked_nested({"rows": list(range(300))}, BuiltInMasker(BuiltInMasks(()), {}).masked_groups)

    assert steps.count(".") > 300
    assert max(map(len, "".join(steps).split("|"))) < 100
