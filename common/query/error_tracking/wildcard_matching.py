"""Translates the wildcard `<*>` in a filter such as `@record(kind) = "GET /<*> 502"` to a regular expression.

It stands for one word of a pattern, for a method, or for one segment of a path. As a whole path, it matches any path.
"""

import functools

import re2

from common.query.error_tracking.http_requests import Request
from common.query.values import masking_for_patterns

ANY = masking_for_patterns.WILDCARDS[masking_for_patterns.ANY_WORD]
ANY_PATH = f"/{ANY}"  # As a whole path, it stands for any number of segments.


@functools.lru_cache(maxsize=256)
def expression_of(template: str) -> str:
    """The RE2 expression for the kinds that fit a template with ANY."""
    request = Request.parse(template)
    if not request:
        return f"^{_filled(template, masking_for_patterns.SPELLED_WORD)}$"
    path = "(?:/[^ ]*|-)" if request.path == ANY_PATH else _filled(request.path, "[^ /]+")
    return f"^{_filled(request.method, '[A-Z-]+')} {path} {request.status}$"


def _filled(template: str, expression: str) -> str:
    return expression.join(map(re2.escape, template.split(ANY)))
