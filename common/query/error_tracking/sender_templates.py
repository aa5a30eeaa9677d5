"""Decides whether a logger's template, such as "cannot sync the group %s", identifies the kind of its messages.

An SDK sends the template beside the text. It tells exactly which words are values, which masking can only guess.
"""

import functools

from common.query.error_tracking.exception_dimensions import CACHED_FORMS
from common.query.error_tracking.exceptions.stable_message_parts import gist_of
from common.query.values.masking_for_patterns import VALUE, split
from common.text.lazy_regex import lazy_regex

FEWEST_WORDS = 2  # A template such as "%s" or "Error: %s" serves for any message.

# As in `%s`, `%(name)s`, `%.2f`, `{}`, `{0}`, `{@Order}` and `${name}`
_PLACEHOLDER = lazy_regex(r"%(?:\(\w++\))?[-+#\d.]*+[a-zA-Z]|[$#]?\{[^{}]*+\}")


def with_values(template: str) -> str:
    """Put a value in each placeholder, so that the template has the form of a message whose values are all masked."""
    return _PLACEHOLDER.sub(VALUE, template)


@functools.lru_cache(CACHED_FORMS)
def stands_for(template_form: str, text_form: str) -> bool:
    """Check whether a message belongs to the kind of its template, given the forms of both.

    It does not if a value says what is wrong, as in "sync has ended: %s" with "connection refused", because the next
    value may be another bug.
    """
    own_words = {word for word in split(template_form)[1::2] if word != VALUE and any(map(str.isalpha, word))}
    values = " ".join(word for word in split(text_form)[1::2] if word not in own_words)
    says_what_is_wrong = gist_of(values) or "error" in values or "exception" in values
    return len(own_words) >= FEWEST_WORDS and not says_what_is_wrong
