"""The rewrite rules that translate the syntax of Lucene, Datadog, LogQL, LogsQL, Splunk and SQL into ours.

The rows of a section apply in their order, each to the result of the one before. Their patterns see single spaces, and
nothing inside quotes (`quote_masking.hidden`). To teach a new spelling, add a row: its example is its test.
"""

import re
from collections.abc import Callable
from typing import NamedTuple

from common.query.grouping.group_by_dimensions import ERROR_NAME
from common.query.levels import log_levels
from facade.query.advisor.rewriting import quote_masking, translate_other_languages, translate_terms
from facade.query.advisor.rewriting.draft_query import Dialect, Draft


class Rewrite(NamedTuple):
    """One rewrite rule.

    Attributes:
        example: a query as it is typed, and as it is suggested.
        replacement: a template, or a function that returns the new text, or None to keep the match.
        explanation: the text for the user. {typed} and {meant} stand for the match and its replacement.
        unless_found: skip the rewrite if the matched condition, as typed, finds a message.
        ambiguous_if: a regular expression. If it matches the typed text, the correction is offered, but not run.
        needs_log: the rule looks up names or values in the stored messages; it does not correct syntax.
        may_be_meant: the typed form is our own syntax, which some logs call for.
    """

    example: tuple[str, str]
    pattern: str
    replacement: str | Callable[[re.Match[str], Draft], str | None]
    explanation: str
    unless_found: bool = False
    ambiguous_if: str = ""
    needs_log: bool = False
    may_be_meant: bool = False

    @property
    def depends_on_log(self) -> bool:
        """True if the typed form is right for some logs."""
        return self.needs_log or self.unless_found or self.may_be_meant


_WORD_START = r"(?<![^\s(])"
_START = rf"(?:{_WORD_START}|(?<={_WORD_START}-))"  # the start of a term, which may be negated
_END = r"(?![^\s)])"
SERVICE_TERM = rf'{_WORD_START}@?service=([\w.-]++|"[^"]+"){_END}'
_NAME = r"(?!(?:AND|OR|NOT) )@?[^\W\d][\w.-]*+"
_FIELD = rf"{_START}({_NAME})"
_VALUE = r'(?:[\w./*-]++|"[^"]*")'
_CLASS = r"[1-5](?:[xX?]{2}|\d[xX?])"
_LEVEL = rf"(?i:{'|'.join(map(re.escape, log_levels.NAMES))})"
_TIME = r"[@_]?(?:timestamp|time|ts)"
_LINE_TEXTS = r'(?:"[^"]*"(?: or "[^"]*")*|[\w.-]++)'
_KEYWORD = r"(?i:stats|top|sort|limit|fields|math|rename|by|as|if|asc|desc|distinct)(?![\w.])"
_COLUMN_START = r"(?<![\w@./])(?<!\w-)(?<!bin\()(?<!@error\()(?<!@record\()(?!(?i:count|rate)\b)"
_COLUMN_END = r"(?![\w.(]|[-/][^\W\d]| \()"

# In these phrases, `not`, `and` and `or` are English: "could not connect", "not found", "user not in sudoers",
# "no such file or directory". NOT would exclude only one word, so a `not` before several words is not an operator.
_WORD = rf"(?!(?i:and|or|not) )[^\W\d]++[,.!]?{_END}"
_PROSE = (
    rf"(?:{_WORD} )*(?i:is|are|was|were|do|does|did|can|could|has|have|will|must|may) not(?: {_WORD})+"
    rf"|(?:{_WORD} )*(?<!and )not (?:found|an?|be|in|yet|set|sent|up|open|valid|ready|empty|known|present|exist"
    rf"|enough|\w+(?:ed|ble|ive)|running|responding|working|listening)[,.!]?(?: {_WORD})*"
    rf"|(?:{_WORD} )+not(?: {_WORD}){{2,}}"
    rf"|(?:{_WORD} ){{3,}}(?:and|or)(?: {_WORD})+"
)
_ALWAYS = "."

DIALECTS = {  # For each dialect, a regular expression that detects it in a whole query.
    Dialect.KUSTO: r"\| ?(?:summarize|take|project|extend) |\A\w+ \| where \S+ == ",
    Dialect.LOGQL: r"\{ ?[\w.]+ ?[=!]|\|[=~]",
    Dialect.SPLUNK: (
        r"\b(?:index|sourcetype|earliest)=|\| ?(?:timechart|eval|dedup|rare|rex|table|search)\b"
        r"|\| ?(?:where|stats) .*\| ?head\b"
    ),
    Dialect.SQL: r"(?i)\A(?:select|where) | not (?:in ?\(|i?like |between )|<>",
}

# A query with one of these gets no suggestion, because the rewrites would make a wrong one.
UNTRANSLATABLE = (
    # a time range that ends in the past
    rf"{_WORD_START}latest=(?:now)?[-+@]|\bearliest=.* latest=(?!now{_END})|_time:\S+ offset \d",
    # These stages become a sort by time, which undoes an earlier order.
    r"\| ?(?:sort|order|stats|top|rare|timechart)\b.*\| ?(?:tail|last|dedup)\b(?! ?[=~<>!])",
)

# `==` becomes `=`. `=~` is left for its own rewrite below.
SPACED_OPERATOR = (
    rf"{_FIELD}(?: (?!=~)=?(!=|!~|<=|>=|[=~<>]) | ([!<>]?=(?![=~])|[<>](?=\d[\w.]*{_END}))"
    r"|([<>]=?|!=|=(?! [\w.]+=)) | ?=(=)(?!=) ?)(?=\S)"
)

# These rules apply to the whole query, before it is split into stages.
WHOLE_QUERY = (
    Rewrite(
        ("'disk full'", '"disk full"'),
        r"(?<![^\s(\[=~:,!<>-])(?:'[^']*'|`[^`]*`|[\u2018-\u201f«][^\u2018-\u201f»]*[\u2018-\u201f»])(?!\w)",
        translate_terms.double_quoted,
        "Use straight double quotes.",
    ),
    Rewrite(
        ('"disk full', '"disk full"'),
        r'\A[^"]*(?<![^\s=:])"[^"|]+\Z',
        r'\g<0>"',
        "A quote must be closed.",
        ambiguous_if=r'".* (?:\S+[=:<>]\S|AND |OR |NOT )',  # The phrase may end before a later condition.
    ),
    Rewrite(
        ("@error(type) in (KeyError, OSError)", "@error(type) = (KeyError, OSError)"),
        rf"{_START}({ERROR_NAME}) (?i:in) ?(?=\()",
        r"\1 = ",
        "A list of values follows =.",
    ),
    Rewrite(
        ("SELECT path, count(*) FROM logs GROUP BY 1", "| stats count(*) as count by path"),
        translate_other_languages.SELECT,
        translate_other_languages.select,
        "Instead of SQL, a query has conditions, and then stages.",
    ),
    Rewrite(
        ("where status=502", "status=502"),
        rf"\A(?:(?i:where) (?={_NAME}(?: ?[=<>!]| (?i:in|like|between|is) ))|search (?=index=|sourcetype=))",
        "",
        "The first condition needs no keyword.",
    ),
    Rewrite(
        ('sum(rate({path="/a"}[5m]))', "path=/a | stats rate() as rate by bin(5m)"),
        translate_other_languages.METRIC,
        translate_other_languages.metric,
        "The stage stats computes what a metric query of LogQL does.",
    ),
    Rewrite(
        ('{path="/a", status!="200"}', "path=/a status!=200"),
        r"(?<!\S)(?:_stream:)?\{(?P<labels>(?: ?[\w.@]+ ?(?:=~|!~|!=|=) ?[^\s,{}]++ ?,?)++|"
        r"(?<=\A\{))\}(?P<negative> ?(?=![=~]))?",
        translate_other_languages.selector,
        "Conditions are written side by side, without braces or commas.",
    ),
    Rewrite(
        ('disk |= "full" != "tmp"', 'disk "full" -"tmp"'),
        rf"(?:\|[=~]|\|![=~]) ?{_LINE_TEXTS}(?: ?[|!][=~] ?{_LINE_TEXTS})*",
        translate_other_languages.line_filters,
        "A phrase or msg~ searches the text.",
    ),
    Rewrite(
        ("level=error count by path", "level=error | stats count() by path"),
        r"(?i)\A([^|]*?)(?<!\S)(?<!stats )(?:count(?:\(\*?\))?(?: group)?|group) by (?=[\w@(])",
        r"\1 | stats count() by ",
        "The stage stats counts groups.",
    ),
    Rewrite(
        ("status=502|head 3", "status=502 | limit 3"),
        r"\A([^|]*[\w*])\| ?(?=(?:head|count) )",
        r"\1 | ",
        "Put a space before each |, or it becomes part of a word.",
    ),
    Rewrite(
        ("top 10 path", "| top 10 path"),
        r"\A(?=top \d+ [\w@.]+\Z|stats (?:count by|by) |timechart |count\(distinct \S+\)\Z|"
        r"(?:avg|sum|max|p\d\d)\(\S+\) by )",
        "| ",
        "A stage begins with |.",
    ),
)

# These rules apply to one stage without its `|`, and only in a query that is not a valid pipeline.
STAGES = (
    Rewrite(
        ("disk | json", "disk"),
        r'\A(?:json|logfmt|unpack(?:_json|_logfmt)?|spath|decolorize|__error__ ?= ?"")\Z',
        "",
        "Lines are parsed when they are stored.",
    ),
    Rewrite(
        ("disk | grep -v tmp", 'disk -"tmp"'),
        r"\Ae?grep ((?:-[viE]+ )*)([^\s-]\S*)\Z",
        translate_other_languages.grep,
        "A phrase or msg~ searches the text.",
    ),
    Rewrite(
        ("disk | search full", "disk full"),
        r"\A(?:search (.+)|([\w.@]+:\S.*))",
        r"(\1\2)",
        "Conditions are written side by side.",
    ),
    Rewrite(
        ("| timechart span=5m count", "| stats count by bin(5m)"),
        r"\Atimechart\b(.*)",
        translate_other_languages.timechart,
        "bin() groups by time.",
    ),
    Rewrite(
        ("disk | wc -l", "disk | stats count()"),
        r"\Awc(?: -l)?\Z",
        "stats count()",
        "The stage stats counts.",
    ),
    Rewrite(
        ("| count by path", "| stats count by path"),
        r"(?i)\A(?:(?:summarize|chart) |(?=count(?:\Z| by\b)|(?:count\w*|sum|avg|mean|min|max"
        r"|p\d+)\([^()]*\)(?! ?[<>=!])))",
        "stats ",
        "Functions of groups belong to the stage stats.",
    ),
    Rewrite(
        ("| uniq by (path)", "| stats count() by (path)"),
        r"(?i)\A(?:uniq|distinct|group|facet)(?: by)? (?=[\w@(])",
        "stats count() by ",
        "The stage stats lists the different values.",
    ),
    Rewrite(
        ("| dedup path", "| sort @time desc | limit 1 by path"),
        r"\Adedup ",
        "sort @time desc | limit 1 by ",
        "limit keeps the first row of each group.",
    ),
    Rewrite(
        ("| rare path", "| stats count() as count by path | sort count | limit 10"),
        r"\Arare (.+)",
        r"stats count() as count by \1 | sort count | limit 10",
        "stats and sort find the rarest values.",
    ),
    Rewrite(
        ("| top path limit=3", "| top 3 path"),
        r"\Atop (.*?) ?limit[= ](\d+) ?(.*)",
        r"top \2 \1\3",
        "The number comes first in top.",
    ),
    Rewrite(
        ("disk | head -n 5", "disk | limit 5"),
        r"\A(?:head|take|first)(?: (?:-n ?|-)?(\d+))?\Z",
        lambda match, _: f"limit {match[1] or 10}",
        "limit keeps the first rows.",
    ),
    Rewrite(
        ("disk | tail 5", "disk | sort @time desc | limit 5"),
        r"\A(?:tail|last)(?: (?:-n ?|-)?(\d+))?\Z",
        lambda match, _: f"sort @time desc | limit {match[1] or 10}",
        "sort and limit keep the newest rows.",
    ),
    Rewrite(
        ("| eval s=took_ms/1000", "| math took_ms/1000 as s"),
        r"\A(?:eval|extend|math) (\w+) ?= ?([^=]+)\Z",
        r"math \2 as \1",
        "math computes a field.",
        # Other functions and operators may differ, and + may concatenate strings.
        ambiguous_if=r"\b(?!(?:round|floor|abs|len|lower)\()\w+\(|[\"^]|[^\W\d]\w*[ )]*\+[ (]*[^\W\d]",
    ),
    Rewrite(
        ('| rex field=path "(?P<x>a)"', '| regexp "(?P<x>a)" from path'),
        r"\Arex field=(\S+) (\S+)\Z",
        lambda match, _: f"regexp {match[2]} from {match[1]}".removesuffix(" from _raw"),
        "regexp makes fields.",
    ),
    Rewrite(
        ("| table path", "| fields path"),
        r"\A\w+(?= [^=<>!~])",
        translate_other_languages.stage_alias,
        "The stage {typed} is called {meant}.",
        ambiguous_if=r"(?i)fillnull|makecontinuous",
    ),
    Rewrite(
        ("| extract took <ms>ms", '| extract "took <ms>ms"'),
        r'(?<=\Aextract )[^"]*<\w+>[^"]*\Z',
        translate_terms.phrase,
        "A pattern goes in double quotes.",
    ),
    Rewrite(
        ("| stats by (path) count()", "| stats count() by path"),
        r"\Astats (?:by ?)?\(([^()]*)\) (.+)",
        r"stats \2 by \1",
        "by follows the functions.",
    ),
    Rewrite(
        ("| stats count() by _time:5m", "| stats count() by bin(5m)"),
        r"\b(?:_time:|_time span=|span=|time\(|(?:bin|bucket|span)\([\w@]+, ?)(\d\w+)(?:\)(?![^(]*\)))?",
        r"bin(\1)",
        "bin() groups by time.",
    ),
    Rewrite(
        ("| stats median(took_ms)", "| stats p50(took_ms)"),
        r"(?i)\b(?:median|(?:perc|pc|percentile)(\d+))\(",
        lambda match, _: f"p{match[1] or 50}(",
        "A percentile is written like p95(x).",
    ),
    Rewrite(
        ("| stats quantile(0.95, took_ms)", "| stats p95(took_ms)"),
        r"(?i)\b(?:quantile|percentile|pct)\(([\w.@]+), ?([\w.@]+)\)",
        translate_other_languages.percentile,
        "A percentile is written like p95(x).",
    ),
    Rewrite(
        ("| stats count(eval(status>499))", "| stats count() if (status>499)"),
        r"(?i)\bcount(?:\(eval\(([^()]*)\)\)|(?:_?if)?\(([^()]*[<>=][^()]*)\))",
        r"count() if (\1\2)",
        "if selects the rows of a function.",
    ),
    Rewrite(
        ("| stats dc(path)", "| stats distinct(path)"),
        r"\b\w+(?=\()",
        translate_other_languages.function_alias,
        "The function {typed} is called {meant}.",
        ambiguous_if=r"(?i)\A(?:list|array_agg|collect|stdev|std)\Z",  # They keep repeats, or are for a sample.
    ),
    Rewrite(
        ("| stats count() hits", "| stats count() as hits"),
        r"(?i)(?<=\)) (?!(?:asc|desc|count)\b)(?=\w+(?:,|\Z| by ))",
        lambda match, _: " as " if match.string.startswith("stats") else None,
        "as names a column.",
    ),
    Rewrite(
        ("| stats count by path status", "| stats count by path, status"),
        rf"(?<![\w@.])(?!{_KEYWORD}|\d)([\w@.]+(?:\([^()]*\))?) (?!{_KEYWORD})(?=[\w@])(?![^()]*\))",
        lambda match, _: f"{match[1]}, " if re.match("stats|fields|top", match.string) else None,
        "Commas separate names.",
    ),
    Rewrite(
        ("| sort by (took_ms) desc limit 5", "| sort took_ms desc | limit 5"),
        r"\Asort (?:by ?)?(?:\(([^()]+)\)|(\S+))(?= desc| limit)( desc)?(?: limit (\d+))?\Z",
        translate_other_languages.sort,
        "desc follows a name, and limit is a stage of its own.",
        ambiguous_if=r",.*\) desc",  # LogsQL reverses all the names.
    ),
)

# These rules apply to one condition. Names come late, when other spellings have become `name=value`.
CONDITIONS = (
    Rewrite(
        ("disk _time:15m", "disk"),
        rf"{_WORD_START}(?:(?:_time|since|last):|earliest=-|{_TIME}(?::\[|:? ?>=? ?)now-)"
        rf"(?P<ago>\d\w+)(?:@\w)?(?: TO (?:now|\*)\]| latest=now)?{_END}",
        translate_terms.time_range,
        "The time range is not part of a query.",
        ambiguous_if=r"\w@|\dM",  # Splunk rounds the time down, and M may be months.
    ),
    Rewrite(
        ("disk AND time > now() - interval '1 hour'", "disk"),
        rf"(?i){_WORD_START}{_TIME} ?>=? ?(?:now\(\)|current_timestamp) ?- ?(?:interval )?(?P<ago>"
        r'(?:"[^"]*"|\d\w*)(?: (?:second|minute|hour|day)s?)?)',
        translate_terms.time_range,
        "The time range is not part of a query.",
    ),
    Rewrite(
        ('path=~"/a.*"', 'path~"^(/a.*)$"'),
        rf'{_FIELD} ?=~ ?("[^"]*"|[^\s()]+)',
        translate_other_languages.label_filter,
        "~ tests a regular expression.",
    ),
    Rewrite(
        ("status <> 200", "status!=200"),
        rf"{_FIELD} ?(?:<>|!==) ?(?=\S)",
        r"\1!=",
        "!= tests for a different value.",
    ),
    Rewrite(
        ("status===502", "status=502"),
        rf'{_FIELD}=== ?(?=[\w"/])',
        r"\1=",
        "= tests for a value.",
    ),
    Rewrite(
        ("dur>1 s", "dur>1s"),
        rf"{_FIELD}([<>]=?[\d.]+) ([num]?s|sec|seconds?|min|h|(?i:[kmgt]i?b)){_END}",
        r"\1\2\3",
        "A unit follows its number without a space.",
    ),
    Rewrite(
        ("status between 500 and 599", "(status>=500 status<=599)"),
        rf"{_FIELD}((?i: not))?(?i: between (\d[\w.]*) and |=(\d+)\.\.)(\d[\w.]*){_END}",
        lambda match, _: ("-" if match[2] else "") + match.expand(r"(\1>=\3\4 \1<=\5)"),
        "A range is two comparisons.",
    ),
    Rewrite(
        ("status in (502, 504)", "status=(502, 504)"),
        rf"(?i){_START}(?P<name>{_NAME}) (?P<not>not )?in ?[(\[](?P<values>[^()\[\]]+)[)\]]",
        translate_terms.value_list,
        "A list of values follows =.",
        ambiguous_if=r"(?i)[(\[] ?select |\.\.",
    ),
    Rewrite(
        ("@shape(path)=(/a, /b/*)", "(@shape(path)=/a OR @shape(path)=/b/*)"),
        rf"{_START}(@shape\([^()]+\))(!?=)\(([^()]+)\){_END}",
        translate_terms.shape_list,
        "A shape takes no list.",
    ),
    Rewrite(
        ("path like '/a%'", "path=/a*"),
        rf'(?i){_FIELD} (not )?(i?like|contains|startswith|endswith) ("[^"]*"|%\S+)',
        translate_terms.like,
        "A phrase or a * matches a part of a text.",
    ),
    Rewrite(
        ("path is not null", "path=*"),
        rf"(?i){_FIELD} is (not )?null{_END}",
        translate_terms.null_test,
        "NAME=* tests whether a field exists.",
    ),
    Rewrite(
        ("_exists_:path", "path=*"),
        rf"{_START}(?:(?:_exists_|has):({_NAME})|(?:isnotnull|exists)\(({_NAME})\)){_END}",
        r"\1\2=*",
        "NAME=* tests whether a field exists.",
    ),
    Rewrite(
        ("+disk !tmp", "disk -tmp"),
        rf'{_WORD_START}[+!](?=[^\W\d]|["(@])',
        translate_terms.sign,
        "Every term is required, and a minus excludes one.",
    ),
    Rewrite(
        ('"customer": "globex"', 'customer="globex"'),
        rf'(?:{_START}|(?<=,))(?:\{{ ?)?"([^"]+)" ?: ?("[^"]*"|-?\d[\w.+-]*+|true|false)(?: ?\}})*+(?:,|{_END})',
        translate_terms.json_member,
        "The members of a JSON line are fields, which are tested with =.",
    ),
    Rewrite(
        ("level:error", "level=error"),
        rf"{_FIELD}( : |: ?)(?!//|:|\\(?!/))((?:range|in)?[(\[{{][^()\[\]{{}}]*[)\]}}]|/[^\s/]+/|[^\s()]+){_END}",
        translate_terms.colon,
        "A field is tested with = or a comparison, not with a colon.",
    ),
    Rewrite(
        ("connection not found", '"connection not found"'),
        rf"{_WORD_START}(?:{_PROSE}){_END}",
        translate_terms.prose,
        "Quotes find the words as one phrase. The operators are AND, OR and NOT, in capitals.",
    ),
    Rewrite(
        ("timeout or refused", "timeout OR refused"),
        r"(?<=\S )(?:[Aa]nd|[Oo]r|&&|\|\|)(?= \S)|(?<![^\s(])not(?= \S|\()",
        lambda match, _: {"&&": "AND", "||": "OR"}.get(match[0], match[0].upper()),
        "The operators are AND, OR and NOT, in capitals.",
    ),
    Rewrite(
        ("path=/a, status=502", "path=/a status=502"),
        rf"{_FIELD}([!<>]?=[^\s,;&?()]+)(?:[,;] ?|&&?)(?={_NAME}[!=<>~])",
        r"\1\2 ",
        "Conditions are separated by spaces.",
    ),
    Rewrite(
        ("status=502,504", "status=(502, 504)"),
        rf"{_START}(?P<name>{_NAME})(?P<not>!)?=(?P<values>{_VALUE}(?:[,|]+{_VALUE})+|\[{_VALUE}"
        rf"(?:, ?{_VALUE})+\]|\({_VALUE}(?:(?: OR |\|){_VALUE})+\)){_END}",
        translate_terms.value_list,
        "A list of values has parentheses and commas.",
        unless_found=True,
        ambiguous_if=r"=\d\d?,\d{3}\b|,0\d|\|(?:head|tail|sort|wc|uniq|logfmt)\b",  # It may be one number, or a stage.
    ),
    Rewrite(
        ("status=502 status=504", "status=(502, 504)"),
        rf"{_WORD_START}(?<!NOT )({_NAME})=([\w.-]+) \1=(?!\2{_END})([\w.-]+){_END}",
        r"\1=(\2, \3)",
        "A list finds any of several values.",
        unless_found=True,
        ambiguous_if=_ALWAYS,
    ),
    Rewrite(
        ("status=5xx", "status=5*"),
        rf"{_FIELD}!?=(?:{_CLASS}|\((?:\w+, )*{_CLASS}(?:, \w+)*\)){_END}",
        translate_terms.status_class,
        "A * stands for any digits.",
        unless_found=True,
    ),
    Rewrite(
        ("5xx", "status=5*"),
        rf"{_START}([2-5])(?:xx|XX){_END}(?<!, ...)",
        r"status=\1*",
        "The field status has the HTTP status.",
        unless_found=True,
    ),
    Rewrite(
        ("status:error", "level=error"),
        rf"{_START}status((?:!?=|>=)(?:{_LEVEL}|\({_LEVEL}(?:, {_LEVEL})*\))){_END}",
        translate_terms.status_as_level,
        "What Datadog calls the status is the level.",
        unless_found=True,
    ),
    Rewrite(
        ("level=50", '"level"=50'),
        rf"{_START}level(?=[!<>=]+\d+{_END})",
        '"level"',
        "In quotes, level is the field as it is stored.",
    ),
    Rewrite(
        ('path="/a*"', 'path="/a"*'),
        rf'{_FIELD}(!?=)("[^"]*"){_END}',
        translate_terms.star_outside,
        "A * is a wildcard only outside the quotes.",
        ambiguous_if=_ALWAYS,
        may_be_meant=True,
    ),
    Rewrite(
        ('*"disk full"*', '"disk full"'),
        rf'{_START}\*("[^"]*")\*?{_END}',
        r"\1",
        "A phrase matches any part of a text, without *.",
    ),
    Rewrite(
        ('client=ip("10.0.0.0/8")', 'client="10.0.0.0/8"'),
        r'(?<==)ip\(("[^"]*")\)',
        r"\1",
        "A network needs no function.",
    ),
    Rewrite(
        ("/time.*out/", 'msg~"time.*out"'),
        rf'{_START}(?:/(?=[^/]*(?:[|+\\\[]|\.[*?]))([^/"]+)/|(\w+(?:(?:\.[*+]|\|)\w+)+)|~"([^"]*)"){_END}',
        lambda match, _: "msg~" + quote_masking.regex(match.expand(r"\1\2\3")),
        "msg~ searches for a regular expression.",
        ambiguous_if=r"\A/.*[<@&~#]|\|(?:head|tail|sort|wc|uniq|grep|logfmt)\b",  # an operator of Lucene, or a stage
    ),
    Rewrite(
        ("timeout~ disk^2", "timeout disk"),
        rf"{_START}([a-zA-Z]{{3,}})(?:~|\^[\d.]+){_END}",
        r"\1",
        "A search is neither fuzzy nor ranked, as in Lucene.",
        ambiguous_if="~",
    ),
    Rewrite(
        ("index=main disk", "disk"),
        rf"{_WORD_START}index=([^\s()\d][^\s()]*)",
        translate_terms.without_index,
        "A search needs no index.",
        needs_log=True,
    ),
    Rewrite(
        ("service=nginx", "@service=nginx"),
        rf"{_FIELD}(!?)([=~](?:\([^()]*\)|[^\s()]+))",
        translate_terms.source,
        "{meant} finds more, because messages name their service and host in several ways.",
        needs_log=True,
    ),
    Rewrite(
        ("@service=nextcloud", "collector.service=nextcloud"),
        SERVICE_TERM,
        translate_terms.log_of_program,
        "No line has {typed}, because the lines of that program name other services. {meant} selects them.",
        needs_log=True,
    ),
    Rewrite(
        ("@service=ngnix", "@service=nginx"),
        rf'(?:(?<={_WORD_START}@service=)|(?<={_WORD_START}service=))(?:[\w.-]++|"[^"]+"){_END}',
        translate_terms.existing_service,
        "No service is called {typed}. Did you mean {meant}?",
        needs_log=True,
    ),
    Rewrite(
        ("exit rhost=10.0.0.7", 'exit "rhost=10.0.0.7"'),
        rf"{_FIELD}=[^\s()*]+{_END}",
        translate_terms.pair_in_text,
        "Messages have {typed} only in their text, so quote it.",
        needs_log=True,
    ),
    Rewrite(
        ("staus>=500", "status>=500"),
        rf"{_START}{_NAME}(?=[=~<>]|![=~])",
        translate_terms.existing_field,
        "No message has a field {typed}. Did you mean {meant}?",
        needs_log=True,
    ),
    Rewrite(
        ("took_us>5000", "took_ms>5"),
        rf"{_FIELD}([<>]=?)(\d[\w.]*){_END}",
        translate_terms.in_other_duration,
        "The messages have their duration in another field and unit, so {typed} is {meant}.",
        needs_log=True,
    ),
    Rewrite(
        ("msg=disk", "disk"),
        rf'{_START}msg=("[^"]+"|\w+){_END}',
        r"\1",
        "msg= compares the whole text, and a word or a phrase finds a part.",
        unless_found=True,
        ambiguous_if=_ALWAYS,
    ),
    Rewrite(
        ("took_ms>1s", "took_ms>1000"),
        rf"{_FIELD}([<>]=?)([\d.]+[^\W\de][\w.]*){_END}",
        translate_terms.in_unit_of_field,
        "The field has plain numbers, so {typed} is {meant}.",
        may_be_meant=True,
    ),
)

# These rules apply to the names that a stage reads, and those in `by`, `group` and `of`.
COLUMNS = (
    Rewrite(
        ("| top service", "| top @service"),
        rf"{_COLUMN_START}(?:service|host){_COLUMN_END}",
        translate_terms.source_column,
        "{meant} finds more, because messages name their {typed} in several ways.",
        may_be_meant=True,
    ),
    Rewrite(
        ("| top staus", "| top status"),
        rf"{_COLUMN_START}(?!{_KEYWORD})@?[^\W\d][\w.]*+{_COLUMN_END}",
        translate_terms.existing_column,
        "No message has a field {typed}. Did you mean {meant}?",
        may_be_meant=True,
    ),
)

# This explanation depends on how the parser reads the result, and not on a pattern.
NEEDS_TABLE = "This is a table query, for the page, threefold query and /v1/table."
