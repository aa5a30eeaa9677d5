"""Speeds up a LogQL filter: looks for its words in the stored values, and restores only the lines that have them."""

import pyarrow as pa
import pyarrow.compute as pc

from common.query.conditions import condition_tree
from common.query.labels.loki_labels import label_of
from common.query.loki import prefilters
from nodes.query.evaluation.filters import Evaluator
from nodes.query.shortcut_hooks import shortcut_for


@shortcut_for(Evaluator.lines_to_test)
def _with_required_words(evaluator: Evaluator, term: condition_tree.Term, wanted: pa.Array) -> pa.Array:
    """Narrow `wanted` to the messages whose stored text and fields have the words that a term requires."""
    if label := label_of(term.subject):
        condition = prefilters.for_term(term, label)
    else:
        condition = prefilters.for_json_line(term, tuple(evaluator.batch.as_stored().names()))
    return pc.and_(wanted, evaluator.evaluate(condition, wanted))
