"""Shortens a log line or its pattern to a headline, by removing what the logger put in front of the message.

That *preamble* has the time, the level, the process id and the like: "08:00:00 ERROR [pid 7] disk full" becomes "disk
full". A headline is only shown to people, and never identifies a kind.
"""

from common.error_tracking.postgresql_error_details import without_repeated_prefixes
from common.formats.ansi_colours import without_colours
from common.text.lazy_regex import lazy_regex

READ_CHARACTERS = 1_000
HEADLINE_CHARACTERS = 300  # of one that is taken from an example

_VALUE = r"(?:<\*>|\d)"
_LEVEL = r"(?:TRACE|DEBUG|INFO|NOTICE|NOTE|LOG|WARN(?:ING)?|ERR(?:OR)?|SEVERE|FATAL|CRIT(?:ICAL)?|ALERT|EMERG|PANIC)"
_TELLING = r"(?:Errno |WinError |SSL: |[^\]]{0,80}?[^\W\d_] [a-z]{2,}[ :\]])"  # an error code or a phrase in brackets
_ZONE = r"(?:UTC|(?:[A-Z]|[CEMW]E|A[CEKW]|NZ|SA)[SDE]T)"
# One item of a preamble. The preamble ends with its last *certain* item, since the others may begin the sentence.
_ITEM = lazy_regex(
    r"(?:(?P<certain>"
    rf"\[(?!{_TELLING})(?=[^\]]{{0,60}}?(?:{_VALUE}|\b(?i:{_LEVEL}) *\]))[^\]]{{1,80}}\]+:?"  # [pid 7] [php:error]
    rf"|(?:\w+\.)?{_LEVEL}:?"  # also Monolog's production.ERROR:
    r"|(?:[A-Z][a-z]{2} +\d+ |[\d/-]+T)?\d\d:\d\d:\d\d[\d.,:+Z-]*"
    r"|\d+#\d+:(?: \*\d+)?|(?<=\] )(?:AH\d+|<\*>(?:#<\*>)?):(?: \*?<\*>(?= [a-z]))?"  # the ids of nginx and Apache
    r"|(?<= )\w+(?:\.[\w$]+)+(?<!Error)(?<!Exception) +[-:]"  # a logger; at the start, it may be a host or a file
    r"|(?<=[\dZ>] )(?:[\w.-]+ )?[\w./-]+\[(?:<\*>|\d+)\]:"  # syslog's host and program, after its time
    r"|-->|---|[|#*-]"
    r")"
    r"|(?![45]\d\d - |^\d{1,3} [A-Z])(?:<\*>|[\d.,:/+-])+"  # a number, unless it is a status or a leading count
    rf"|\[[^\]]{{1,40}}\]|{_ZONE}|[^\s@]+@\S+"  # a thread, a zone, user@db
    r") +"
)
_PACKED = lazy_regex(rf"(?:(?:<\*>|[\d .,:T-]{{8,30}})[|:])?{_LEVEL}([|:])[\w.]+\1(?=\S)")  # 12:00:00|ERROR|Shop|
_PHP_WRAPPER = lazy_regex(
    r"""(?:Got error '|FastCGI sent in stderr: ")PHP message: (.*?)(?:\\n)?(?:'$|', referer|" while |$)"""
)
_REQUEST_DETAILS = lazy_regex(r", (?:client: \S+, server:? |referer(?:: | http| <\*>)).*")  # of nginx and Apache
_WORD = lazy_regex(r"(?<![\w/.\\=-])[^\W\d_]{2,}(?![\w/\\=-])")


def headline_of(pattern: str, example: str = "") -> str:
    """Return a short title for a pattern such as "08:00:00 ERROR disk <*> full", without the logger's time and level.

    `pattern` may also be a single line. `example` is one of the lines that it stands for. If the pattern masks over
    half of the example's words, as in `Got error <*>`, the example is shown instead.
    """
    headline = _message_of(without_repeated_prefixes(pattern, example))
    first_line, _, _ = without_colours(example[:READ_CHARACTERS]).strip().partition("\n")
    message = _message_of(first_line)

    # If the example's message starts with the word after the leading `<*>`, that wildcard was part of the logger's
    # prefix.
    after_wildcard = headline.removeprefix("<*> ")
    if _first_word(message) == _first_word(after_wildcard):
        headline = after_wildcard

    shows_half_of_words = 2 * len(_WORD.findall(headline)) >= len(_WORD.findall(message))
    if shows_half_of_words:
        return headline
    if len(message) > HEADLINE_CHARACTERS:
        return f"{message[:HEADLINE_CHARACTERS]}…"
    return message


def without_preamble(line: str) -> str:
    """Strip the time, the level, the process and the logger from a line or a pattern, unless nothing else is there."""
    # Skip a prefix without spaces, such as `12:00:00|ERROR|Shop|`, and then one item after the other. Cut only after an
    # item that is certainly the logger's, such as a time or `[pid 7]`, because the others may begin the message.
    packed = _PACKED.match(line)
    end = packed.end() if packed else 0
    position = end
    while item := _ITEM.match(line, position, READ_CHARACTERS):
        is_first_word = position == 0 and item[0].strip().isalpha()  # as in "ERROR reading the file"
        position = item.end()
        if item["certain"] and not is_first_word:
            end = position
    return line[end:] if _WORD.search(line, end) else line


def _first_word(text: str) -> str:
    return text.partition(" ")[0]


def _message_of(line: str) -> str:
    """Reduce a log line to its message, by removing what the logger or the web server has put around it.

    "08:00:00 ERROR [pid 7] disk full, client: 10.0.0.1, server: shop" becomes "disk full". A step that would leave
    nothing is skipped.
    """
    text = without_preamble(line)
    # Apache and nginx quote PHP's errors, as in `Got error 'PHP message: disk full'`.
    if wrapped := _PHP_WRAPPER.match(text):
        text = wrapped[1] or text
    return _REQUEST_DETAILS.sub("", text) or text
