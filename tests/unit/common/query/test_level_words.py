"""The levels of common loggers, and the translations of PostgreSQL and Java, count where a logger puts its level."""

import pytest
import re2

from common.formats import level_words
from common.formats.lines.catalog import FormatCatalog
from common.formats.timestamps import Timestamps
from common.query.levels.log_level_rule_versions import CHANGES_SINCE
from common.query.levels.log_levels import level_of, texts_that_may_name_level

CLOCK = "2025-11-04 08:00:00.123"
POSTGRESQL = CLOCK + " UTC [812] shop@shop {}:  syntax error at ERROR"
CSV = (
    f'{CLOCK} UTC,"shop_production","shop_production",141612,"192.0.2.40:51234",618d3c67.22931,12,"INSERT",'
    '2025-11-04 07:00:00 UTC,137/28412,912345,{},23505,"a text",,,,,,,,,"psql"'
)
TOMCAT = "04-Nov-2025 08:00:00.123 {} [main] org.shop.Pay.run a text"


def assert_level(text, level):
    """Also the searches that spare most texts the full rules must find it."""
    assert level_of(text, {}) == level, text
    assert texts_that_may_name_level([text]) == [0], text
    assert re2.search(CHANGES_SINCE[5], text), text
    assert re2.search(CHANGES_SINCE[5], text.lower()), text


@pytest.mark.parametrize(
    ("text", "level"),
    [
        (POSTGRESQL.format("FEHLER"), "error"),
        (POSTGRESQL.format("ERREUR"), "error"),
        (POSTGRESQL.format("ВАЖНО"), "fatal"),
        (POSTGRESQL.format("HINWEIS"), "info"),
        (CSV.format("ERROR"), "error"),
        (CSV.format("LOG"), "info"),
        (TOMCAT.format("GRAVE"), "error"),
        (TOMCAT.format("AM FEINSTEN"), "trace"),
        ("SCHWERWIEGEND: Zahlung abgelehnt", "error"),
        ("严重: 支付失败", "error"),
        ("2025/11/04 08:00:00 ERRO a text", "error"),
        ("2025/11/04 08:00:00 DEBU an ERROR was expected", "debug"),
        ("FATA[0003] no settings", "fatal"),
        ("\x1b[31mPANI\x1b[0m[0003] no settings", "fatal"),
        ("time=2025-11-04T08:00:00Z level=ERRO msg=text", "error"),
        (f"{CLOCK} [Thread-1] AVERTISSEMENT lent", "warn"),
        (f"[{CLOCK}] [FINE   ] polling", "debug"),
        (f"{CLOCK} | SUCCESS  | shop:pay:7 - paid", "info"),
        ("2025-11-04T08:00:00+01:00 CRIT disk failed", "fatal"),
        ("8:00AM ERRO a text", "error"),
    ],
)
def test_a_word_in_a_levels_place_gives_its_level(text, level):
    assert_level(text, level)


def test_every_word_counts_in_the_layout_of_its_program_and_in_a_field():
    for word, level in level_words.POSTGRESQL.items():
        assert_level(POSTGRESQL.format(word), level)
        assert_level(CSV.format(word), level)
    for word, level in (level_words.JAVA | level_words.OF_LOGGERS).items():
        assert_level(TOMCAT.format(word), level)
    for word, level in level_words.ALL.items():
        assert level_of("INFO", {"level": word.lower(), "PRIORITY": "6"}) == level


@pytest.mark.parametrize(
    ("text", "level"),
    [
        (f"{CLOCK} FIN de traitement", ""),
        (f"{CLOCK} [CONFIG] ERROR no such file", "error"),
        (f"{CLOCK} ВАЖНО проверить", ""),
        (f"{CLOCK} [INFO] GRAVE sold", "info"),
        (f"{CLOCK} INFO ALERT sent", "info"),
        (f"{CLOCK} sold a GRAVE", ""),
        (f"{CLOCK} Invalid user ERRO", ""),
        (f"{CLOCK} 错误率 0", ""),
        (POSTGRESQL.format("ANWEISUNG"), ""),
        (POSTGRESQL.format("INSTRUCTION "), ""),
    ],
)
def test_elsewhere_it_is_an_ordinary_word(text, level):
    assert level_of(text, {}) == level


def test_the_priority_of_a_ticket_is_no_level():
    assert level_of("a ticket", {"priority": "普通"}) == ""


def test_a_translated_statement_of_postgresql_stays_with_its_error():
    postgresql = FormatCatalog().named("postgresql")
    error, statement = POSTGRESQL.format("ОШИБКА"), POSTGRESQL.format("INSTRUCTION ")

    assert postgresql.starts_record(error)
    assert postgresql.fit(error, Timestamps()).values["level"] == "ОШИБКА"
    assert not postgresql.starts_record(statement)
    assert postgresql.continues_record(statement)
