"""Translates single terms and field names of a query, for the rules in `rewrite_rules` that need more than a template.

Each public function receives the match of a rule's regular expression and the `Draft`, and returns the replacement
text, or None to leave the match unchanged. `draft.finds` runs a brief search of the log, and returns None if it cannot
tell. `draft.flag_…` notes that the correction may change the meaning, so that it is offered but not run automatically.
"""

import re
from re import Match

from common.formats.lines.format_schema import FORMAT_FIELD
from common.query.records.service_and_host import SUBJECTS
from common.query.values import number_and_unit_parsing
from common.text import durations
from facade.query.advisor.rewriting import ambiguities, field_name_guessing, quote_masking
from facade.query.advisor.rewriting.draft_query import Draft

_ADDRESS_OR_LINE = (
    r"(?:localhost|node:[\w/]+|\S+\.(?:com|net|org|io|local|internal|c|cc|cpp|cs|go|java|js|php|py|rb|rs|ts)):[\d:]+"
)
_REGEX = r"/.*(?:\.[*+.]|[|\[]).*/"
_BLANK_BETWEEN_VALUES = r"(?i)(?<!\bor)(?<!\band)(?<!\bnot)(?<!,) (?!or |and |[<>]|\d+\b)"  # as in `(a b)`
_OPERATOR_OTHER_THAN_OR = r"(?i)(?<!\S)(?:and |not |&&|[<>+!]|-(?!\d))"  # AND, NOT, a comparison or a sign
_RANGE = r"([\[{(])\s*([^\s,]+)(?: (?i:to) |, ?(?=\S+\Z))([^\s,]+?)\s*([\]})])"


def double_quoted(match: Match[str], _draft: Draft) -> str:
    is_regex = match.string[: match.start()].rstrip().endswith(("~", "regexp"))
    return (quote_masking.regex if is_regex else quote_masking.phrase)(match[0][1:-1])


def phrase(match: Match[str], _draft: Draft) -> str:
    return quote_masking.phrase(match[0])


def prose(match: Match[str], draft: Draft) -> str:
    """Quote English words. Unless some message has them, their `not` or `or` may have been an operator after all."""
    quoted = quote_masking.phrase(match[0])
    draft.quoted_phrases += 1
    draft.flag_unless_found(quoted)
    return quoted


def sign(match: Match[str], draft: Draft) -> str:
    """Translate Lucene's prefix operators: `!` becomes `-`, and `+` is dropped."""
    if match[0] == "!":
        return "-"

    # Split the whole condition into its terms, with each group or range reduced to one word.
    terms = re.sub(r"\([^()]*\)|\[[^\[\]]*\]", "x", match.string).split()
    # In Lucene, `+a b` makes `b` optional, while here every term is required.
    if any(term[0] not in "+-!" for term in terms):
        draft.flag_ambiguous()
    return ""


def _is_required(match: Match[str]) -> bool:
    """True if a term is certainly neither negated nor an operand of OR."""
    before = match.string[: match.start()]
    others = re.sub(r"\([^()]*\)", "x", before) + re.sub(r"\([^()]*\)", "x", match.string[match.end() :])
    return not (re.search(r"(?i)\bor\b|\|\||(?:[-!]|not ?)\(", others) or re.search(r"(?i)(?:-|\bnot )\Z", before))


def time_range(match: Match[str], draft: Draft) -> str | None:
    """Remove a relative time such as `_time:15m` from the query, and put it into the parameter `from`.

    A term is *required* if it is neither negated nor a part of an OR. Of several times, the shortest wins if the term
    is required, and otherwise the longest. `from` limits the whole request, so the correction is ambiguous unless this
    is the only time, is required, and tests stored messages.
    """
    duration = re.sub(r'[\s"]', "", quote_masking.revealed(match["ago"])).lower()
    if durations.typed_ms(duration) is None:
        return None
    earlier = draft.parameters.get("from", duration)
    is_required = _is_required(match)
    if not (is_required and draft.reads_messages) or earlier != duration:
        draft.flag_ambiguous()
    narrower, wider = sorted((earlier, duration), key=lambda each: durations.typed_ms(each) or 0)
    draft.parameters["from"] = narrower if is_required else wider
    return ""


def json_member(match: Match[str], _draft: Draft) -> str:
    """Translate a pasted member of a JSON line, such as `"customer": "globex",`, into a test of its field."""
    name, value = quote_masking.revealed(match[1]), match[2]
    separator = " " if match[0].endswith(",") else ""
    if name in ("msg", "message"):  # Such a member is stored as the text.
        return value + separator
    # If the line was stored as text, or the member is nested, the rules that look up the name correct it further.
    is_bare = re.fullmatch(r"[^\W\d][\w.-]*", name) and not (name == "level" and not value.startswith('"'))
    return f"{name if is_bare else quote_masking.phrase(name)}={value}{separator}"


def colon(match: Match[str], draft: Draft) -> str | None:
    """Translate Lucene's `name:value` into our syntax, such as `level:error` into `level=error`.

    Returns None for text that only looks like that, such as `db:5432`, `app.py:12` or `Error: no disk`. If the value
    occurs only as a part of the field's values, the result is `name=*value*`.
    """
    typed, separator, value = match.groups()
    builtin = field_name_guessing.builtin_for(typed)

    # Leave text alone that is not a test of a field. A blank after the colon usually means prose.
    is_usual_name = typed in ("level", "status", "service", "host", "message")
    is_prose = separator == ": " and not (is_usual_name or value[0] == '"' or re.search(" (AND|OR) ", match.string))
    if is_prose or builtin == "@time" or re.fullmatch(_ADDRESS_OR_LINE, match[0]):
        return None

    if typed.lower().lstrip("_@") in ("msg", "message"):
        return f"msg{value}" if value[0] in "~=" else _in_text(value, draft)

    # Find the field. Without one, go on only if the syntax leaves no doubt that this is a test.
    if draft.is_stored(typed) and not draft.log.has_field(typed):
        typed = typed.removeprefix("@")  # Datadog prefixes each attribute with @.
    name = draft.field_for(typed)
    is_surely_test = typed == "status" or (separator != ": " and value[0] in '<>[{("')  # unlike `KeyError: "id"`
    if not name and not is_surely_test:
        return None

    # A comparison, a range, a list or a regular expression has its own translation.
    if re.fullmatch(rf"(?:[<>=~]|![=~]|(?:range|in)?[(\[{{]).*|{_REGEX}", value):
        return _translate_complex_value(typed, value, draft)

    # The value is plain. Remove Lucene's escapes, as in `\/api`.
    value = re.sub(r"\\([/:-])", r"\1", value)
    # In Lucene and LogsQL, `service:shop` also matches `shop-api`, while our `=` compares the whole value. For the
    # service or the host (SUBJECTS), keep `=`, but flag it if it finds nothing and such a longer name exists.
    may_be_part = name and not re.search(r'^\d|\*|^""', value)

    # Those tools match only whole words, so `shop` does not match `workshop`.
    whole_word = quote_masking.regex(rf"\b{re.escape(quote_masking.content(value))}\b")
    if may_be_part and builtin in SUBJECTS and not draft.finds(f"{builtin}={value}"):
        draft.flag_if_found(f"{builtin}~{whole_word} {builtin}!={value}")

    # For an ordinary field, suggest wildcards if no value equals the word but some contain it. Flag that if the
    # wildcards also match inside a longer word.
    if may_be_part and not builtin and draft.finds(f"{name}={value}") is False and draft.finds(f"{name}=*{value}*"):
        draft.flag_if_found(f"{name}=*{value}* {name}!~{whole_word}")
        return f"{typed}=*{value}*"
    return f"{typed}={value}"


def _in_text(words: str, draft: Draft) -> str:
    """Return the words of a search in `msg` as bare terms, and flag where that may change the meaning.

    Bare terms also match fields, not only the text.
    """
    if re.search(r"(?i)(?<!\bor)(?<!\band)(?<!\bnot) (?!or |and )", words):  # In Lucene, `(a b)` may be either word.
        draft.flag_ambiguous()

    # For each word or phrase, look for a message that has it only in a field. A `/regex/` has no words to check.
    for word in re.findall(r'"[^"]*"|\w[^\s()]*', words) if words[0] != "/" else ():
        if word.upper() not in ("AND", "OR", "NOT"):
            draft.flag_if_found(f"{word} -msg=*{word.rstrip('*')}*")
    return words


def _translate_complex_value(name: str, value: str, draft: Draft) -> str | None:
    """Translate another tool's `name:value` into our syntax. Return None if the value is not understood.

    It may be a comparison, a range, a list or a regular expression:

        n:>=500       becomes  n>=500
        n:[1 TO 5]    becomes  (n>=1 n<=5)
        n:(1 OR 2)    becomes  n=(1, 2)
        n:/a.c/       becomes  n~"a.c"

    If the translation may change the meaning, `draft` is flagged, so that it is only offered and not run.
    """
    starts_with_operator = re.match(r"[<>=~]|![=~]", value)
    if starts_with_operator:
        return name + value
    if value.startswith(("[", "{", "range")):
        # `[1, 5]` is read as a range, but may mean a list of two values. `range[1, 5]` leaves no doubt.
        if "," in value and not value.startswith("range"):
            draft.flag_ambiguous()
        return _translate_range(name, value.removeprefix("range"))
    if listed := re.fullmatch(r"(?:in)?\((.*)\)", value):
        return _translate_parenthesised(name, listed[1], draft)
    if re.fullmatch(_REGEX, value):
        return _translate_regex(name, value[1:-1], draft)
    return None


def _translate_regex(name: str, pattern: str, draft: Draft) -> str:
    """Translate `name:/pattern/` into `name~"pattern"`, and flag `draft` if that may change the meaning."""
    # Lucene matches a whole value or a whole word, depending on the type of the field. Other tools match any part.
    # So the translation is doubtful if the log has a value of which the pattern matches only a part.
    field = draft.field_for(name)
    matches_part = f"{field}~{quote_masking.regex(pattern)}"
    does_not_match_whole = f"{field}!~{quote_masking.regex(f'^({pattern})$')}"
    draft.flag_if_found(f"{matches_part} {does_not_match_whole}")

    without_escaped_slashes = quote_masking.revealed(pattern).replace("\\/", "")
    if re.search("[/<@&~#]", without_escaped_slashes):  # a path, or an operator of Lucene
        draft.flag_ambiguous()
    return f"{name}~{quote_masking.regex(pattern)}"


def _translate_parenthesised(name: str, text: str, draft: Draft) -> str:
    """Translate `name:(text)`, where the text is a list of values or a boolean expression of them.

    `status:(500 OR 502)` becomes `status=(500, 502)`, and `n:(>1 AND <5)` becomes `(n>1 AND n<5)`.
    """
    if re.search(_BLANK_BETWEEN_VALUES, text.strip()):
        draft.flag_ambiguous()  # A blank is OR in Lucene, AND in LogsQL, and a part of a phrase in KQL.

    is_plain_list = not re.search(_OPERATOR_OTHER_THAN_OR, text)
    if is_plain_list:
        if re.search(r"(?<!\S)-", text):  # `-5` may be a negative number, or may exclude 5.
            draft.flag_ambiguous()
        return _translate_list(name, "=", text)

    # Otherwise keep the operators, and put the field's name before each value.
    terms = []
    compact_text = re.sub(r"([<>]=?) ", r"\1", text)  # `>= 5` becomes the single word `>=5`.
    for prefix, word in re.findall(r"([-+!]?)(\S+)", compact_text):
        if word.upper() in ("AND", "OR", "NOT", "&&", "||"):
            terms.append(word)
        else:
            equals_sign = "" if word[0] in "<>" else "="  # A comparison has its own operator.
            terms.append(f"{prefix}{name}{equals_sign}{word}")
    return f"({' '.join(terms)})"


def _translate_range(name: str, text: str) -> str | None:
    """Translate a range into comparisons: `[1 TO 5}` becomes `(n>=1 n<5)`. Return None if it is not a range.

    A square bracket is inclusive, and `*` is unbounded. So `[1 TO *]` gives only `n>=1`, and `[* TO *]` gives `n=*`.
    """
    match = re.fullmatch(_RANGE, text)
    if not match:
        return None
    opening, low, high, closing = match.groups()
    low_operator = ">=" if opening == "[" else ">"
    high_operator = "<=" if closing == "]" else "<"
    bounds = ((low_operator, low), (high_operator, high))
    terms = [name + operator + bound for operator, bound in bounds if bound != "*"]
    if not terms:
        return f"{name}=*"
    return terms[0] if len(terms) == 1 else f"({' '.join(terms)})"


def value_list(match: Match[str], _draft: Draft) -> str:
    return _translate_list(match["name"], "!=" if match["not"] else "=", match["values"])


def _translate_list(name: str, operator: str, text: str) -> str:
    """Translate values such as `a OR b`, `a|b` or `[a, b]` into a term such as `name=(a, b)`."""
    values = [value for value in re.findall(r"[^\s,|()\[\]]+", text) if value.lower() != "or"]
    return f"{name}{operator}({', '.join(values)})"


def shape_list(match: Match[str], _draft: Draft) -> str:
    shape, operator, values = match.groups()
    conjunction = " OR " if operator == "=" else " "
    return f"({conjunction.join(shape + operator + value.strip() for value in values.split(','))})"


def like(match: Match[str], draft: Draft) -> str:
    """Translate LIKE, `contains`, `startswith` and `endswith`: `path like "/a%"` becomes `path=/a*`.

    A search inside the message's text becomes a phrase, and a value with special characters a regular expression. SQL's
    `_` is kept as a literal, because it is rarely meant as a wildcard.
    """
    name, negation, verb, value = match.groups()
    text = quote_masking.content(value)

    # Split the pattern at its wildcards. An empty part at either end stands for a wildcard there: `%disk%` gives ["",
    # "disk", ""].
    by_verb = {"contains": ["", text, ""], "startswith": [text, ""], "endswith": ["", text]}
    literal_parts = by_verb.get(verb.lower()) or text.split("%")
    # Without a %, CloudWatch's `like` finds a part of the value, and SQL's only the whole.
    if "\\" in text or (verb.lower() not in by_verb and (len(literal_parts) == 1 or re.search(r"[_\[*?]", text))):
        draft.flag_ambiguous()

    # A search for one piece anywhere in the message's text becomes a phrase.
    minus = "-" if negation else ""
    nonempty_parts = [part for part in literal_parts if part]
    is_message_text = field_name_guessing.builtin_for(name) == "msg" and not _is_other_field(name, draft)
    if is_message_text and literal_parts == ["", *nonempty_parts[:1], ""]:
        draft.flag_guessed_name(name, "msg")
        return minus + _in_text(quote_masking.hidden(f'"{"".join(nonempty_parts)}"'), draft)

    # Simple parts can be joined with our wildcard. Anything else needs a regular expression.
    if re.fullmatch(r"[\w./:@-]*", "".join(literal_parts)):
        return f"{minus}{name}={'*'.join(literal_parts)}"
    return f"{minus}{name}~{quote_masking.regex('(?s)^' + '.*'.join(map(re.escape, literal_parts)) + '$')}"


def _is_other_field(name: str, draft: Draft) -> bool:
    """True if a name such as `body` is a field of its own here, and not the text."""
    return not field_name_guessing.is_equivalent_name(name, "msg") and bool(
        name in draft.defined_names or draft.log.has_field(name)
    )


def status_class(match: Match[str], draft: Draft) -> str:
    """Translate `status=5xx` or `status=5??` into `status=5*`.

    A `*` matches any number of digits. So for a field other than `status`, the result is ambiguous if some match does
    not have three characters.
    """
    name = match[1]
    test = re.sub(r"(?<=\d)[xX?]+(?!\w)", "*", match[0].removeprefix(name))
    field = draft.field_for(name)
    if field != "status":
        draft.flag_if_found(f'{field}{test.removeprefix("!")} {field}!~"^...$"')
    return name + test


def status_as_level(match: Match[str], draft: Draft) -> str:
    draft.flag_if_found('status~"^[a-z]"')  # A status that holds words may be meant as it was typed.
    return f"level{match[1]}"


def null_test(match: Match[str], draft: Draft) -> str | None:
    """Translate IS NULL, unless it is a text such as `value is null`, whose first word is not a field."""
    name, negation = match.groups()
    if not draft.field_for(name):
        return None
    return f"{name}=*" if negation else f"-{name}=*"


def star_outside(match: Match[str], draft: Draft) -> str | None:
    """Move leading and trailing wildcards out of the quotes: `path="/a*"` becomes `path="/a"*`.

    The groups of `match` are the name, the operator and the quoted value. Return None if the value has no wildcard at
    an end, or has one in the middle, or if some message has that very value, star included.
    """
    name, operator, quoted_value = match[1], match[2], match[3]
    value_parts = re.fullmatch(r"(\*?)([^*]+)(\*?)", quote_masking.content(quoted_value))
    if not value_parts:
        return None
    leading_star, text, trailing_star = value_parts.groups()
    if not (leading_star or trailing_star):
        return None

    # The value of `@pattern` is a template, in which a quoted star has a meaning of its own.
    if name == "@pattern":
        return None

    # If a message has exactly this value, the user probably meant the star literally.
    if draft.finds(f"{name}={quoted_value}"):
        return None
    return f'{name}{operator}{leading_star}"{text}"{trailing_star}'


def without_index(match: Match[str], draft: Draft) -> str | None:
    """Replace Splunk's `index=NAME` with the topic or service of that name, or drop it if there is none.

    The term is kept if messages may really have a field `index`.
    """
    if not draft.is_stored("index") or draft.log.has_field("index") is not False:
        return None
    candidates = [] if match[1] == "*" else [f"@topic={match[1]}", f"@service={match[1]}"]
    meant = next(filter(draft.finds, candidates), "")

    # Dropping the term is safe only if it meant the whole log, as `main` and `*` do, and is not negated or in an OR.
    if not meant and not (quote_masking.content(match[1]) in ("main", "*") and _is_required(match)):
        draft.flag_ambiguous()
    return meant


def source(match: Match[str], draft: Draft) -> str | None:
    """Replace a test of a field such as `service`, `app` or `host` with `@service` or `@host`, if that finds more.

    Those built-in names cover every way in which messages name their service or host. An alias such as `app` or `job`
    that has matches may be meant literally. It is replaced only if the query needs a correction anyway, as
    `{job="backup"}` does, and only if no match is lost. This also notes the selected service in the draft.
    """
    # For `app!=shop`, these are "app", "!" and "=shop", and `builtin` is "@service".
    name, negation, test = match.groups()
    builtin = field_name_guessing.builtin_for(name)

    # Note the service if every match must have it: the test is not negated, and the query has no OR.
    is_required = not (negation or " OR " in match.string or re.search(r"(-|NOT )\(?$", match.string[: match.start()]))
    if builtin == "@service" and is_required:
        draft.service_term = draft.service_term or builtin + test

    # Leave the term alone if it is not about the service or the host, or if the query has the built-in test already.
    if builtin not in SUBJECTS or not draft.is_stored(name) or builtin + test in match.string:
        return None

    # An alias that has matches is replaced only if the query is corrected anyway, and no match is lost.
    may_be_literal = builtin != f"@{name}" and draft.finds(name + test) is not False
    if may_be_literal:
        may_widen = draft.explanations and draft.finds(f"{name}{test} -{builtin}{test}") is False
        if not may_widen:
            return None

    # The built-in name must find something that the typed one misses.
    if not draft.finds(f"{builtin}{test} -{name}{test}"):
        return None
    if may_be_literal:
        draft.flag_ambiguous()
    elif not field_name_guessing.is_equivalent_name(name, builtin):
        # A name such as `job` surely stands for the service only if it is not a field, and its value names a service.
        is_one_name = re.fullmatch(r'=(?:[\w.-]+|"[^"]*"|\([\w., -]+\))', test)
        if not is_one_name or draft.log.has_field(name) is not False:
            draft.flag_ambiguous()
    return builtin + negation + test


def log_of_program(match: Match[str], draft: Draft) -> str | None:
    """Replace `@service=NAME` if no such service exists, but a collected log or a line format has that name.

    That happens when a program's lines name other services, such as its plug-ins.
    """
    if not draft.reads_messages or draft.log.has_service(quote_masking.content(match[1])) is not False:
        return None
    meant = next(filter(draft.finds, (f"collector.service={match[1]}", f"{FORMAT_FIELD}={match[1]}")), None)
    if meant:
        draft.flag_ambiguous()
    return meant


def existing_service(match: Match[str], draft: Draft) -> str | None:
    """Correct a typo in the name of a service that does not exist."""
    if not draft.reads_messages or draft.log.has_service(typed := quote_masking.content(match[0])) is not False:
        return None
    plain_names = (name for name in draft.log.service_names() if re.fullmatch(r"[\w.-]+", name))
    similar = [name for name in plain_names if field_name_guessing.is_mistyped(typed, name)]
    if not similar:
        return None
    if len(similar) > 1 or not field_name_guessing.is_surely_mistyped(typed, similar[0]):
        draft.flag_ambiguous()
    return similar[0]


def pair_in_text(match: Match[str], draft: Draft) -> str | None:
    """Quote `name=value` if no message has that field, but some have the pair in their text."""
    is_missing = draft.is_stored(match[1]) and draft.log.has_field(match[1]) is False
    quoted = quote_masking.phrase(match[0])
    if not (is_missing and draft.finds(quoted)):
        return None
    draft.ambiguities += ambiguities.of_quoted_pair(quote_masking.revealed(match[0]))
    return quoted


def existing_field(match: Match[str], draft: Draft) -> str | None:
    """In a condition, replace a field that no message has by a built-in or similar one."""
    name = draft.field_for(match[0])
    if not re.fullmatch(r"@?[\w./-]+", name) or name == "@time":
        return None
    draft.flag_guessed_name(match[0], name)

    # Check whether the field is compared with a number that has no unit, as in `>500` but not `>500ms`.
    has_bare_number = re.match(r"[!<>=]+\(?[\d.]+(?![\w.])", match.string[match.end() :])
    # A number may be on another scale: Datadog's duration has nanoseconds, and syslog's severity counts downwards.
    has_other_scale = field_name_guessing.unit_in(name) != field_name_guessing.unit_in(match[0]) or (
        name == "level" and name != match[0]
    )
    if has_bare_number and has_other_scale:
        draft.flag_ambiguous()
    return name


def existing_column(match: Match[str], draft: Draft) -> str | None:
    """In a stage, replace a field that no message has, and record the new name for later stages."""
    name = draft.field_for(match[0])

    # `name` is "" if no field is similar. `@time` cannot be grouped by without a step, such as `bin(5m)`. In both cases
    # the unknown name stays, so the corrected query must not run unasked.
    needs_step = name == "@time" and re.match(r"top |stats .* by ", match.string[: match.start()])
    if needs_step or not re.fullmatch(r"@?[\w.]+", name):
        if draft.is_stored(match[0]):
            draft.flag_ambiguous()
        return None
    if name != match[0]:
        draft.flag_guessed_name(match[0], name)
        draft.renamed[match[0]] = name
    return name


def source_column(match: Match[str], draft: Draft) -> str | None:
    """Replace the column `service` or `host` by `@service` or `@host` if more messages have that."""
    name = match[0]
    if not draft.is_stored(name) or f"@{name}" in match.string or not draft.finds(f"@{name}=* -{name}=*"):
        return None
    draft.renamed[name] = f"@{name}"
    return f"@{name}"


def in_other_duration(match: Match[str], draft: Draft) -> str | None:
    """Rewrite a comparison of a missing duration field to use an existing one, converting the unit.

    For a log that has only `took_ms`, `request_time>0.5` becomes `took_ms>500`. Both names must imply their unit.
    """
    name, operator, quantity = match.groups()
    unit = field_name_guessing.unit_in(name)
    if not unit or unit.kind != "duration" or draft.field_for(name):
        return None

    # Find a field with a similar name, and express the quantity in seconds. A bare number has the typed field's unit.
    other = draft.similar_field(field_name_guessing.without_unit(name))
    other_unit = field_name_guessing.unit_in(other)
    number = number_and_unit_parsing.number(quantity)
    seconds = number_and_unit_parsing.seconds(quantity) if number is None else number * unit.size
    if not other_unit or other_unit.kind != "duration" or seconds is None:
        return None

    # If the names differ in more than their units, the fields may measure different things.
    if field_name_guessing.without_unit(name) != field_name_guessing.without_unit(other):
        draft.flag_ambiguous()
    return f"{other}{operator}{seconds / other_unit.size:.12g}"


def in_unit_of_field(match: Match[str], draft: Draft) -> str | None:
    """Convert a quantity to the unit in the field's name: `took_ms>1s` becomes `took_ms>1000`."""
    name, operator, quantity = match.groups()
    unit = field_name_guessing.unit_in(name)
    amount = number_and_unit_parsing.READERS[unit.kind](quantity) if unit else None

    # Convert only if the field has plain numbers, which `>=0` tests. Values such as "12ms" are compared with their
    # units.
    if unit is None or amount is None or (draft.is_stored(name) and draft.finds(f"{name}>=0") is False):
        return None
    return None if name in draft.defined_names else f"{name}{operator}{amount / unit.size:.12g}"
