"""Finds and ranks the kinds of errors, for `threefold errors` and the MCP tool `errors`.

A *kind* is a class of similar messages, such as one exception raised at one place. Here it is an entry in the response
of `GET /v1/patterns`. A person can *mark* a kind as ignored or resolved, which hides it; a resolved kind that occurs
again is *back*. The web UI has the same list in facade/page/errors/errors.js.
"""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from operator import itemgetter

from common.error_tracking.error_line_definition import ERRORS
from common.error_tracking.list_orders import leaders
from common.fair_shares import within_limit
from scripts.client import Client
from scripts.client.search import Json, Parameters, advice_of
from scripts.client.suggestions import PROPERTIES
from scripts.client.summaries import PATTERNS

RANKED_KINDS = 500  # The server does not know which kinds count as new, so more are read than listed.
SORTS = {"priority": "new", "last": "last", "first": "new", "count": "occurrences", "users": "users"}  # in the API
NEW_FOR = timedelta(days=1)  # Without a range, a kind is new for this long.
ADVICE_S = 2.0  # The search for a hint sends no further request after this time.


def find_errors(
    client: Client, search: Parameters, top: int, marks: str = "open", sort: str = "priority"
) -> tuple[Json, list[Json]]:
    """Return the server's response with the kinds of errors that match `search`, and the `top` kinds to list.

    `search` has a list as its `q`, and its times in RFC 3339. `marks` is "open", "hidden", or "off" to ignore marks.
    `sort` is a key of SORTS.
    """
    parameters = {
        **search,
        "q": [ERRORS, *search.get("q", [])],
        "by": "kind",
        "top": str(max(top, RANKED_KINDS)),
        "sort": SORTS[sort],
        "with": "services",
        "marks": marks,
    }
    document = client.find_patterns(parameters)
    if "hint" in document:
        document = _with_advice_for(search, document, client)
    new_since = _new_since(search)
    kinds = [
        {"occurrences": kind["messages"], "users": None, **kind}
        | {"new": datetime.fromisoformat(kind["first_ever"]) >= new_since}
        for kind in document["patterns"]
    ]
    if sort == "priority":
        # Within each class the most frequent come first, so that one-off errors do not bury an outage.
        kinds.sort(key=lambda kind: (kind.get("back", False), kind["new"], kind["occurrences"]), reverse=True)
    elif sort == "first":
        kinds.sort(key=itemgetter("first_ever"), reverse=True)  # The server has put those that are back first.
    return document, _first_kinds(kinds, top, takes_turns=sort == "priority")


def _with_advice_for(typed: Parameters, document: Json, client: Client) -> Json:
    """Return the response with its hint and suggestion replaced by those for the search that the user has typed.

    The original hint is about a query that includes ERRORS, which the user has never seen. So the typed search is sent
    by itself, only to get its advice.
    """
    search = client.find({**typed, "order": "desc"}, 1)
    list(search.within(ADVICE_S))
    answer = {name: value for name, value in document.items() if name not in PROPERTIES}
    return answer | advice_of(search)


def _new_since(bounds: Parameters) -> datetime:
    """Return the time from which a kind counts as new: the start of the range, or else NEW_FOR before its end."""
    if "from" in bounds:
        return datetime.fromisoformat(str(bounds["from"]))
    end = datetime.now(UTC)
    if "to" in bounds:
        end = min(end, datetime.fromisoformat(str(bounds["to"])))
    return end - NEW_FOR


def _first_kinds(ranked: Sequence[Json], top: int, *, takes_turns: bool) -> list[Json]:
    """Select `top` kinds, in their order. The worst and the newest are among them.

    With `takes_turns`, those that are back are kept too, and the services share the rest of a long list.
    """
    places = range(len(ranked))
    measures = [lambda place, name=name: ranked[place][name] for name in ("occurrences", "first_ever", "last", "users")]
    back = [place for place in places if takes_turns and ranked[place].get("back")]
    kept = list(dict.fromkeys([*leaders(places, top, measures), *back]))[:top]
    others = sorted(set(places).difference(kept))
    if takes_turns and len(ranked) > PATTERNS:
        others, _ = within_limit(others, top - len(kept), lambda place: frozenset(ranked[place].get("services", ())))
    return [ranked[place] for place in sorted([*kept, *others][:top])]
