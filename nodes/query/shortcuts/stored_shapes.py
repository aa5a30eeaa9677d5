"""Takes the shapes of texts from the index, so that patterns, kinds and services need few texts or none."""

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow.columns import without_unused
from common.query.tree import Subject
from nodes.query.evaluation import masking, sources
from nodes.query.hooks import shortcut_for, without_shortcuts
from nodes.query.shortcuts.index import source_fields
from nodes.storage.batch import Batch

CACHE_BYTES = 8_000_000  # The _FormCache is emptied when it exceeds this size.
ENTRY_BYTES = 150  # It needs this much for each shape, besides the characters.


class _FormCache:
    """The forms of recent shapes, for all threads. Most shapes recur in every part, and masking is slow."""

    def __init__(self) -> None:
        self._forms: dict[str, str] = {}
        self._size_bytes = 0

    def of_shapes(self, shapes: pa.Array) -> pa.Array:
        """The form of each of some distinct shapes, as a dictionary array."""
        if self._size_bytes > CACHE_BYTES:
            self._forms, self._size_bytes = {}, 0
        known, wanted = self._forms, shapes.to_pylist()  # another thread may replace the dict
        if missing := [shape for shape in wanted if shape not in known]:
            unknown = pa.array(missing, pa.string())
            forms = masking.forms_of(unknown).dictionary_decode()
            known.update(zip(missing, forms.to_pylist(), strict=True))
            self._size_bytes += unknown.nbytes + forms.nbytes + ENTRY_BYTES * len(missing)
        return pa.array([known[shape] for shape in wanted], pa.string()).dictionary_encode()


_CACHE = _FormCache()


@shortcut_for(masking.shapes_in)
def _shapes(batch: Batch, mask: pa.Array | None) -> pa.Array | None:
    shapes = batch.shapes()
    if shapes is None or (mask is None and batch.is_whole_part):
        return shapes
    return without_unused(shapes if mask is None else shapes.filter(mask))


@shortcut_for(masking.of_stored_texts)
def _forms(batch: Batch, mask: pa.Array | None) -> pa.Array:
    shapes = masking.shapes_in(batch, mask)
    return _CACHE.of_shapes(shapes.dictionary).take(shapes.indices)


@shortcut_for(sources.names_in_texts)
def _names(batch: Batch, subject: Subject, wanted: pa.Array) -> pa.Array | None:
    """Reads only the texts whose shapes may name a service or a host."""
    if not (part := batch.index):
        return None
    if not source_fields.needs_texts(part, subject):
        return pa.nulls(len(batch), pa.dictionary(pa.int32(), pa.string()))
    if (shapes := batch.shapes()) is not None:
        may_name = pc.match_substring_regex(shapes.dictionary, sources.MAY_NAME[subject])
        wanted = pc.and_(wanted, may_name.take(shapes.indices))
    names = without_shortcuts(sources.names_in_texts)(batch, subject, wanted)
    if batch.is_whole_part and names.null_count == len(names):
        part.confirm(source_fields.ONLY_FIELDS.format(subject))
    return names
