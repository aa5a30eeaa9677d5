"""The masking of nested values shares the facade's thread with other requests."""

from facade.ingest.filters.nested_masking import masked_nested
from facade.ingest.filters.secret_detection.record_masker import BuiltInMasker
from facade.ingest.filters.secret_detection.run_all_searches import BuiltInMasks


def test_others_get_a_turn_while_many_small_values_are_masked(monkeypatch):
    steps = []
    monkeypatch.setattr("facade.ingest.filters.masking.checkpoint", lambda: steps.append("|"))
    monkeypatch.setattr(BuiltInMasks, "may_match", lambda *_: steps.append("."))

    masked_nested({"rows": list(range(300))}, BuiltInMasker(BuiltInMasks(()), {}).masked_flat_dicts)

    assert steps.count(".") > 300
    assert max(map(len, "".join(steps).split("|"))) < 100
