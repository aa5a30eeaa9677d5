"""Random table queries, each with its answer computed row by row. It shares no code with the parser or the engine."""

import json
import math
import operator
import re
from collections import Counter
from datetime import UTC, datetime
from decimal import Decimal

LONG = "x" * 1_500
LEVELS = {"info": "info", "WARNING": "warn", "ERROR": "error"}
VALUES = {
    "host": ["web-1", "Web-1", "web-2", "é", "", "a'\"\\\0;--", LONG + "a", LONG + "b", "10", "9", True],
    "status": [200, "200", 404, 500, 200.0],
    "took": [0, 1, 2, 7, 0.1, 0.25, -2.5, 1000, "12", " 3 ", "1e2", "slow", "", "nan", "inf", "0x10", "1_0", False],
    "dur": ["250ms", "2m3s", "1.5s", 4, "soon", "1KiB"],
    "size": ["1.5 KiB", "2MB", 512, "big", "3s"],
    "level": list(LEVELS),
}
UNITS = {
    "seconds(dur)": ("dur", {"250ms": 0.25, "2m3s": 123, "1.5s": 1.5}),
    "bytes(size)": ("size", {"1.5 KiB": 1_536, "2MB": 2_000_000, "512": 512}),
}
FILTERS = {
    "status>=404": lambda row: float(row.get("status", 0)) >= 404,
    "host=web-*": lambda row: (row.get("host") or "").lower().startswith("web-"),
    "level>=warn": lambda row: row.get("level") in ("warn", "error"),
    "-took=*": lambda row: row.get("took") is None,
    "(disk OR status=500)": lambda row: "disk" in row["msg"] or row.get("status") == "500",
    "@topic=audit": lambda row: row["@topic"] == "audit",
    "nowhere": lambda _: False,
}
ARITHMETIC = {"+": operator.add, "-": operator.sub, "*": operator.mul, "/": operator.truediv, "%": math.fmod}
RELATIONS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge, "=": operator.eq}
OF_VALUES = {"first": lambda values: values[0], "last": lambda values: values[-1]}
OF_NUMBERS = {
    "sum": lambda numbers: float(sum(Decimal(repr(number)) for number in numbers)),
    "mean": lambda numbers: float(sum(Decimal(repr(number)) for number in numbers) / len(numbers)),
    "min": min,
    "max": max,
    "p0": min,
    "p50": lambda numbers: sorted(numbers)[(len(numbers) - 1) // 2],
    "p90": lambda numbers: sorted(numbers)[(9 * len(numbers) - 1) // 10],
}


def random_content(chance):
    """The text and the fields of a message."""
    fields = {name: chance.choice(values) for name, values in VALUES.items() if chance.random() < 0.8}
    return chance.choice(["disk full", "started", f"waited {chance.randrange(20)}ms"]), fields


def row_of(time_ms, text, fields, topic):
    row = {name: value if isinstance(value, str) else json.dumps(value) for name, value in fields.items()}
    return row | {"level": LEVELS.get(row.get("level")), "msg": text, "@time": time_ms, "@topic": topic or "default"}


def _number(cell):
    if isinstance(cell, str):
        return float(cell) if re.fullmatch(r" *-?\d+(\.\d+)?(e\d)? *", cell) else None
    return cell


def _sorted(rows, name, *, descending=False):
    def key(row):
        number = _number(row[name])
        return number is None, number or 0, row[name]

    present = sorted((row for row in rows if row.get(name) is not None), key=key, reverse=descending)
    return present + [row for row in rows if row.get(name) is None]


class RandomTable:
    """A `query` with its `step_ms`, and the `columns`, `rows` and `skipped` values for rows in the order of ids."""

    def __init__(self, chance, rows):
        self._chance, self._rows, self._names = chance, rows, (f"c{number}" for number in range(99))
        self.query, self.skipped, self.step_ms = "", Counter(), chance.choice([0, 0, 0, 250, 60_000])
        self.columns = [*VALUES, *UNITS, "msg", "@topic", "missing"]
        self._numeric, self._is_grouped = set(UNITS), False
        self._rounded = set()  # columns whose sums may have more digits than are added exactly
        for stage in (self._where, self._extract, self._math, self._rename, self._where):
            if chance.random() < 0.3:
                stage()
        on_rows = [self._math, self._where, self._sort, self._limit, self._rename, self._lower]
        for stage in chance.choices(on_rows, k=chance.choice([0, 0, 4])):
            stage()
        if self.step_ms or chance.random() < 0.7:
            self._stats()
        else:
            self._fields()
        for stage in chance.choices([*on_rows, self._stats], k=4):
            if chance.random() < 0.5:
                stage()
        self.rows = [[row.get(name) for name in self.columns] for row in self._rows]
        if self.step_ms:
            self.columns = ["@time", *self.columns]
            for cells, row in zip(self.rows, self._rows, strict=True):
                time = datetime.fromtimestamp(row["@time"] / 1_000, UTC)
                cells.insert(0, time.isoformat(timespec="milliseconds").replace("+00:00", "Z"))
        self.skipped = dict(+self.skipped)

    def _read(self, row, source, *, as_number=False):
        """A cell, and whether it is skipped."""
        field, known = UNITS.get(source, (source, None))
        cell = row.get(field)
        read = known.get(cell) if known else _number(cell) if as_number else cell
        return read, read is None and cell is not None

    def _source(self):
        likely = [name for name in self.columns if name in self._numeric or name in ("took", "status", "ms")]
        return self._chance.choice(self.columns + 2 * likely)

    def _condition(self):
        chance, numeric = self._chance, sorted(self._numeric.intersection(self.columns) - set(UNITS))
        if numeric and chance.random() < 0.6:
            name, sign, bound = chance.choice(numeric), chance.choice(list(RELATIONS)), chance.choice([0, 1.0, 2.5, 9])
            text, test = f"{name}{sign}{bound}", lambda row: row[name] is not None and RELATIONS[sign](row[name], bound)
        elif not self._is_grouped:
            text, test = chance.choice(list(FILTERS.items()))
        elif (name := chance.choice(self.columns)) in ("host", "status"):
            text, test = f"({name}=WEB-1 OR {name}=200)", lambda row: row.get(name) in ("web-1", "Web-1", "200")
        else:
            text, test = f"{name}=*", lambda row: row.get(name) is not None
        return (f"NOT {text}", lambda row: not test(row)) if chance.random() < 0.3 else (text, test)

    def _where(self):
        text, test = self._condition()
        self.query += f" | where {text}" if self.query else text
        self._rows = list(filter(test, self._rows))

    def _extract(self):
        self.query += ' | extract "waited <ms>ms"'
        self._rows = [row | {"ms": row["msg"][7:-2]} if "waited" in row["msg"] else row for row in self._rows]
        self.columns.append("ms")

    def _math(self):
        name, sign, sources = next(self._names), self._chance.choice(list(ARITHMETIC)), [self._source(), self._source()]
        self.query += f" | math 1 + {sources[0]} {sign} {sources[1]} as {name}"

        def result(row):
            (left, right), skips = zip(*(self._read(row, source, as_number=True) for source in sources), strict=True)
            self.skipped[name] += any(skips)
            if left is None or right is None or (sign in "/%" and not right):
                return None
            return ARITHMETIC[sign](1.0 + left, right) if sign in "+-" else 1.0 + ARITHMETIC[sign](float(left), right)

        self._rows = [row | {name: result(row)} for row in self._rows]
        self.columns.append(name)
        self._numeric.add(name)
        self._rounded.add(name)

    def _stats(self):
        chance, candidates = self._chance, [name for name in self.columns if name not in UNITS]
        by = chance.sample(candidates, min(chance.choice([0, 1, 1, 2, 5]), len(candidates)))
        keys = ["@time", *by] if self.step_ms else by
        groups = {} if keys else {(): []}
        for row in self._rows:
            time = [row["@time"] // self.step_ms * self.step_ms] if self.step_ms else []
            groups.setdefault((*time, *map(row.get, by)), []).append(row)
        names, texts, functions = zip(*(self._aggregate() for _ in range(chance.randint(1, 4))), strict=True)
        self.query += f" | stats {', '.join(texts)}" + f" by {', '.join(by)}" * bool(by)
        self._rows = [
            dict(zip([*keys, *names], [*key, *(function(rows) for function in functions)], strict=True))
            for key, rows in groups.items()
        ]
        for name in reversed(keys):
            self._rows = _sorted(self._rows, name)
        self.columns, self._is_grouped = [*by, *names], True

    def _aggregate(self):
        chance, name, source = self._chance, next(self._names), self._source()
        function = chance.choice(["count", "count", "distinct", *OF_VALUES, *OF_NUMBERS])
        if source in self._rounded and function in ("sum", "mean"):
            function = "max"
        if function == "count" and chance.random() < 0.7:
            source = ""
        condition, test = self._condition() if chance.random() < 0.3 else ("", lambda _: True)
        if function not in OF_VALUES or source in self._numeric:
            self._numeric.add(name)
        if function == "mean" or source in self._rounded:
            self._rounded.add(name)

        def result(rows):
            read = [self._read(row, source, as_number=function in OF_NUMBERS) for row in rows if test(row)]
            self.skipped[name] += sum(is_skipped for _, is_skipped in read)
            values = [value for value, _ in read if value is not None or not source]
            if function in ("count", "distinct"):
                return len(values if function == "count" else set(values))
            return (OF_VALUES | OF_NUMBERS)[function](values) if values else None

        return name, f"{function}({source}){f' if ({condition})' * bool(condition)} as {name}", result

    def _sort(self):
        keys = [(name, self._chance.choice(["", " asc", " desc"])) for name in self._chance.choices(self._plain, k=2)]
        self.query += f" | sort {', '.join(map(''.join, keys))}"
        for name, direction in reversed(keys):
            self._rows = _sorted(self._rows, name, descending=direction == " desc")

    def _limit(self):
        rows = self._chance.choice([0, 1, 3, 10, 50])
        by = self._chance.choice([None, self._chance.choice(self._plain)])
        self.query += f" | limit {rows} by {by}" if by else f" | limit {rows}"
        seen = Counter()
        kept = []
        for row in self._rows:
            seen[row.get(by)] += 1
            if seen[row.get(by)] <= rows:
                kept.append(row)
        self._rows = kept

    @property
    def _plain(self):
        return [name for name in self.columns if name not in UNITS]

    def _rename(self):
        """The filters of this class name stored fields, so those are left alone."""
        candidates = [name for name in self._plain if re.fullmatch(r"c\d+|ms|took|missing", name)]
        if not candidates:
            return
        old, new = self._chance.choice(candidates), next(self._names)
        self.query += f" | rename {old} as {new}"
        self._rows = [row | {new: row.get(old), old: None} for row in self._rows]
        self.columns[self.columns.index(old)] = new
        for names in (self._numeric, self._rounded):
            names.update([new] if old in names else [])

    def _lower(self):
        if "host" in self.columns:
            name = next(self._names)
            self.query += f" | math lower(host) as {name}"
            self._rows = [row | {name: row.get("host") and row["host"].lower()} for row in self._rows]
            self.columns.append(name)

    def _fields(self):
        self.columns = self._chance.sample(self._plain, 3)
        self.query += f" | fields {', '.join(self.columns)}"
        self._is_grouped = True
