"""Translates SQL, LogQL, grep and the stages of other tools into our query language, for the rules in `rewrite_rules`.

Each public function receives the match of a rule's regular expression and the `Draft`, and returns the replacement
text, or None to leave the match unchanged. They translate only the structure; later rules correct conditions and names.
`draft.flag_…` notes that a translation may change the meaning, so that it is offered but not run.
"""

import re
from re import Match

import re2

from common.query import functions, stages
from common.query.grouping.time_buckets import HOUR_MS
from common.text import durations
from facade.query.advisor.rewriting import field_name_guessing, quote_masking
from facade.query.advisor.rewriting.draft_query import Dialect, Draft

SELECT = (
    r"(?is)\Aselect (?P<distinct>distinct )?(?P<columns>.+?)(?= from | where | group by )(?: from (?P<table>\S+?))?"
    r"(?: where (?P<where>.+?))?(?: group by (?P<groups>.+?))?(?: having (?P<having>.+?))?"
    r"(?: order by (?P<order>.+?))?(?: limit (?P<limit>\d+))? ?;?\Z"
)
METRIC = (
    r"\A(?:topk ?\( ?(?P<top>\d+), ?)?(?:(?P<outer>sum|avg|max|min) ?(?:by ?\((?P<before>[^()]*)\) ?)?\( ?)?"
    r"(?P<function>rate|(?:count|sum|avg|max|min|quantile)(?=_over_time))\w* ?\( ?(?:(?P<quantile>0?\.\d+), ?)?"
    r"(?P<log>\{.*?)(?:\| ?unwrap (?P<value>[\w.()]+)(?: ?\| ?__error__=\"\")?)? ?\[(?P<range>[\w$]+)\][ )]+"
    r"(?:by ?\((?P<after>[^()]*)\)[ )]*)?(?P<threshold>[<>]=? ?[\d.]+)?\Z"
)
_WHOLE_LOG = r"(?i)(?:logs?|messages|events|records|threefold|t|table)?"  # Another table may be a part of the log.
_CALL = r"(?i)(?!lower|len|round|floor|bin)\w+ ?\(.*\)"
_TIME_BUCKET = r'(?i)(?:date_trunc|time_bucket)\(("[^"]*"), ?[\w@]+\)'


def select(match: Match[str], draft: Draft) -> str | None:
    """Translate a SQL SELECT, matched by the pattern SELECT, into a condition and stages.

    `SELECT path, count(*) FROM logs WHERE a=1 GROUP BY 1` becomes `a=1 | stats count(*) as count by path`. Returns None
    if a column is not understood.
    """
    columns = _split_at_commas(re.sub(_TIME_BUCKET, _bin, match["columns"]))
    expression_by_column = _expressions(columns)
    if not expression_by_column:
        return None

    def definition(name: str) -> str:
        """Return a column as a stage defines it: `expression as name`, or just its name."""
        expression = expression_by_column.get(name, name)
        return name if expression == name else f"{expression} as {name}"

    def with_column_names(clause: str) -> str:
        """Replace the selected expressions in a clause with their column names.

        After `SELECT count(*) AS n`, the clause `count(*) DESC` becomes `n DESC`.
        """
        # Time buckets are spelled `bin(…)` in `expression_by_column`, so they must be here too.
        clause = re.sub(_TIME_BUCKET, _bin, clause)
        for name, expression in expression_by_column.items():
            # Match the expression only as a whole, and not as a part of a longer name or after an opening parenthesis.
            whole_expression = rf"(?i)(?<![\w.(]){re.escape(expression)}(?![\w.])"
            clause = name.join(re.split(whole_expression, clause))  # Unlike `re.sub`, this takes the name literally.
        return clause

    def clause_items(clause: str) -> list[str]:
        """Split a GROUP BY or ORDER BY clause into items, and replace column numbers with names.

        After `SELECT path, count(*) AS n`, the clause `2 DESC, 1` gives `["n DESC", "path"]`. A number that no column
        has is removed.
        """
        name_by_number = {str(number): name for number, name in enumerate(expression_by_column, 1)}
        return [
            re.sub(r"^\d+\b", lambda number: name_by_number.get(number[0], ""), item)
            for item in _split_at_commas(with_column_names(clause))
        ]

    # The function calls are the aggregates. SELECT DISTINCT groups by all columns.
    aggregates = [
        definition(name) for name, expression in expression_by_column.items() if re.fullmatch(_CALL, expression)
    ]
    groups = list(expression_by_column) if match["distinct"] else clause_items(match["groups"] or "")

    # Flag what the translation may get wrong: a column that is neither a group nor an aggregate, DISTINCT together with
    # GROUP BY, or a table that may not mean the whole log.
    drops_a_column = (aggregates or groups) and any(
        name not in groups and definition(name) not in aggregates for name in expression_by_column
    )
    if drops_a_column or (match["distinct"] and match["groups"]) or not re.fullmatch(_WHOLE_LOG, match["table"] or ""):
        draft.flag_ambiguous()
    if re.search(r"(?i)(?:\A|\b(?:and|or) )(?:not )?(?!\d)[\w.]+(?: and | or |\Z)", match["where"] or ""):
        draft.flag_ambiguous()  # A name alone is a boolean column, and no word to search for.

    # Assemble the stages in the order in which SQL evaluates its clauses.
    parts = [match["where"] or ""]
    if aggregates or groups:
        parts.append(_stats(", ".join(aggregates) or "count() as count", list(map(definition, groups))))
    clauses = {
        "where": with_column_names(match["having"] or ""),
        "sort": ", ".join(clause_items(match["order"] or "")),
        "limit": match["limit"],
    }
    parts += [f"{keyword} {text}" for keyword, text in clauses.items() if text]
    if not (aggregates or groups or columns == ["*"]):
        parts.append(f"fields {', '.join(map(definition, expression_by_column))}")
    return " | ".join(parts)


def _expressions(columns: list[str]) -> dict[str, str]:
    """Map the name of each column of a SELECT to its expression, or return {} if one is not understood.

    For example, ["avg(x) AS a", "path"] gives {"a": "avg(x)", "path": "path"}.
    """
    expressions: dict[str, str] = {}
    for column in columns:
        # A column is a call or a single word, optionally followed by an alias. After a call, `as` may be left out.
        parsed = re.fullmatch(r"(?i)(.*\)|\S+)(?:(?: as |(?<=\)) )(\S+))?", column)
        if not parsed:
            return {}
        expression, alias = parsed.groups()

        # Without an alias, `count(*)` is called `count`, a time bucket `@time`, and anything else by its expression.
        default = "count" if re.fullmatch(r"(?i)count ?\([*1]?\)", expression) else expression
        expressions[alias or ("@time" if expression.startswith("bin(") else default)] = expression
    return expressions


def _bin(match: Match[str]) -> str:
    length = quote_masking.content(match[1]).replace(" ", "")
    return f"bin({length if length[:1].isdigit() or length in ('week', 'month') else '1' + length})"


def metric(match: Match[str], draft: Draft) -> str | None:
    """Translate a LogQL metric query, matched by the pattern METRIC, into its log query and a `stats` stage.

    `sum(rate({path="/a"}[5m]))` becomes `{path="/a"} | stats rate() as rate by bin(5m)`. Returns None if there is no
    equivalent. The groups of the match are named like this, and most are optional:

        topk(TOP, OUTER by (BEFORE) (FUNCTION_over_time(QUANTILE, LOG | unwrap VALUE [RANGE])) by (AFTER)) THRESHOLD

    The range normally becomes a time bucket. In `topk`, or if it is an hour or more and there are groups, it becomes
    the request's `from` instead.
    """
    function = match["function"]
    is_additive = function in ("count", "rate", "sum")
    # Loki applies the function to each stream, and then the outer one to those results. One `stats` gives the same only
    # for a sum of counts, a maximum of maximums, and so on.
    if match["outer"] not in (None, "sum" if is_additive else function):
        return None
    if "[" in match["log"]:  # It is an expression of several ranges, such as a ratio.
        return None

    # Translate the aggregate: a quantile of 0.99 becomes `p99`, and `duration(x)` becomes `seconds(x)`.
    name = "value" if match["value"] else function
    if match["quantile"]:
        function = f"p{float(match['quantile']) * 100:g}"
    value = re.sub(r"^duration\w*\(", "seconds(", match["value"] or "")
    groups = _split_at_commas(match["before"] or match["after"] or "")
    length_ms = durations.typed_ms(match["range"])  # None for a variable of Grafana
    if _depends_on_loki(match, has_length=bool(length_ms)):
        draft.flag_ambiguous()

    # The range becomes either the start of the request, or a time bucket. A variable gets buckets of one minute, except
    # `$__range`, which means the whole range.
    if length_ms and (match["top"] or (groups and length_ms >= HOUR_MS)):
        draft.parameters["from"] = match["range"]
    elif not match["top"] and match["range"] != "$__range":
        groups.insert(0, f"bin({match['range'] if length_ms else '1m'})")

    parts = [match["log"].strip(), _stats(f"{function}({value}) as {name}", groups)]
    if match["threshold"]:
        parts.append(f"where {name} {match['threshold']}")
    if match["top"]:
        parts.append(f"sort {name} desc | limit {match['top']}")
    return " | ".join(parts)


def _depends_on_loki(match: Match[str], *, has_length: bool) -> bool:
    """True if the result of a LogQL metric query depends on details that the translation cannot reproduce.

    `match` is a match of METRIC. `has_length` is False if the range is a variable of Grafana, such as `$__interval`.
    """
    # Without an outer aggregation or a `by`, Loki gives one series for each stream, and we give one in all.
    is_per_stream = not (match["outer"] or match["after"])

    # A threshold such as `> 10` means little if the length of the range is unknown.
    if match["threshold"] and not has_length:
        return True
    if is_per_stream and (match["threshold"] or match["top"]):
        return True

    # An average of the streams' averages is not the overall average, and `rate_counter` is not our `rate`.
    return match["outer"] == "avg" or "rate_counter" in match[0]


def selector(match: Match[str], draft: Draft) -> str:
    """Translate a LogQL stream selector into conditions: `{a="x", b!="y"}` becomes `a=x b!=y`.

    If a negative line filter follows, a `|` is added, so that a later rule recognises it like the other line filters.
    """
    terms = []
    for name, operator, value in re.findall(r'([\w.@]+) ?(=~|!~|!=|=) ?("[^"]*"|[^\s,]+)', match["labels"]):
        pattern = quote_masking.content(value) if operator == "=~" else ""
        # Loki needs a label, so `job=~".+"` is how its users ask for everything.
        if pattern == ".*" or (pattern == ".+" and field_name_guessing.builtin_for(name) == "@service"):
            # The matcher is dropped. If messages really have such a field, it may have been meant literally.
            if pattern == ".+" and not field_name_guessing.is_equivalent_name(name, "@service"):
                draft.flag_if_found(f"{name}=*")
        else:
            terms.append(f"{name}=*" if pattern == ".+" else _label_matcher(name, operator, value, draft))
    return " ".join(terms) + (" |" if match["negative"] else " ")


def label_filter(match: Match[str], draft: Draft) -> str:
    """Translate `name=~"pattern"` as LogQL means it, where the pattern must match the whole value.

    In Perl and other languages a partial match is enough. So outside LogQL the result is ambiguous if that differs.
    """
    name, value = match.groups()
    if value[0] == "/":
        # In `name=~/pattern/`, the slashes may be Perl's delimiters or a part of the pattern.
        draft.flag_ambiguous()
    elif Dialect.LOGQL not in draft.dialects:
        field = draft.field_for(name)
        draft.flag_if_found(
            f"{field}~{_regex(quote_masking.content(value))} -({_label_matcher(field, '=~', value, draft)})"
        )
    return _label_matcher(name, "=~", value, draft)


def _label_matcher(name: str, operator: str, quoted_value: str, draft: Draft) -> str:
    """Translate one LogQL label matcher, whose operator is `=`, `!=`, `=~` or `!~`, into the simplest equal term.

    For example:
        a=""       becomes  -a=*            because in Loki an empty value means that the label is missing
        a=~"web"   becomes  a=web
        a=~"x|y"   becomes  a=(x, y)
        a=~"x.+"   becomes  a~"^(x.+)$"     because Loki's pattern must match the whole value
    """
    text = quote_masking.content(quoted_value)
    negation = "!" if operator[0] == "!" else ""
    if not text:
        return f"{name}=*" if negation else f"-{name}=*"
    if re.fullmatch(r"[\w/-]+", text):  # A plain word means the same as a pattern, and needs no quotes.
        return f"{name}{negation}={text}"
    if "~" not in operator:
        return name + operator + quoted_value
    if re.fullmatch(r"[\w-]+(?:\|[\w-]+)+", text):
        return f"{name}{negation}=({text.replace('|', ', ')})"
    if _matches_empty(text):  # Then Loki also matches a line without the label.
        # Our term does not, so flag the translation if the log has such a line.
        draft.flag_if_found(f"-{draft.field_for(name)}=*")
    return f"{name}{negation}~{_regex(f'^({text})$')}"


def _matches_empty(pattern: str) -> bool:
    """Check whether a regular expression matches the empty string. An invalid one does not."""
    options = re2.Options()
    options.log_errors = False
    try:
        return bool(re2.fullmatch(pattern, "", options))
    except re2.error:
        return False


def line_filters(match: Match[str], draft: Draft) -> str:
    """Translate LogQL's line filters `|=`, `!=`, `|~` and `!~` into one filter stage.

    For example, `|= "a" or "b" !~ "c.d"` becomes `| (("a" OR "b") -msg~"c.d")`.
    """
    terms = []
    for operator, values in re.findall(r'([|!][=~]) ?((?:"[^"]*"(?: or )?)+|[\w.-]+)', match[0]):
        choices = values.split(" or ")
        if "~" in operator:
            choices = [f"msg~{_regex(quote_masking.content(choice))}" for choice in choices]
        else:
            choices = [_only_in_text(choice, draft) for choice in choices]
        term = choices[0] if len(choices) == 1 else f"({' OR '.join(choices)})"
        terms.append(f"-{term}" if operator[0] == "!" else term)
    return f" | ({' '.join(terms)}) "


def _only_in_text(phrase: str, draft: Draft) -> str:
    """Return a term that searches for a quoted phrase only in the message's text, as grep and LogQL do.

    Our bare phrase also searches fields. It is simpler, so it is used unless the log shows that this finds more.
    """
    if phrase == '""':
        return phrase
    in_text = f"msg=*{phrase}*"
    only_in_fields = f"{phrase} -{in_text}"
    if draft.finds(only_in_fields):
        return in_text
    draft.flag_if_found(only_in_fields)  # That search may have run out of time.
    return phrase


def _regex(pattern: str) -> str:
    """LogQL doubles the backslashes of a regular expression in double quotes."""
    return quote_masking.regex(pattern.replace("\\\\", "\\"))


def grep(match: Match[str], draft: Draft) -> str:
    """Translate `grep [-viE] PATTERN` into a phrase, or into `msg~"…"` if the pattern is a regular expression.

    Without -E, the characters `|+?(){}` are operators only after a backslash.
    """
    flags, pattern = match.groups()

    # Remove the quotes, and the escapes of backslashes and quotes.
    text = quote_masking.content(pattern).replace("\\\\", "\\").replace('\\"', '"')
    is_extended = "E" in flags or match[0].startswith("egrep")

    # A pattern with special characters becomes a regular expression, and any other a phrase.
    if re.search(r"[|*^$\[\\+?({]" if is_extended else r"[|*^$\[\\]", text):
        if not is_extended:
            # Without -E, grep takes these characters literally, whereas our expression would take them for operators.
            if re.search(r"(?<!\\)\||[+?(){}]", text):
                draft.flag_ambiguous()
            text = text.replace("\\|", "|")
        term = f"msg~{quote_masking.regex(text)}"
    else:
        term = _only_in_text(quote_masking.phrase(text), draft)
        if "." in text:  # It is usually meant as a dot, but matches any character.
            # The phrase is then wrong if some line matches with a wildcard in place of each dot, but lacks the phrase.
            draft.flag_if_found(f"msg~{quote_masking.regex('.'.join(map(re.escape, text.split('.'))))} -{term}")
    return f"-{term}" if "v" in flags else term


def timechart(match: Match[str], _draft: Draft) -> str:
    """Translate Splunk's `timechart span=5m count by x` into `stats count by bin(5m), x`."""
    span = re.search(r" span=(\w+)", match[1])
    aggregates, _, groups = re.sub(r" span=\w+", "", match[1]).replace(" BY ", " by ").partition(" by ")
    return _stats(aggregates.strip() or "count()", [f"bin({span[1] if span else '1m'})", *_split_at_commas(groups)])


def sort(match: Match[str], _draft: Draft) -> str | None:
    enclosed, bare, direction, rows = match.groups("")
    if bare and not rows:
        return None
    return f"sort {enclosed}{bare}{direction}" + (f" | limit {rows}" if rows else "")


def stage_alias(match: Match[str], _draft: Draft) -> str | None:
    """Our keyword for a stage of another tool, such as `fields` for `table`."""
    word = match[0].lower()
    return next((keyword for keyword, stage in stages.by_keyword().items() if word in stage.foreign_names), None)


def function_alias(match: Match[str], _draft: Draft) -> str | None:
    """Our name for an aggregate of another tool, such as `distinct` for `dc`."""
    word = match[0].lower()
    return next((name for name, function in functions.aggregates().items() if word in function.foreign_names), None)


def percentile(match: Match[str], draft: Draft) -> str | None:
    """Translate `quantile(0.95, x)` or `percentile(x, 95)` into `p95(x)`. The arguments may be in either order.

    A number below 1 is read as a fraction. The result is ambiguous if that does not fit the function's name.
    """
    number, name = match.groups() if match[1][0].isdigit() else match.groups()[::-1]
    if not re.fullmatch(r"\d+(?:\.\d+)?", number):
        return None
    is_quantile = match[0].lower().startswith("quantile")
    is_fraction = float(number) < 1 or (is_quantile and float(number) == 1)
    if is_fraction != is_quantile:
        draft.flag_ambiguous()
    return f"p{float(number) * (100 if is_fraction else 1):g}({name})"


def _stats(aggregates: str, groups: list[str]) -> str:
    return f"stats {aggregates} by {', '.join(groups)}" if groups else f"stats {aggregates}"


def _split_at_commas(text: str) -> list[str]:
    """Split a list at its commas, except those between arguments: `a, round(b, 2)` gives `["a", "round(b, 2)"]`.

    A comma counts as inside a call if the next parenthesis closes. So `f(a, g(b))` is split too.
    """
    return [item.strip() for item in re.split(r",(?![^()]*\))", text) if item.strip()]
