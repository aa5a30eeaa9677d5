"""Finds the values of given names in text of any syntax, so that they can be masked.

Examples are `name=value`, `name: value`, `--name value` and `<name>value`. `Names` finds a name with its *sign* (such
as `=` or `:`), and `value_after` decides where its value starts and ends. That end is a guess. When in doubt, the value
is taken to be longer, because no part of a secret may remain.

Repetitions are possessive (`*+`, `++`), atomic (`(?>...)`) or bounded, so that no text takes quadratic time.
"""

import re
from collections.abc import Iterator, Sequence
from functools import lru_cache

from common.text.lazy_regex import lazy_regex
from facade.ingest.filters import harmless_secret_like_names

SCHEME = lazy_regex(r"(?i:bearer|basic|digest|token|negotiate|ntlm|apikey)[ +]++")  # before the credentials in a header
_CREDENTIALS = lazy_regex(rf"{SCHEME.pattern}(?![a-z]{{1,12}}(?!\S))")  # but not `token expired`

_CLOSERS = ",;)]}\"'\\"  # at the end of an unquoted value, they belong to the text around it
_PREFIX_CHARACTERS = 200  # before a value, in which _SOURCE_OF_LINE is searched

# Parts of the expressions below.
_QUOTE = "[\"']"
_KEY = r"[\w.-]{1,64}"  # any name, masked or not
_PARENTS = r"(?:[\w-]{1,64}+\.){0,8}"  # `db.` of `db.password`
_PAIR = rf"{_KEY}=[^\s=]"
_COMPARISON = r"[!=]={1,2}(?=[ \"'])"  # in `a==b`, the second sign may be a part of the value
_SIGN = rf"[ \t]*+(?:=>|->(?= )|:=|{_COMPARISON}|=|:(?!:))[ \t]*+"
# PHP's var_dump prints a value on the line below `["name"]=>`, or below `["name":"User":private]=>`.
_DUMP_SIGN = r"""["'](?::"[^"]{1,200}")?(?::\w++)?[\] ]=>\r?\n[ \t]*+&?"""
_DUMPED_OBJECT = r"(?:array|object\([^)]{1,200}\)#\d++ )\(\d++\) (?=\{)"

# What may stand between the sign and the value.
LEAD_IN = lazy_regex(
    r"""(?:[\w.]{1,64}+\(){1,3}(?=b?["'].{0,256}?["'][,)])  # Some("x"), SecretStr('x')
    | \[\]\w++(?=\{)              # []string{"x"} of Go
    | string\(\d++\)[ ](?=")      # string(1) "x" of PHP
    | rejected[ ]value[ ](?=\[)   # field 'password': rejected value [x] of Spring
    | string[ ]=[ ](?=["'`])      # password: string = "x" of TypeScript
    | (?:process|import\.meta)\.env\.\w++[ ](?:\|\||\?\?)[ ](?=["'`])  # process.env.PASSWORD || "x"
    | (?<=\)=)\(                  # Key (password)=(x) of Postgres
    """,
    re.VERBOSE,
)

# The kinds of values. Each matches from the start of a value to its end.
QUOTED = lazy_regex(
    r"""[buNE]?(?P<quote>["'`])  # the letters are prefixes of Python and SQL
    (?P<value>(?>(?:
        [^"'`\\]++
        | \\.?                                # an escape
        | (?!(?P=quote)).                     # another kind of quote
        | (?P=quote){2}(?![\s,;)\]}]|\Z)      # doubled, as in SQL; but not the end of two nested strings
        | (?P=quote)\w                        # a quote that the program has not escaped
        | (?P=quote)\n[ ]++b?(?P=quote)(?![^"'`\n]*+.[ ]*+[:=])  # pprint wraps a long string; a name is not part of it
    )*))""",
    re.DOTALL | re.VERBOSE,
)
_NEXT_PARAMETER = r"(?:&amp;|[&,;])[\w.%\[\]-]{1,64}="  # `&next=`
_NEXT_STRING = r'\\{0,8}",\\{0,8}"'  # `","` of JSON, at any depth of escapes
_WORD = lazy_regex(rf"(?:{SCHEME.pattern})?(?>(?:(?!{_NEXT_PARAMETER}|{_NEXT_STRING})\S)*)")  # `password=x`
_ATTRIBUTE = lazy_regex(rf"[^=\r\n]{{1,256}}?(?=, {_KEY}(?:=| ->)|[)\]}}](?![^\s,]))")  # `User(password=x y, n=1)`
_MEMBER = lazy_regex(r"[^\s,\]}]*+")  # `{'password': 123}`
# A pair after a comma or a semicolon does not end a phrase, because a cookie consists of such pairs.
_END_OF_PHRASE = rf"[,;]? [\w-]{{1,64}}: |(?<![,;]) {_PAIR}"
_PHRASE = lazy_regex(rf"(?>(?:(?!{_END_OF_PHRASE})[^\r\n])*)")  # `password: x y`
_PHRASE_IN_QUOTES = lazy_regex(rf"(?>(?:(?!{_END_OF_PHRASE}|' )[^\r\n])*)")  # `curl -H 'Password: x y' URL`
_YAML_BLOCK = lazy_regex(r"[|>][-+]?(?:[\r\n]++[ \t][^\r\n]*+)++")  # `password: |` and the indented lines below it
_ELEMENT = lazy_regex(r"<!\[CDATA\[.*?(?:\]\]>|\Z)|[^<]*+", re.DOTALL)  # `<password>x y</password>`
_FORM_PART = lazy_regex(r"(?>(?:(?!\r?\n--).)*)", re.DOTALL)  # up to the next boundary of a multipart body
_DUMPED = lazy_regex(rf'string\((?P<bytes>\d{{1,9}})\) "|(?:int|float)\((?P<number>[^)\n]*+)|{_DUMPED_OBJECT}')
_OPENING = lazy_regex(r"""(?:[\w.]{1,64}+\(){0,3}[buNE]?["'`]|[\[{]""")  # of a value that may contain blanks
_FIRST_WORD = lazy_regex(r"[\w-]++ ++")
_BRACKET_OR_STRING = lazy_regex(
    r"""[\[{] | [\]}]
    | "(?>(?:[^"\\]++|\\.)*)"?
    | (?<=[\[{ ,])'(?>(?:[^'\\]++|\\.)*)'?  # elsewhere it is an apostrophe
    """,
    re.DOTALL | re.VERBOSE,
)

# What shows that a name has no value.
_ESCAPED_QUOTE = lazy_regex(rf"\\{{1,8}}{_QUOTE}|\\{{9}}")
_NEXT_PAIR = lazy_regex(_PAIR)
_END_OF_STRING = lazy_regex(rf'"(?: {_PAIR}|\Z)')
_EXCEPTION = lazy_regex(r"[A-Z]\w*(?:Exception|Error): ")
_SOURCE_OF_LINE = lazy_regex(
    r"""(?: :\d\d\S*+[ ]\S++[ ][\w./-]++\[\d{2,}\]  # `04:00:00 web token-service[12]` of syslog
    | \][ ](?:\w++\.)++[A-Z]\w*+[ ]++               # `[main] a.TokenService ` of Spring
    ):[ ]++\Z""",
    re.VERBOSE,
)


def name_expression(name: str) -> str:
    """The regular expression, also for RE2, that matches the spellings of a name that shippers make of it."""
    spellings = {"*": r"[\w-]{0,64}", "-": "[-_]?", "_": "[-_]?", ".": r"(?:[._]|\]?\[)"}
    return "".join(spellings.get(character) or re.escape(character) for character in name)


class Names:
    """The names of masked fields. Case is ignored, and a name also stands for the members of nested objects.

    With `only_keys`, the name of a logger and the end of a path have no value.
    """

    def __init__(self, names: Sequence[str], *, only_keys: bool = False) -> None:
        self._is_empty = not names
        self._only_keys = only_keys

        # `_at_end` finds a masked word at the end of a name, such as `db.password`.
        endings = "|".join(name_expression(name.strip("*")) for name in names)
        self._at_end = re.compile(rf"(?:{endings})\W*+\Z", re.IGNORECASE)

        # The other expressions find a whole name: in a dotted path, in running text, and as a string in a list. Without
        # names, `(?!)` never matches.
        choices = "|".join(map(name_expression, names)) or "(?!)"
        name = rf"(?:{choices})(?:_\d++|_extracted){{0,8}}"  # we add these suffixes to a repeated name
        self._in_path = re.compile(rf"(?:\A|[.\[]){name}(?:\Z|[.\[\]])", re.IGNORECASE)
        self._in_text = re.compile(name_in_text(name), re.IGNORECASE)
        self._in_list = re.compile(quoted_name_regex(name), re.IGNORECASE)

        # For a dotted name such as `user.email`: an expression that finds `user: {`, and the names to search inside.
        self._nested = [_nested(*name.split(".", 1)) for name in names if "." in name]
        self.has = lru_cache(maxsize=1_024)(self._has)

    def _has(self, path: str) -> bool:
        """True if the field with a dotted name is masked."""
        return bool(self._in_path.search(path))

    def values_in(self, text: str) -> Iterator[tuple[int, int, int]]:
        """Yield (start of the name, start of the value, end of the value) for each masked name in a text."""
        if self._is_empty:
            return
        yield from self._values_after_names(text)

        # Names that are strings themselves, as in `("password", "x")`.
        for listed in self._in_list.finditer(text):
            quoted = QUOTED.match(text, listed.end())
            if quoted and quoted["value"]:
                yield listed.start(), *quoted.span("value")

        # Dotted names: `user.email` is searched as `email` between the brackets that follow `user`.
        for parent, members in self._nested:
            position = 0
            while name := parent.search(text, position):
                opening = name.end()
                position = _end_of_brackets(text, opening)
                for _, start, end in members.values_in(text[opening:position]):
                    yield name.start(), opening + start, opening + end

    def _values_after_names(self, text: str) -> Iterator[tuple[int, int, int]]:
        """Like `values_in`, but only for names that directly precede their value, as in `password=x`.

        The search continues inside each value, because that may contain another name: `token=7,password: x`. To stay
        linear, it remembers where the last values ended, and skips the names that they cover. A name is *plain* unless
        it begins inside a value or has a member after it, as in `password.new=x`.
        """
        position = 0
        value_end = 0  # of the last value after a plain name
        other_end = 0  # of the last value after any other name
        while name := self._in_text.search(text, position):
            # Go on at the member if there is one, since that may be a masked name itself.
            position = name.start("member") if name["member"] else name.end()
            is_plain = not name["member"] and name.start() >= value_end

            # Skip a name inside a value that was already yielded, unless its own value may reach beyond that one,
            # because it begins with a quote, a bracket or an XML tag.
            may_end_later = name["element"] or _OPENING.match(text, name.end(), value_end)
            is_covered = name.end() <= value_end and not may_end_later
            if is_covered or (not is_plain and name.end() < other_end):
                continue  # Reading the value of each name within a value would take quadratic time.

            # The name of a logger or the end of a path has no value, as in `POST /oauth/token: 502`.
            if self._only_keys and not self._is_key(name):
                continue

            start, end = var_dump_value_span(text, name.end()) if name["dump"] else value_after(name, text)
            if start < end:
                name_start = name.start()
                if name["quote"] or name["element"] or name["dump"]:  # The opening quote or `<` belongs to the name.
                    name_start = max(name_start - 1, 0)
                yield name_start, start, end
            if is_plain:
                value_end = end
            else:
                other_end = end

    def _is_key(self, name: re.Match[str]) -> bool:
        """Check whether a matched name has a value, rather than being the end of a path or the name of a logger."""
        # Whatever the name looks like, `Bearer x` after it is a value.
        if _CREDENTIALS.match(name.string, name.end()):
            return True
        ends_with_key = bool(self._at_end.search(name[0]))
        return not harmless_secret_like_names.ends_path(name) and not harmless_secret_like_names.names_logger(
            name, ends_with_key=ends_with_key
        )


def name_in_text(name: str) -> str:
    """Build a regular expression that matches `name` at the start of a word, up to where its value begins.

    `name` is itself an expression. Named groups (`dump`, `sign`, `element`, `form_part`) tell which syntax matched.
    """
    index = r"\[\d*+\]|\]|\)(?==\()"  # `password[0]`, `user[password]`, and `Key (password)=(x)` of Postgres
    # `password.new=x`. Before a colon, such a name may be a file or a logger.
    member = r"(?P<member>(?:\.[\w-]{1,64}+){1,8}+)(?==)"
    attributes = r"""(?: [\w:-]++=(?:"[^"<>]*+"|'[^'<>]*+'))*+"""
    # A dotted name in angle brackets may also be a type, as in `List<auth.Token>`, which has no closing tag.
    in_tag = r"(?:(?<![\w:][<:])|(?=[^<]{1,4096}+</))"
    headers = r"(?:\r?\nContent-[^\r\n]*+){0,4}"
    syntaxes = (
        rf"{name}(?P<dump>{_DUMP_SIGN})",
        rf"""{name}(?:{index}|{member})?(?P<quote>["'`]\]?)?(?P<sign>{_SIGN})""",  # password=x, env['password'] = x
        rf"--{_PARENTS}{name}[ \t]++(?!-)",  # --password x, --db.password x
        rf"{name} ++(?=(?-i:[EN])?{_QUOTE}[^\s,)\]}}])",  # PASSWORD 'x'
        rf"(?<=[<:])(?:{in_tag}{_PARENTS})?{name}(?P<element>{attributes}>)",  # <password>x, <db.password>x
        rf'(?<=name="){name}(?P<form_part>"{headers}\r?\n\r?\n)',  # name="password", an empty line, and x
    )
    return rf"(?<!\w)(?<!\w-)(?:{'|'.join(syntaxes)})"


def quoted_name_regex(name_regex: str) -> str:
    """Build a regular expression for a name that is a quoted string, as in `("password", "x")`.

    A match ends just before the quoted string that is the value.
    """
    quoted_name = f"{_QUOTE}{name_regex}{_QUOTE}"
    last_string = r"""b?(?:"[^"]*+"|'[^']*+')\s*+[\])]"""
    credentials = rf"{SCHEME.pattern}|{_PAIR}"  # of the headers Authorization and Cookie
    name_label = rf"{_QUOTE}?(?:name|key){_QUOTE}?{_SIGN}"
    value_label = rf"{_QUOTE}?value{_QUOTE}?{_SIGN}"
    # In a longer list, the next string may be an unrelated item. So it counts as a value only if it ends a pair, looks
    # like credentials, or follows an option without being one itself.
    syntaxes = (
        rf"[\[(]\s*+b?{quoted_name},\s*+(?={last_string})",  # ("password", "x")
        rf"[\[,]\s*+{quoted_name},\s*+(?={_QUOTE}(?:{credentials}))",  # [..., "authorization", "Bearer x", ...]
        rf"[\[,]\s*+{_QUOTE}--{_PARENTS}{name_regex}{_QUOTE},\s*+(?={_QUOTE}[^-])",  # ["--password", "x"]
        rf"[{{, ]{name_label}{quoted_name},?\s*+{value_label}(?={_QUOTE})",  # {"name": "password", "value": "x"}
    )
    return "|".join(syntaxes)


def _nested(parent: str, member: str) -> tuple[re.Pattern[str], Names]:
    """For an object that is not JSON, such as `'user': {'email': 'x'}`: what precedes its brace, and its names."""
    sign = rf"{_QUOTE}?{_SIGN}(?=[\[{{])|{_DUMP_SIGN}{_DUMPED_OBJECT}"
    return re.compile(rf"(?<!\w){name_expression(parent)}(?:{sign})", re.IGNORECASE), Names([member])


def value_after(name_match: re.Match[str], text: str) -> tuple[int, int]:
    """Return the start and end of the value that follows a name, such as `x` in `password=x` or `password="x"`.

    `name_match` is a match of the expression from `name_in_text`. The range is empty if there is no value.
    """
    start = name_match.end()

    # The named groups tell the syntax: XML's `<password>x</password>`, or a part of a multipart form.
    if name_match["element"]:
        return start, end_of(_ELEMENT, text, start)
    if name_match["form_part"]:
        return start, end_of(_FORM_PART, text, start)
    if has_no_value(name_match, text):
        return start, start

    # Skip a wrapper before the value, such as `Some(` in `Some("x")`.
    start = end_of(LEAD_IN, text, start)
    if quoted := QUOTED.match(text, start):
        return quoted.span("value")
    # A value such as `\"x\"` is left for a later search, which runs after the backslash escapes have been decoded.
    if _ESCAPED_QUOTE.match(text, start):
        return start, start
    return start, _end_of_unquoted(name_match, text, start)


def var_dump_value_span(text: str, start: int) -> tuple[int, int]:
    """Return the start and end of a value in the output of PHP's `var_dump`, such as `string(3) "abc"`.

    That format escapes nothing in a string, but gives its length in bytes. The range is empty if there is no such
    value.
    """
    dumped = _DUMPED.match(text, start)
    if not dumped:
        return start, start
    if dumped["number"] is not None:
        return dumped.span("number")

    # Without a length, the value is an array or an object, which ends with its brackets.
    start = dumped.end()
    if not dumped["bytes"]:
        return start, _end_of_brackets(text, start)

    # The length is in bytes, so cut the encoded text to find how many characters the string has.
    byte_count = int(dumped["bytes"])
    encoded = text[start : start + byte_count].encode(errors="replace")
    character_count = len(encoded[:byte_count].decode(errors="ignore"))
    # The closing quote normally follows at once. It comes later if the log has another encoding or other line ends.
    closing_quote = text.find('"', start + character_count)
    return start, closing_quote if closing_quote >= 0 else len(text)


def has_no_value(name_match: re.Match[str], text: str) -> bool:
    """Check whether the text after a name and its `=` or `:` is something other than the name's value.

    For example, in `password= user=ada` the password is empty, and `user=ada` must not be masked.
    """
    start = name_match.end()
    separator = name_match["sign"] or ""  # the `=` or `:` with the spaces around it

    if name_match["quote"]:  # A quoted name, as in `"password": x`, always has a value.
        return False
    if separator.startswith("= "):  # `password= user=ada`, `GET /?password= HTTP/1.1`
        return bool(_NEXT_PAIR.match(text, start)) or text.startswith("HTTP/", start)
    if ":" not in separator:
        return False
    return bool(
        _END_OF_STRING.match(text, start)  # `msg="wrong password:" user=ada`
        or _EXCEPTION.fullmatch(name_match[0])  # `InvalidPasswordException: too short`
        # The name is the program or the logger in the line's prefix, as in `token-service[12]: started`.
        or _SOURCE_OF_LINE.search(text, max(start - _PREFIX_CHARACTERS, 0), start)
    )


def _end_of_unquoted(name: re.Match[str], text: str, start: int) -> int:
    """Return where an unquoted value that begins at `start` ends, judging by the syntax around its name.

    After `name: ` the value may be a phrase of several words. After `name=` it is usually one word. Closing punctuation
    at its end is left out.
    """
    sign = name["sign"] or ""
    before = text[max(name.start() - 2, 0) : name.start()]
    # A list or an object is a part of the value, whatever it contains.
    after_brackets = _end_of_brackets(text, start) if text.startswith(("[", "{"), start) else start

    # Choose the end by the syntax: a member of an object after a quoted name, a phrase after `name: `, or else a word.
    if name["quote"]:
        return end_of(_MEMBER, text, after_brackets)
    if sign.strip() == ":" and sign.endswith((" ", "\t")):
        end = _end_of_phrase(name, text, after_brackets, before)
    else:
        end = end_of(_WORD, text, after_brackets)
        if before.endswith((", ", "(", "{")):  # an attribute in the `repr` of an object may have blanks
            end = max(end, end_of(_ATTRIBUTE, text, after_brackets))

    # Leave out trailing punctuation such as `),`, which belongs to the surrounding text.
    without_closers = after_brackets + len(text[after_brackets:end].rstrip(_CLOSERS))
    return max(without_closers, min(start + 1, end))  # a value that consists of closers keeps its first character


def _end_of_phrase(name: re.Match[str], text: str, start: int, before: str) -> int:
    """Return the end of a value after `name: `, which may have several words. `before` precedes the name."""
    if block := _YAML_BLOCK.match(text, start):
        return block.end()
    if "auth" in name[0].lower():  # the pair after a scheme belongs to it, as in `Digest username="a"`
        start = end_of(_FIRST_WORD, text, start)
    return end_of(_PHRASE_IN_QUOTES if before.endswith("'") else _PHRASE, text, start)


def end_of(pattern: re.Pattern[str], text: str, start: int) -> int:
    """Return the position at which a match of `pattern` at `start` ends, or `start` if it does not match there."""
    match = pattern.match(text, start)
    return match.end() if match else start


def _end_of_brackets(text: str, start: int) -> int:
    """The position after the bracket that closes the one at `start`, or else the end of the text."""
    depth = 0
    for token in _BRACKET_OR_STRING.finditer(text, start):
        if token[0] in ("[", "{"):
            depth += 1
        elif token[0] in ("]", "}"):
            depth -= 1
        if not depth:
            return token.end()
    return len(text)
