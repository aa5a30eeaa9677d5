"""Makes a readable title for a message pattern. It does no I/O.

A pattern (*template*) masks every word with a digit, even an exception name such as `sqlite3.OperationalError`, and
keeps boilerplate such as "Traceback (most recent call last):". The title restores the former and drops the latter. The
pattern itself cannot change, because saved queries refer to it.
"""

import itertools
import re

from common.formats.ansi_colours import without_colours
from common.query.values import masking_for_patterns

MOST_TYPES = 5  # A title restores at most this many names.

_VARIABLE = masking_for_patterns.WILDCARDS[masking_for_patterns.ANY_WORD]
_FRAME = re.compile(r"\n[ \t].*")
# A word with a digit is masked as a value, also if it names an exception.
_TYPE_WITH_DIGIT = re.compile(
    r"(?<![\w.\\/-])(?=[A-Za-z][A-Za-z_.\\]*\d)(?:"
    r"[\w.\\]+(?:Error|Exception)(?![\w.])"  # sqlite3.OperationalError
    r"|(?<=\n)[\w.]+\.[A-Z][A-Za-z]+(?=:)"  # psycopg2.errors.UniqueViolation
    r"|[A-Z]\w+(?=::[A-Z][A-Za-z]{3}))"  # SQLite3::SQLException
)
_BOILERPLATE = re.compile(
    r"(?i)(?: ?(?:traceback \(most recent call last\):"
    r"|during handling of the above exception, another exception occurred:"
    r"|the above exception was the direct cause of the following exception:))+ ?"
)


def title_of(template: str, text: str, error: str) -> str:
    """Return the title for a template, given the `text` and the `error` field of one example message."""
    example = _FRAME.sub("", without_colours(text))[: masking_for_patterns.READ_CHARACTERS]
    if error:
        example += f": {error[: masking_for_patterns.READ_CHARACTERS]}"

    # Cut the pattern at its placeholders, and put in the exception's name where one hides it. For example, `<*>:
    # locked` becomes `sqlite3.OperationalError: locked`.
    types = _masked_types(template, example)
    title, *pieces = masking_for_patterns.shown(template, example).split(_VARIABLE)
    for number, piece in enumerate(pieces, 1):
        title += types.get(number, _VARIABLE) + piece

    # Replace boilerplate with a dot, unless the title consists of nothing else.
    return " · ".join(filter(None, _BOILERPLATE.split(title))) or title


def _masked_types(template: str, example: str) -> dict[int, str]:
    """Find the exception names in `example` that the template has masked.

    Returns each name under the 1-based number of the template's placeholder that hides it.
    """
    types = {}
    for name in itertools.islice(_TYPE_WITH_DIGIT.finditer(example), MOST_TYPES):
        # The example up to the name has as many words as the template up to its variable.
        form = masking_for_patterns.form_of(example[: name.end()])
        template_start = "".join(masking_for_patterns.split(template)[: len(masking_for_patterns.split(form)) - 1])

        # `template_start` is the template up to the name. If it ends with a placeholder, and the example fits it so
        # far, that placeholder hides the name. Its number is the count of placeholders up to there.
        if (
            template_start.endswith(masking_for_patterns.VALUE)
            and len(form) < masking_for_patterns.FORM_CHARACTERS
            and masking_for_patterns.fits(form, template_start)
        ):
            types[
                template_start.count(masking_for_patterns.VALUE) + template_start.count(masking_for_patterns.ANY_WORD)
            ] = name[0]
    return types
