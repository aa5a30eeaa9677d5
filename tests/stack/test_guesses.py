"""What users of other tools type first gives the right answer, and a pasted piece of a line keeps finding it."""

import random

import pytest
import urllib3

from tests.stack.machine import HOST, NEEDS
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs(*NEEDS)

PIECES = 200
GUESSES = {
    "service:shop status:error": "@service=shop level=error",
    f"host={HOST} staus>=500": "status>=500",
    "source:nginx @http.status_code:[500 TO 599]": "@service=nginx status>=500",
    "service=nginx and status in (500, 502)": "@service=nginx status=(500, 502)",
    "panic or traceback": "panic OR traceback",
    "duration > 500ms": "took_ms>500",
    '{job="cart"} |= "coupon"': "@service=cart coupon",
    'sum by (service) (count_over_time({level="error"}[1h]))': "level=error | stats count() by @service",
    "SELECT path, count(*) FROM logs WHERE status >= 500 GROUP BY path": "status>=500 | stats count() by path",
    "index=main status=5xx | stats dc(uri)": "status>=500 | stats distinct(path)",
}


@pytest.fixture
def get(stack):
    with urllib3.PoolManager(timeout=60) as pool:
        yield lambda route, q: pool.request("GET", f"{stack.url}/v1/{route}", fields={"q": q}).json()


@pytest.mark.parametrize("typed", GUESSES)
def test_a_first_guess_gets_the_answer(stack, get, typed):
    def answer_to_suggestion():
        """On a busy machine, the brief searches behind a suggestion may time out, and leave a name uncorrected."""
        answer = get("table", get("table", typed).get("suggestion", typed))
        return answer.get("messages") and "suggestion" not in answer and answer

    answer = eventually(answer_to_suggestion)
    assert stack.rows(GUESSES[typed]) == answer["rows"]


def test_a_pasted_piece_that_finds_its_line_is_not_replaced(stack, get):
    chance = random.Random(1)
    lines = [
        (text, line.split()) for text in stack.texts("way=files") for line in text.splitlines()[:3] if line.strip()
    ]
    for text, words in chance.choices(lines, k=PIECES):
        start = chance.randrange(len(words))
        piece = " ".join(words[start : start + chance.randint(1, 6)])
        answer = get("suggestion", piece)
        if "suggestion" in answer:
            assert {} == get("suggestion", answer["suggestion"]), piece
        if answer.get("run_suggestion") and "messages" in get("messages", piece):
            assert text not in stack.texts(piece), piece
