"""The requests that the web UI makes for its views of a day of text logs."""

from tests.bench.measure.host import check
from tests.bench.measure.text_logs import RARE_NUMBER
from tests.bench.measure.usage import Stopwatch

DAY_S, HOUR_S = 86_400, 3_600
PAGE_LINES = 100
ERRORS = "(level>=error OR @record(status) >= 500)"


class Views:
    """The views of the day before `end_s`, which has all lines that `logs` has written so far."""

    def __init__(self, host, logs, end_s):
        self._host = host
        self._lines, self._errors, self._rare_lines = logs.lines, logs.errors, logs.rare_lines
        self._end_s = end_s

    def measure(self):
        """Open each view twice. Its requests are made one after the other."""
        views = {
            "Messages": lambda: self._search("", self._lines),
            "a search for a number": lambda: self._search(RARE_NUMBER, self._rare_lines),
            "Errors": lambda: self._kinds(self._errors, q=ERRORS, top=500, sort="new"),
            "Patterns": lambda: self._kinds(self._lines, top=100),
            "Changes in the last hour": lambda: self._get("changes", HOUR_S, tz="UTC"),
            "the Overview's changes": lambda: self._get("changes", tz="UTC"),
            "Sources": lambda: self._get("sources"),
        }
        figures = {name: {} for name in views}
        for turn in ("first", "again"):
            for name, open_view in views.items():
                with Stopwatch(self._host.processes) as used:
                    open_view()
                figures[name] |= {f"{turn}_ms": 1_000 * used.seconds, f"{turn}_cpu_ms": 1_000 * used.cpu_s}
        return figures

    def _search(self, query, matches):
        search = {"q": query} if query else {}
        listed = 0
        for page in self._pages("messages", order="desc", limit=PAGE_LINES, **search):
            listed += len(page["messages"])
            if listed >= PAGE_LINES:
                break
        check("listed lines", min(matches, PAGE_LINES), min(listed, PAGE_LINES))
        for dimension, step in (("@level", "15m"), ("@service", "all"), ("@host", "all")):
            pages = self._get("counts", by=dimension, step=step, **search)
            check(f"lines by {dimension}", matches, sum(row["messages"] for page in pages for row in page["counts"]))
        self._get("fields", top=10, **search)

    def _kinds(self, matches, **parameters):
        pages = self._get("patterns", by="kind", **{"with": "services"}, **parameters)
        check("lines of all kinds", matches, sum(page["messages"] for page in pages))

    def _get(self, resource, range_s=DAY_S, **parameters):
        return list(self._pages(resource, range_s, **parameters))

    def _pages(self, resource, range_s=DAY_S, **parameters):
        parameters |= {"from": self._end_s - range_s, "to": self._end_s}
        while True:
            page = self._host.request("GET", f"/v1/{resource}", fields=parameters).json()
            yield page
            if not page.get("next"):
                return
            parameters["after"] = page["next"]
