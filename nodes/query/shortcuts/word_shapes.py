"""Tests a term on the shapes in the index, and reads only the texts whose shapes leave a doubt.

The *shape* of a text is its lower-case form with "0" for each number and id. A shape that lacks a required word rules
its texts out. One that contains a word without digits proves a match.
"""

import pyarrow as pa
import pyarrow.compute as pc

from common.query import tree, words
from common.query.arrow.columns import constant
from nodes.query.evaluation.filters import SPARSE, Evaluator, by_row, is_verbatim, spread_results
from nodes.query.hooks import once_per_object, shortcut_for
from nodes.query.shortcuts import pruning
from nodes.storage.index import PartIndex


@shortcut_for(Evaluator.test_texts)
def _test_shapes(evaluator: Evaluator, term: tree.Term, wanted: pa.Array) -> pa.Array | None:
    part = evaluator.index
    if not part or isinstance(term, tree.Pattern):
        return None
    shapes = _shapes_of(evaluator)
    # The shapes are those of the whole part. They save nothing if they outnumber the messages of this batch.
    if shapes is None or len(shapes.dictionary) > len(shapes):
        return None

    shape_passes, shape_in_doubt = _by_shape(term, shapes.dictionary, part)
    if wanted.true_count < SPARSE * len(wanted):
        wanted_shapes = shapes.indices.filter(wanted)
        passes = spread_results(by_row(shape_passes, wanted_shapes), wanted)
        in_doubt = spread_results(by_row(shape_in_doubt, wanted_shapes), wanted)
    else:
        are_most_in_doubt = not shape_passes.true_count and shape_in_doubt.true_count > len(shapes.dictionary) / 2
        if are_most_in_doubt and is_verbatim(term):  # The term is a number, which most shapes may have.
            return None
        passes = by_row(shape_passes, shapes.indices)
        in_doubt = pc.and_(by_row(shape_in_doubt, shapes.indices), wanted)
    if not in_doubt.true_count:
        return passes
    return pc.or_(passes, evaluator.read_and_test(term, in_doubt))


@once_per_object
def _shapes_of(evaluator: Evaluator) -> pa.Array | None:
    return evaluator.batch.shapes()


def _by_shape(term: tree.Term, distinct: pa.Array, part: PartIndex) -> tuple[pa.Array, pa.Array]:
    """Two masks over the `distinct` shapes: all texts of the shape pass the term, or they must be tested."""
    possible = pruning.shapes_with(words.required_by(term), part)
    passes = part.shapes_proving(term.text) if isinstance(term, tree.Contains) else None
    if passes is None:
        return constant(len(distinct), value=False), possible
    return passes, pc.and_not(possible, passes)
