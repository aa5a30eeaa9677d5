"""Takes the normalised texts of messages from the index, so that patterns, kinds and services need few texts or none.

A *normalised text* is a message's text in lower case with "0" for each number and id. A *form* also has its URLs, paths
and other variable parts masked, and is derived from the normalised text.
"""

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow.columns import without_unused
from common.query.conditions.condition_tree import Subject
from nodes.query.evaluation import masked_message_patterns, service_and_host
from nodes.query.shortcut_hooks import shortcut_for, without_shortcuts
from nodes.query.shortcuts.index_lookups import service_and_host_fields
from nodes.storage.arrow_batch_exports import Batch

CACHE_BYTES = 8_000_000  # The _FormCache is emptied when it exceeds this size.
ENTRY_BYTES = 150  # It needs this much for each normalised text, besides the characters.


class _FormCache:
    """The forms of recent normalised texts, for all threads. Most recur in every part, and masking is slow."""

    def __init__(self) -> None:
        self._forms: dict[str, str] = {}
        self._size_bytes = 0

    def of_normalised(self, normalised: pa.Array) -> pa.Array:
        """Return the form of each of some distinct normalised texts, and compute only those that are not cached.

        A normalised text is in lower case, with "0" for each number and id. Its *form* is the masked text by which
        messages are grouped into patterns. The cache is emptied when it exceeds CACHE_BYTES.
        """
        if self._size_bytes > CACHE_BYTES:
            self._forms = {}
            self._size_bytes = 0
        cache = self._forms  # Keep this dict, because another thread may replace it meanwhile.
        texts = normalised.to_pylist()
        missing = [text for text in texts if text not in cache]
        if missing:
            missing_array = pa.array(missing, pa.string())
            forms = masked_message_patterns.forms_of(missing_array).dictionary_decode()
            cache.update(zip(missing, forms.to_pylist(), strict=True))
            self._size_bytes += missing_array.nbytes + forms.nbytes + ENTRY_BYTES * len(missing)
        return pa.array([cache[text] for text in texts], pa.string()).dictionary_encode()


_CACHE = _FormCache()


@shortcut_for(masked_message_patterns.normalised_in)
def _normalised(batch: Batch, mask: pa.Array | None) -> pa.Array | None:
    """Take the normalised texts of the messages that `mask` selects from the index, or return None if it has none.

    A normalised text is in lower case, with "0" for each number and id. The result is a dictionary array. The index's
    dictionary covers a whole part of a file, so it is reduced to the entries in use if the result has fewer messages.
    """
    normalised = batch.normalised_texts()
    if normalised is None:
        return None
    if mask is not None:
        return without_unused(normalised.filter(mask))
    return normalised if batch.is_whole_part else without_unused(normalised)


@shortcut_for(masked_message_patterns.of_stored_texts)
def _forms(batch: Batch, mask: pa.Array | None) -> pa.Array:
    """Return the *form* of each message that `mask` selects: its text with numbers, URLs, paths and so on masked.

    Many messages share a normalised text (lower case, with "0" for numbers), so only the distinct ones are masked.
    """
    normalised = masked_message_patterns.normalised_in(batch, mask)
    return _CACHE.of_normalised(normalised.dictionary).take(normalised.indices)


@shortcut_for(service_and_host.names_in_texts)
def _names(batch: Batch, subject: Subject, wanted: pa.Array) -> pa.Array | None:
    """Parse the service or the host, as `subject` says, from the texts of the `wanted` messages, reading few of them.

    The index has a *normalised* copy of each text, in lower case and with "0" for each number and id. Only the texts
    whose copy may contain such a name are read. Without an index the result is None, and the ordinary code does the
    work.
    """
    part = batch.index
    if not part:
        return None
    if not service_and_host_fields.needs_texts(part, subject):  # The index shows that the texts add no name.
        return pa.nulls(len(batch), pa.dictionary(pa.int32(), pa.string()))

    normalised = batch.normalised_texts()
    if normalised is not None:
        may_name = pc.match_substring_regex(normalised.dictionary, service_and_host.MAY_NAME[subject])
        wanted = pc.and_(wanted, may_name.take(normalised.indices))
    parse_texts = without_shortcuts(service_and_host.names_in_texts)
    names = parse_texts(batch, subject, wanted)

    # If no text of the whole part has named one, record that, so that later scans need not read the texts.
    if batch.is_whole_part and names.null_count == len(names):
        part.confirm(service_and_host_fields.ONLY_FIELDS.format(subject))
    return names
