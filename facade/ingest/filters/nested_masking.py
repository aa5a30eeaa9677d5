"""Masks nested values without flattening them, for a record that keeps its structure, such as the frames of a trace.

The masks know only flat fields. So each object becomes a *group* of fields with dotted names, all groups are masked
together, and the results are put back in their places. The items of an array have the name of the array:

    {"frames": [{"vars": {"pin": 1234}}]}  has the group  {"frames.vars.pin": 1234}
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any

from common.formats.lossless_values import Leaf, unique
from facade.ingest.cooperative_yielding import checkpoint

_REPR_OF_STRING = re.compile(r"""(?P<opening>b?(?P<quote>['"]))(?P<text>.+)(?P=quote)""", re.DOTALL)
_LONG_OPTION = re.compile(r"--(?P<name>[\w-]{1,64})")
_PATH_CHARACTERS = 256  # Only the end of a longer path is kept, so that a long name is not copied for each value.

FlatDict = dict[str, Any]
FlatMask = Callable[[Sequence[FlatDict]], list[list[Leaf]]]  # `Masker.masked_flat_dicts`


def masked_nested(members: Mapping[str, Any], mask: FlatMask) -> dict[str, Any]:
    """Return a copy of a JSON object in which each secret is masked, wherever in the object it occurs.

    `mask` works only on flat fields. So the object is taken apart into flat dicts, and is then rebuilt from their
    masked values, which come back in the same order.
    """
    masked_flat_dicts = mask(list(_flat_dicts(members, "")))
    masked_values = (value for pairs in masked_flat_dicts for _, value in pairs)
    masked: dict[str, Any] = _rebuild_with_masked(members, masked_values)
    return masked


def _flat_dicts(value: Any, path: str) -> Iterator[FlatDict]:
    """Take a JSON value apart into flat dicts, because masks can examine only flat fields.

    `path` is the dotted name of the value, or "" for the top object. The names in nested objects may be secrets too, so
    each is also yielded as a value. For example, {"id": 7, "vars": {"pin": 1234}} gives:

        {"id": 7}, {"vars.pin": 1234}, {"": "pin"}

    `_rebuild_with_masked` relies on this order to put the masked values back.
    """
    checkpoint()
    path = path[-_PATH_CHARACTERS:]  # Otherwise a huge name would be copied for each value below it.
    # `unquoted` removes the quotes of Python's `repr`, as in `'abc'`, with which a token would not be recognised.
    if isinstance(value, Mapping):  # Its scalar members form one dict, and the nested ones follow.
        prefix = f"{path}." if path else ""
        yield {prefix + name: unquoted(member) for name, member in value.items() if _is_scalar(member)}
        for name, member in value.items():
            if path:  # A sender has chosen this name, and it may be a secret, like a token that is the key of a cache.
                yield {"": name}
            if not _is_scalar(member):
                yield from _flat_dicts(member, prefix + name)
    elif is_named_pair(value) and _is_scalar(value[1]):  # In ["password", "x"], the first item names the second.
        yield {path: unquoted(value[0])}
        yield {f"{path}.{unquoted(value[0])}": unquoted(value[1])}
    elif isinstance(value, list):
        for previous, item in pairwise([None, *value]):
            yield from _flat_dicts(item, _path_of_item(path, previous))
    elif value is not None:
        yield {path: unquoted(value)}


def _rebuild_with_masked(value: Any, masked_values: Iterator[Any], *, is_top: bool = True) -> Any:
    """Copy a JSON value, replacing each scalar and each member name with the next item of `masked_values`.

    Those items must be in the order in which `_flat_dicts` has yielded the originals. The names in the top object
    (`is_top`) were chosen by Threefold and not by the sender, so they have no items, and stay as they are.
    """
    checkpoint()
    if isinstance(value, Mapping):
        # Take the values in the order of `_flat_dicts`: first all scalar members, then each name and nested member.
        scalars = {name: requoted(member, next(masked_values)) for name, member in value.items() if _is_scalar(member)}
        pairs = []
        for name, member in value.items():
            masked_name = name if is_top else next(masked_values)
            masked = scalars[name] if name in scalars else _rebuild_with_masked(member, masked_values, is_top=False)
            pairs.append((masked_name, masked))
        return unique(pairs)  # Masking may have made two names equal, which must not lose a value.
    if isinstance(value, list):
        return [_rebuild_with_masked(item, masked_values, is_top=False) for item in value]
    return None if value is None else requoted(value, next(masked_values))


def _path_of_item(path: str, previous: object) -> str:
    """Return the dotted name for an array item, given the array's `path` and the item before it.

    That is normally the array's own name. But in a command line such as ["sync", "--password", "x"] at `argv`, the item
    after the option is named `argv.password`, so that it is recognised as a secret.
    """
    option = _LONG_OPTION.fullmatch(unquoted(previous)) if isinstance(previous, str) else None
    return f"{path}.{option['name']}" if option else path


def _is_scalar(value: object) -> bool:
    """True for a string, a number or a boolean. None does not count, so it is never passed to the masks."""
    return isinstance(value, str | int | float)


def is_named_pair(value: object) -> bool:
    """Check whether a value is a list of a string and one more item, such as `["Accept", "text/html"]`."""
    match value:
        case [str(), _]:
            return True
    return False


def unquoted(value: Any) -> Any:
    """Remove the quotes that Python's `repr` puts around a string: `'abc'` and `b'abc'` both give `abc`.

    With the quotes, a token would not be recognised. Any other value is returned unchanged.
    """
    quoted = _REPR_OF_STRING.fullmatch(value) if isinstance(value, str) else None
    return quoted["text"] if quoted else value


def requoted(original: Any, masked: Any) -> Any:
    """Give a masked value the quotes of the original, if it had any: `b'abc'` becomes `b'[masked]'`."""
    quoted = _REPR_OF_STRING.fullmatch(original) if isinstance(original, str) else None
    return f"{quoted['opening']}{masked}{quoted['quote']}" if quoted else masked
