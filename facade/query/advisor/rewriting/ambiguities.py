"""Finds reasons why a corrected query may mean something other than what the user typed.

A correction with such an *ambiguity* is offered to the user, but never run automatically. The checks record ambiguities
in the `Draft`. Many come with a search that can rule them out later: `flag_if_found` gives a counterexample that must
have no match, and `flag_unless_found` a search that must have one.

Each rewrite flags the ambiguities of its own result. This module examines what the rewrites have left unchanged. The
parser accepts almost anything as a word, so an unknown wildcard or operator would silently become text to search for.
Therefore only plain forms are accepted here, and unknown syntax is ambiguous by default.
"""

import re
from collections.abc import Sequence
from contextlib import suppress

from common.errors import QueryError
from common.query.conditions.condition_tree import Builtin, Contains, terms
from common.query.pipelines.pipeline_plans import StagedQuery
from common.query.syntax import parser
from facade.query.advisor.rewriting import quote_masking
from facade.query.advisor.rewriting.draft_query import Dialect, Draft, LogFacts, RewriteAmbiguity

WARNING = "The suggestion may differ in meaning from what you typed."

_TERM = re.compile(
    r"""
    -?(?: (?P<name> @\w+\([^()]*\)\ ? | @?\w[\w./-]* | "[^"]*" ) (?P<operator> !?[=~] | [<>]=? ) \ ? )?
    (?P<value>
        (?(name) \([^()]*\) | (?!) )                             # a list, which needs a name
        | (?:AND|OR|NOT)(?=\()
        | (?!-\() [^\s()]+ (?: \([^()]*\)? [^\s()]* )*           # a word, a phrase, or a call
    )""",
    re.VERBOSE,
)
_NAMES: dict[object, str] = {Builtin.LEVEL: "level", Builtin.SERVICE: "@service", Builtin.HOST: "@host"}
_OPERATORS = ("AND", "OR", "NOT")
_PLAIN = r"\*|-?[\d.]+|[\w/*.][\w./*@-]*|[\da-f:]*::[\da-f:]*(?:/\d+)?"
# These have only plain characters: a range, a regular expression, a glob, a missing value, and a relative time.
_PLAIN_BUT_FOREIGN = r"(?i)\d+-\d+|.*\.\..*|/[^/]*/i?|.*(?<!\d)\.\*.*|.*\*\*.*|null|nil|none|now(?:-.*)?|\d+x+"
_FOREIGN_OPERATOR = (
    r"(?i)(?<=\S) -?(?:[ir]?like|regexp?|glob|matches|contains\w*|(?:starts|ends)_?with\w*|between|xor|near\S*|escape"
    r"|offset|eq|ne|[gl][te]|[gl]te|\*|/|(?:in|is|has|to|limit)(?= (?:[\W\d]|(?:not|null|true|false|empty)\b))"
    r"|(?:order|sort|group) by) "
)
# Forms that have another meaning in a dialect; None stands for any dialect. They are sought in the typed query.
_DIALECT_CONFLICTS = (
    # a command or a table in place of the first condition
    (None, r"(?i)\A(?:z?cat|tail|[ezf]?grep|rg|journalctl|(?:kubectl|docker) logs|from|filter|fields) |\Alogs ?\|"),
    (None, r"\Asearch (?!index=|sourcetype=)"),
    (Dialect.KUSTO, r"\A\w+ ?\|"),
    (None, r"\blimit=0\b|(?:\||\W!)= ?ip\("),  # no limit, and a function
    (Dialect.SPLUNK, r"\| ?tail\b|\b(?:first|last)\("),  # Its rows begin with the newest, and ours with the oldest.
    (Dialect.SPLUNK, r"\A(?:(?!\| ?(?:sort|stats|top|rare|dedup|(?:time)?chart)\b).)*\| ?head\b"),
    (Dialect.SPLUNK, "`"),  # a macro
    (None, r"(?i)\Aselect .*(?:\w[*/]\w|\d -\d)"),  # arithmetic, which is a name, a wildcard or a negation here
    (Dialect.KUSTO, r"\| ?(?:top \d+ by |(?:sort|order) by (?![^|]* (?:asc|desc)\b))"),  # Both sort descending.
    (Dialect.LOGQL, r"\}.*[|,r] ?\w+ ?!~"),  # The pattern must match a whole label.
    (Dialect.SQL, r"(?i) (?:join|union|case|over)\b|\(select |--|\|\|| limit \d+,"),
)
# In a `where` of SQL, Splunk and Kusto, a bare word after the operator names another field.
_COMPARED_NAME = r"(?:=|<>) ?([^\W\d][\w.]*)(?![^\s)])"
# Escapes that were doubled for a string, GNU's ends of a word, a test for capitals, and a variable.
_FOREIGN_REGEX = r"\\\\|\\[<>]|A-Z(?<!a-zA-Z)(?!a-z)|:upper:|\$[\w{]"


def are_resolved(ambiguities: Sequence[RewriteAmbiguity], log: LogFacts) -> bool:
    """True if searches of the log rule out every ambiguity. A search that times out rules out nothing."""
    if not all(ambiguity.search for ambiguity in ambiguities):
        return False
    return all(log.finds(ambiguity.search) is ambiguity.must_match for ambiguity in ambiguities)


def of_quoted_pair(pair: str) -> list[RewriteAmbiguity]:
    """The ambiguities of putting a text in quotes: `"id=1"` also finds `uid=12`."""
    if not re.fullmatch(r"[\w.-]+=\S+", pair):
        return []
    return [
        RewriteAmbiguity(f"{quote_masking.phrase(pair)} msg!~{quote_masking.regex(quote_masking.whole_pair(pair))}")
    ]


def check_typed(query: str, draft: Draft) -> None:
    """Flag syntax in the original query that has a different meaning in the language that it seems to be in.

    That includes `where a = b`, where `b` may name a field. Quoted text must be masked by `quote_masking.hidden`.
    """
    for dialect, pattern in _DIALECT_CONFLICTS:
        if dialect in (None, *draft.dialects) and re.search(pattern, query):
            draft.flag_ambiguous()
    for clause in re.findall(r"(?i)\bwhere [^|]*", query):
        for name in re.findall(_COMPARED_NAME, clause):
            draft.flag_if_found(f"{quote_masking.phrase(name)}=*")


def check_condition(condition: str, draft: Draft) -> None:
    """Flag anything in a corrected condition that may still be another language's syntax.

    This examines each term: its field name, and its word, value or regular expression. Quoted text must be masked by
    `quote_masking.hidden`.
    """
    if re.search(_FOREIGN_OPERATOR, condition) or _has_unclear_precedence(condition, draft):
        draft.flag_ambiguous()
    for term in _TERM.finditer(condition):
        # A bare word has only a value, and "" as its name and operator.
        name, operator, value = term.groups("")
        if re.fullmatch(r"@?[\w./-]+", name) and draft.is_stored(name) and draft.log.has_field(name) is False:
            draft.flag_ambiguous()  # It may be an option of another tool, such as `maxspan=1h`.
        elif operator.endswith("~"):
            _check_regex(name, quote_masking.content(value), draft)
        elif not name and value not in _OPERATORS:
            _check_word(value, draft)
        elif name and not name.startswith(("@shape(", "@record(", "@pattern")):  # Their values have a syntax of ours.
            # The value may be a list, such as `(a, b)`.
            for item in re.split(", ?", value[1:-1]) if value[0] == "(" else [value]:
                _check_value(name, item, draft)
                # The expression matches a number with a fraction or a leading zero.
                if operator in ("=", "!=") and re.fullmatch(r"-?(?:\d+\.|0)\d+", item):
                    # Other tools compare numbers, and = compares spellings: 500.0 is not 500.
                    draft.flag_if_found(f"{name}>={item} {name}<={item} {name}!={item}")


def check_missing_values(search: str, draft: Draft, *, has_topics: bool) -> None:
    """Flag the negated field tests of a SQL or Splunk query, unless all matches turn out to have the field.

    In those languages `status!=200` is false for a row without a status, but here it is true.
    """
    if not draft.dialects & {Dialect.SQL, Dialect.SPLUNK}:
        return
    with suppress(QueryError):
        parsed = parser.parse(quote_masking.revealed(search), has_topics=has_topics)
        for term, is_positive in terms(parsed.conditions if isinstance(parsed, StagedQuery) else parsed):
            # Look at negated comparisons only. The added search finds a match that lacks the field, and only if there
            # is one does the difference matter.
            if not (is_positive or isinstance(term, Contains)):
                name = quote_masking.phrase(term.subject) if isinstance(term.subject, str) else _NAMES.get(term.subject)
                if name:
                    draft.ambiguities.append(RewriteAmbiguity(f"({quote_masking.revealed(search)}) -{name}=*"))


def check_missing_groups(search: str, stages: Sequence[str], draft: Draft) -> None:
    """Flag the grouping of a Splunk query, unless every match turns out to have the fields after `by`.

    Splunk drops the rows that lack such a field, while here they form a group of their own. A timechart, which became
    `by bin(…)`, keeps them in Splunk too.
    """
    if Dialect.SPLUNK not in draft.dialects:
        return
    for stage in stages:
        if groups := re.fullmatch(r"(?i)(?:stats|limit) .* by (?!bin\()(.+)", stage):
            for name in re.findall(r"[^\s,()]+", groups[1]):
                draft.ambiguities.append(RewriteAmbiguity(quote_masking.revealed(f"{search} -{name}=*")))


def _has_unclear_precedence(condition: str, draft: Draft) -> bool:
    """Check whether a condition mixes OR with AND without parentheses, as in `a OR b c`.

    In Splunk, OR binds tighter than AND, and in Lucene a space may stand for OR. The check replaces each term with `x`,
    and then collapses the parenthesised groups from the inside out.
    """
    # `a=1 OR NOT b c` becomes `(x OR x x)`.
    structure = _TERM.sub(lambda term: term[0] if term[0] in _OPERATORS else "x", condition)
    structure = f"({re.sub('NOT ?|-', '', structure)})"
    conjunction = r"x (?:AND )?x" if Dialect.SPLUNK in draft.dialects else "x x"

    while group := re.search(r"\([^()]*\)", structure):
        if "OR" in group[0] and re.search(conjunction, group[0]):
            return True
        structure = structure.replace(group[0], "x")
    return False


def _check_regex(name: str, pattern: str, draft: Draft) -> None:
    """Flag the test `name~pattern` if it looks like Lucene's proximity search or another regex dialect."""
    is_proximity = name[0] == '"' and pattern.isdigit()  # as in Lucene's "disk full"~3
    if is_proximity or re.search(_FOREIGN_REGEX, pattern):
        draft.flag_ambiguous()
    elif name == "level":
        _check_level_pattern(f"~{quote_masking.regex(pattern)}", draft)


def _check_level_pattern(test: str, draft: Draft) -> None:
    """Flag a pattern that matches a stored level, such as `warning`, but not the normalised one that it will test."""
    draft.flag_if_found(f'"level"{test} -level{test}')


def _check_word(word: str, draft: Draft) -> None:
    """Flag a search word or phrase that may be a wildcard, a variable or an operator of another language."""
    if re.fullmatch('"[^"]*"', word):
        # In quotes, `*` is a wildcard in Splunk, and `$name` a variable in Grafana.
        if re.search(r"\*|\$[\w{]", quote_masking.content(word)):
            draft.flag_unless_found(word)
    elif not re.search(r"[\w*]", word) or re.search(r"\w\(|\*.*[:=<>]", word):  # an operator, a call, or `*:value`
        draft.flag_ambiguous()
    elif not _is_plain(word):
        draft.flag_unless_found(word)  # If the log has this very word, it is meant as text, as `db:5432` is.


def _check_value(name: str, value: str, draft: Draft) -> None:
    """Flag the test `name=value` if the value may be a wildcard, a variable or other syntax of another language."""
    if re.fullmatch(r'\*?"[^"]*"\*?', value):
        text = quote_masking.content(value.strip("*"))
        if not text:  # In LogQL and LogsQL, `name=""` also matches a missing field.
            draft.flag_ambiguous()
        elif re.search(r"[*%]|\$[\w{]", text):
            draft.flag_unless_found(f"{name}={value}")
    elif not _is_plain(value):
        draft.flag_unless_found(f"{name}={value}")
    elif name == "level" and "*" in value:
        # `level` is normalised, so `level=warni*` would miss a stored "warning".
        _check_level_pattern(f"={value}", draft)


def _is_plain(value: str) -> bool:
    """True if an unquoted value has no syntax that another query language would interpret."""
    return bool(re.fullmatch(_PLAIN, value)) and not re.fullmatch(_PLAIN_BUT_FOREIGN, value)
