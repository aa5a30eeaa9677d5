"""The forms of `common.query.forms`, for whole batches."""

import pyarrow as pa
import pyarrow.compute as pc

from common.query import forms
from nodes.storage.segments import strings
from nodes.storage.segments.batch import Batch
from nodes.storage.segments.index.shapes import shapes_of

SLICE_BYTES = 500_000  # of texts whose shapes are made at once, which holds the interpreter lock


def of_batch(batch: Batch, mask: pa.Array | None = None) -> pa.Array:
    """The form of each message, or of at least one that a mask selects, as a dictionary array without unused values."""
    mask = mask if mask is not None and mask.false_count else None
    if (shapes := batch.shapes()) is None:
        return of_texts(batch.texts() if mask is None else batch.texts_where(mask))
    used = (shapes.indices if mask is None else shapes.indices.filter(mask)).dictionary_encode()
    return _of_shapes(shapes.dictionary.take(used.dictionary)).take(used.indices)


def of_texts(texts: pa.Array) -> pa.Array:
    """The same for at least one text."""
    shapes = pa.concat_arrays([shapes_of(strings.folded(some)) for some in strings.slices(texts, SLICE_BYTES)])
    return _of_shapes(shapes.dictionary).take(shapes.indices)


def fitting(distinct: pa.Array, template: str) -> pa.Array:
    """Whether each of some forms fits a template."""
    if forms.ANY_WORD in template:
        return pc.match_substring_regex(distinct, forms.expression_of(template))
    return pc.equal(distinct, template)


def _of_shapes(shapes: pa.Array) -> pa.Array:
    for expression, steps in forms.WRAPPERS:
        if (is_wrapped := pc.match_substring_regex(shapes, expression)).true_count:
            shapes = pc.replace_with_mask(shapes, is_wrapped, _applied(steps, shapes.filter(is_wrapped)))
    starts = pc.utf8_slice_codeunits(_applied(forms.CLEANING, shapes), 0, forms.READ_CHARACTERS)
    return pc.utf8_slice_codeunits(_applied(forms.STEPS, starts), 0, forms.FORM_CHARACTERS).dictionary_encode()


def _applied(steps: tuple[forms.Step, ...], texts: pa.Array) -> pa.Array:
    for expression, replacement in steps:
        texts = pc.replace_substring_regex(texts, expression, replacement)
    return texts
