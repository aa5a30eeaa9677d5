"""Extracts the inner messages from a whole column of lines that are wrapped in JSON, logfmt or a container's prefix.

It is the vectorised version of `common.formats.unwrap_inner_message.unwrapped`, which takes 5 µs for a line. RE2 reads
the plainest JSON and logfmt with the same result, and only the remaining lines are unwrapped one by one.
"""

import pyarrow as pa
import pyarrow.compute as pc

from common.formats.key_value_pairs import LINE_CHARACTERS
from common.formats.unwrap_inner_message import MAY_WRAP, PLAIN_WRAPPERS, WRAPPER_MARKERS, PlainWrapper, unwrapped
from common.query.arrow import strings

FEW_LINES = 200  # Fewer lines are unwrapped one by one, which is faster than compiling the expressions.


def inner_texts(lines: pa.Array) -> pa.Array:
    """Return the message inside each line that wraps one, such as "hi" for `{"msg": "hi"}`, and null for other lines.

    Two cheap tests come first, because most batches have no wrapped line at all.
    """
    inner = pa.nulls(len(lines), pa.string())

    if not _has_wrapper_marker(lines):
        return inner
    may_wrap = pc.match_substring_regex(lines, MAY_WRAP).fill_null(fill_value=False)
    if not may_wrap.true_count:
        return inner

    # Unwrap the candidates. One that comes back unchanged was not wrapped after all, and stays null.
    lines = lines.filter(may_wrap)
    texts = _one_by_one(lines) if len(lines) < FEW_LINES else _by_column(lines)
    return pc.replace_with_mask(inner, may_wrap, pc.if_else(pc.equal(texts, lines), None, texts))


def _has_wrapper_marker(lines: pa.Array) -> bool:
    """Check quickly whether any line may wrap another message, as `{"msg": "hi"}` does. False is certain.

    It searches the bytes of all lines at once for WRAPPER_MARKERS, of which each such line contains one.
    """
    content = bytes(strings.content(lines)) if lines.null_count < len(lines) else b""
    # Testing a marker's last byte first is much faster.
    return any(marker[-1:] in content and marker in content for marker in WRAPPER_MARKERS)


def _one_by_one(lines: pa.Array) -> pa.Array:
    return pa.array([unwrapped(line)[0] for line in lines.to_pylist()], pa.string())


def _by_column(lines: pa.Array) -> pa.Array:
    texts = pc.coalesce(*(_unwrap_by_regex(wrapper, lines) for wrapper in PLAIN_WRAPPERS))
    needs_parser = pc.match_substring_regex(texts, MAY_WRAP).fill_null(fill_value=True)  # not plain, or wrapped again
    needs_parser = pc.or_(needs_parser, pc.greater(pc.binary_length(lines), LINE_CHARACTERS))
    return pc.replace_with_mask(texts, needs_parser, _one_by_one(lines.filter(needs_parser)))


def _unwrap_by_regex(wrapper: PlainWrapper, lines: pa.Array) -> pa.Array:
    """Extract the message from each line that has this wrapper, such as plain JSON. The other lines give null.

    So do the wrapped lines that match `wrapper.unless`. RE2 cannot read those, so the caller unwraps them one by one.
    """
    wrapped_lines = pc.if_else(pc.match_substring_regex(lines, wrapper.line), lines, None)
    needs_full_parser = pc.match_substring_regex(wrapped_lines, wrapper.unless)
    wrapped_lines = pc.if_else(needs_full_parser, None, wrapped_lines)
    captured_groups = pc.extract_regex(wrapped_lines, wrapper.text)
    return pc.struct_field(captured_groups, 0)  # The only group is the message.
