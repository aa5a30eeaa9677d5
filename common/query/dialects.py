"""Recognises a query in LogQL, SQL or Lucene, and says how to write it here, whether it can be parsed or not.

A filter is translated only if all of it is understood. Otherwise the hint has a general example.
"""

import functools
import re
from collections.abc import Callable, Sequence

CHARACTERS = 500  # only so much of a query is examined, and a longer one is not translated

_Rules = Sequence[tuple[str, str | Callable[[re.Match[str]], str]]]  # for each token, its translation

_NAME = r"(@?[^\W\d][\w.-]*+)"
_STRING = r'"(?:[^"\\]|\\.)*+"'
_AMOUNT = r"(-?[0-9][\w.]*+)"
_TABLE = "For a table, give threefold query or /v1/table a query such as level=error | stats count() as n by host."

_LOGQL = r'(?:^|\()\s*\{\s*[\w.]+\s*(?:=~?|![=~])\s*["`]|(?:^|\s)\|[=~]\s*["`]|_over_time\s*\(\s*\{'
_LOGQL_RULES: _Rules = (
    (r"[{},]|\|\s*(?:json|logfmt)(?=\s*(?:\||$))", ""),
    (rf'(?:\|\s*)?{_NAME}\s*(?:=|(!))~\s*"([^"\\]*)"', r'\1\2~"^(\3)$"'),
    (rf'(?:\|\s*)?{_NAME}\s*(!?=)\s*(?:"([\w.-]+)"|(?!"")({_STRING}))', r"\1\2\3\4"),
    (rf"\|\s*{_NAME}\s*=?([<>!]=|[<>=])\s*{_AMOUNT}", r"\1\2\3"),
    (rf"\|=\s*({_STRING})", r"\1"),
    (rf"!=\s*({_STRING})", r"-\1"),
    (r'(?:\||(!))~\s*("[^"\\]*")', r"msg\1~\2"),
)

_SQL = (
    r"(?is)^\s*select\s+(?:\*|\w+\(|.*\sfrom\s)|^\s*where\s+[\w.]+\s*[=<>!]|\si?like\s+'|\w\s*(?:!?=|<>)\s*'"
    r"|(?-i:\sIS (?:NOT )?NULL\b|\sBETWEEN\s.*\sAND\s|\s(?:GROUP|ORDER) BY\s|\sI?LIKE\s+\")|\sin\s*\('"
    r"|^\s*with\s+\w+\s+as\s*\(|^\s*[\w.]+\s+between\s+[0-9]+\s+and\s+[0-9]"
)
_SQL_RULES: _Rules = (
    (r"^select\s+\*\s+from\s+[\w.]+\s+where\b|^where\b|and\b|;$", ""),
    (r"(?:or|not)\b|[()]", lambda token: token[0].upper()),
    (r"(?:msg|message)\s+i?like\s+'%([^'%_\"\\]+)%'", r'"\1"'),
    (rf"{_NAME}\s+i?like\s+'([a-z0-9%./-]+)'", lambda token: f"{token[1]}={token[2].replace('%', '*')}"),
    (rf"{_NAME}\s*(!?=)\s*'([\w./-]+)'", r"\1\2\3"),
    (rf"{_NAME}\s*(!?=)\s*'([^'\"\\]*)'", r'\1\2"\3"'),
    (rf"{_NAME}\s*([<>!]=|[<>=])\s*{_AMOUNT}", r"\1\2\3"),
    (rf"{_NAME}\s+between\s+{_AMOUNT}\s+and\s+{_AMOUNT}", r"(\1>=\2 \1<=\3)"),
    (rf"{_NAME}\s+is\s+not\s+null\b", r"\1=*"),
    (rf"{_NAME}\s+is\s+null\b", r"-\1=*"),
)

_LUCENE = r'\w:\s?[\[{]\S+ TO |(?<![^\s(+-])[^\W\d][\w.]*(?::\(|\s:\s*")|[\w"]~(?![^\s)])|[a-z")]\^[0-9.]+(?![^\s)])'
_KIBANA = r"[\w.]+ ?: \S+(?: (?:AND|OR|and|or) [\w.]+ ?: \S+)+"  # a single `error: timeout` may be a pasted text
_LUCENE_RULES: _Rules = (
    (rf"(?-i:AND|OR|NOT)\b|[()]|{_STRING}", r"\g<0>"),
    (rf"{_NAME}:\[{_AMOUNT} TO {_AMOUNT}\]", r"(\1>=\2 \1<=\3)"),
    (rf"{_NAME}:\[{_AMOUNT} TO \*\]", r"\1>=\2"),
    (rf"{_NAME}:\[\* TO {_AMOUNT}\]", r"\1<=\2"),
    (
        rf"{_NAME}:\(([\w.*-]+(?: OR [\w.*-]+)*)\)",
        lambda token: f"({' OR '.join(f'{token[1]}={value}' for value in token[2].split()[::2])})",
    ),
    (rf"(?:msg|message)\s*:\s*({_STRING}|[\w.*-]+)", r"\1"),
    (rf"(?!_){_NAME}\s*:\s*({_STRING}|[\w.*-]+)", r"\1=\2"),
)


@functools.lru_cache(maxsize=64)
def hint(query: str) -> str:
    """The hint for a query in another language; "" for any other. Text in double quotes is meant as it is."""
    outside = re.sub(r'"(?:[^"\\]|\\.)*+"?', '""', query[:CHARACTERS])
    outside = re.sub(r'(?<=\w)~[^\s")]\S*', '~""', outside)  # and so is a regular expression
    if re.search(_LOGQL, outside):
        ours = _translated(query, _LOGQL_RULES) or 'app=web "timeout" status>=500'
        advice = f"This looks like LogQL. Write conditions side by side, without braces or pipes, such as {ours}"
        return f"{advice}. {_TABLE}" if re.search(r"\[\w+\]", outside) else advice
    if re.search(_SQL, outside):
        ours = _translated(query, _SQL_RULES) or 'host="web 1" status>=500'
        advice = f"This looks like SQL. Quote it to search for this text, or write conditions such as {ours}"
        return f"{advice}. {_TABLE}" if re.search(r"(?i)\w\(|\b(?:group by|distinct)\b", outside) else advice
    if re.search(_LUCENE, outside) or re.fullmatch(_KIBANA, outside):
        ours = _translated(query, _LUCENE_RULES) or "(host=web OR host=db) status>=400 status<500 time*t"
        return f"This looks like Lucene. Write conditions such as {ours}"
    return ""


def _translated(query: str, rules: _Rules) -> str:
    """The query with each token replaced by the first rule that fits; "" if none fits somewhere."""
    query, position, words = query.strip(), 0, []
    while position < len(query) <= CHARACTERS:
        for pattern, ours in rules:
            if token := re.compile(rf"(?i)(?:{pattern})\s*").match(query, position):
                words.append((token.expand(ours) if isinstance(ours, str) else ours(token)).strip())
                position = token.end()
                break
        else:
            return ""
    return " ".join(filter(None, words))
