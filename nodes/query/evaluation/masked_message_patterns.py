"""Computes the form of each message in a batch, the basis of `@pattern`; see `masking_for_patterns`.

The *form* of a message is its text with numbers, ids, paths and the like masked. It depends only on the *normalised
text*, which is the text in lower case with "0" for each number and id. For example, "Took 15 ms" and "took 7 ms" both
normalise to "took 0 ms". There are few distinct normalised texts, so each is masked only once.
"""

from collections.abc import Callable
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import strings
from common.query.error_tracking.root_cause_exception import ERROR_FIELDS
from common.query.values import masking_for_patterns
from nodes.query.shortcut_hooks import hook
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import normalise

EARLY_STEPS = 3  # These mask URLs and paths, which leaves far fewer different texts for the other steps.
SLICE_BYTES = (
    500_000  # Normalised texts are computed for so many bytes of text at once, because that holds the interpreter lock.
)


def of_batch(batch: Batch, mask: pa.Array | None = None) -> pa.Array:
    """Return the form of each message, including that of its error field, as a dictionary array without unused values.

    With a mask, the result has only the selected messages, of which there must be at least one.
    """
    if mask is not None and not mask.false_count:
        mask = None
    stored = batch.as_stored()  # Stages do not change the form of a message.
    text_forms = of_stored_texts(stored, mask)

    # The form of a message also includes that of its error, which is in the first of the ERROR_FIELDS that it has.
    error_columns = [column for column in map(stored.field, ERROR_FIELDS) if column is not None]
    if not error_columns:
        return text_forms
    if mask is not None:
        error_columns = [column.filter(mask) for column in error_columns]

    # Take each message's first error value, or "". Mask each distinct one once, and join it to the form of the text.
    errors = pc.coalesce(*(column.cast(pa.string()) for column in error_columns), "").dictionary_encode()
    return joined(text_forms, of_texts(errors.dictionary).take(errors.indices), masking_for_patterns.with_error)


def joined(forms: pa.Array, others: pa.Array, join: Callable[[str, Any], str]) -> pa.Array:
    """Return `join(form, other)` for each row of two dictionary arrays, as a dictionary array."""
    # Each pair becomes one number, so that Python joins only the distinct pairs.
    size = len(others.dictionary)
    pairs = pc.add(pc.multiply(forms.indices, pa.scalar(size, pa.int64())), others.indices).dictionary_encode()
    distinct_forms = forms.dictionary.to_pylist()
    distinct_others = others.dictionary.to_pylist()
    texts = []
    for pair in pairs.dictionary.to_pylist():
        form_index, other_index = divmod(pair, size)
        texts.append(join(distinct_forms[form_index], distinct_others[other_index]))
    return pa.array(texts, pa.string()).dictionary_encode().take(pairs.indices)


@hook
def of_stored_texts(batch: Batch, mask: pa.Array | None) -> pa.Array:
    """Like `of_batch`, but without the errors in fields."""
    normalised = normalised_in(batch, mask)
    return forms_of(normalised.dictionary).take(normalised.indices)


@hook
def normalised_in(batch: Batch, mask: pa.Array | None) -> pa.Array:
    """Normalise the selected texts ("Retry 12" gives "retry 0") into a dictionary array without unused values."""
    return normalise_texts(batch.texts() if mask is None else batch.texts_where(mask))


def of_texts(texts: pa.Array) -> pa.Array:
    """The form of each text, as a dictionary array. `texts` must not be empty."""
    normalised = normalise_texts(texts)
    return forms_of(normalised.dictionary).take(normalised.indices)


def fitting(distinct: pa.Array, template: str) -> pa.Array:
    if masking_for_patterns.ANY_WORD in template:
        return pc.match_substring_regex(distinct, masking_for_patterns.expression_of(template))
    return pc.equal(distinct, template)


def normalise_texts(texts: pa.Array) -> pa.Array:
    """Normalise texts without nulls ("Retry 12" gives "retry 0") into a dictionary array.

    The work holds the interpreter lock, so it is done in slices, between which other threads can run.
    """
    return pa.concat_arrays([normalise(strings.folded(chunk)) for chunk in strings.slices(texts, SLICE_BYTES)])


def forms_of(normalised: pa.Array) -> pa.Array:
    """Return the form of each normalised text, as a dictionary array.

    A normalised text is in lower case, with "0" for each number and id. Its form also has URLs, paths and the like
    masked. A *step* is one replacement by a regular expression.
    """
    # Take the message out of any known wrapper, such as the prefix that a container runtime adds.
    for expression, steps in masking_for_patterns.WRAPPERS:
        is_wrapped = pc.match_substring_regex(normalised, expression)
        if is_wrapped.true_count:
            unwrapped = _applied(steps, normalised.filter(is_wrapped))
            normalised = pc.replace_with_mask(normalised, is_wrapped, unwrapped)
    cleaned = _applied(masking_for_patterns.CLEANING, normalised)
    starts = pc.utf8_slice_codeunits(cleaned, 0, masking_for_patterns.READ_CHARACTERS)

    # The early steps mask URLs and paths, which makes many texts equal. Run the other steps only on the distinct ones.
    halfway = _applied(masking_for_patterns.STEPS[:EARLY_STEPS], starts).dictionary_encode()
    forms = _applied(masking_for_patterns.STEPS[EARLY_STEPS:], halfway.dictionary)
    return (
        pc.utf8_slice_codeunits(forms, 0, masking_for_patterns.FORM_CHARACTERS)
        .dictionary_encode()
        .take(halfway.indices)
    )


def _applied(steps: tuple[masking_for_patterns.Step, ...], texts: pa.Array) -> pa.Array:
    for expression, replacement in steps:
        texts = pc.replace_substring_regex(texts, expression, replacement)
    return texts
