"""Sources names an unknown word in a level's place, however rare it is."""

from datetime import UTC, datetime

import pytest

from tests.support.sources import collect, listed, restarted

TIME = f"{datetime.now(UTC):%Y-%m-%d %H:%M:%S}"
LAYOUTS = {
    "column": (TIME + " {} a text", "INFO", "KAPUTT"),
    "brackets": (TIME + " [main] [{}] a text", "info", "kaputt"),
    "colours": (TIME + " \x1b[31m{}\x1b[0m a text", "INFO", "KAPUTT"),
    "postgresql": (TIME + " UTC [812] shop@shop {}:  a text", "LOG", "HIBA"),
    "pairs": (f'time="{TIME}" level={{}} msg=text', "info", "kaputt"),
    "json": ('{{"level":"{}","msg":"a text"}}', "info", "kaputt"),
}


@pytest.mark.sampled
@pytest.mark.parametrize("name", LAYOUTS)
def test_one_old_line_with_an_unknown_level_is_named(http, name):
    layout, usual, unknown = LAYOUTS[name]
    collect(http, "shop", [layout.format(unknown), *[layout.format(usual)] * 300])

    (source,) = listed(http)

    assert f"Some lines have {unknown} " in source["remedy"]["advice"]
    assert source["remedy"]["is_important"]


@pytest.mark.parametrize("name", ["column", "brackets", "json"])
def test_the_advised_settings_give_the_word_its_level(system, http, name):
    layout, usual, unknown = LAYOUTS[name]
    collect(http, "shop", [layout.format(unknown), *[layout.format(usual)] * 60])
    advice = listed(http)[0]["remedy"]["advice"]
    settings = advice[advice.index("levels = ") : -1].replace(" and extras", "\nextras")

    http = restarted(system, f'[formats.shop]\nservices = ["shop"]\n{settings}\n')
    collect(http, "shop", [layout.format(unknown)])

    assert len(http.simulate_get("/v1/messages", params={"q": "level=error"}).json["messages"]) == 1


def test_a_known_word_is_advised_with_its_own_level(http):
    usual = "JavaScript error: app.js, line 66: Error: no profile"
    collect(http, "shop", ["JavaScript warning: app.js, line 5: unreachable code", *[usual] * 60])

    advice = listed(http)[0]["remedy"]["advice"]

    assert 'levels = { "warning" = "warn" }' in advice
    assert "no known level" not in advice


def test_other_lines_without_a_level_are_not_reported(http):
    others = [f"{TIME} Starting the shop", f"{TIME} UTC [812] STATEMENT:  SELECT 1"]
    collect(http, "shop", ["WELCOME TO SHOP", *others, *[f"{TIME} INFO a text"] * 60])

    assert "Some lines have" not in str(listed(http))
