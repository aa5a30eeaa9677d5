"""Lists the less usual words for levels: those of some loggers, and the translations that PostgreSQL and Java ship.

Many are also ordinary words, such as GRAVE and FIN. So in a text they count only where a logger puts its level; see
`common.query.levels.log_levels`. Segments store levels, so a new word needs a new version in `log_level_rule_versions`.
"""

# ruff: noqa: RUF001 (the Cyrillic letters are meant)

from collections.abc import Iterable


def _by_word(**words_by_level: str) -> dict[str, str]:
    """Map each word to its level. An underscore stands for a blank within a word."""
    return {word.replace("_", " "): level for level, words in words_by_level.items() for word in words.split()}


def any_of(words: Iterable[str]) -> str:
    """Return alternatives for Python's verbose syntax and for RE2, the longest first."""
    return "|".join(word.replace(" ", "[ ]") for word in sorted(set(words), key=lambda word: (-len(word), word)))


# These are no ordinary words in capitals. logrus, charmbracelet/log and log15 cut their levels to four letters.
ABBREVIATIONS = _by_word(trace="TRCE", debug="DEBU DBUG", error="ERRO EROR", fatal="FATA")

OF_LOGGERS = _by_word(
    trace="TRAC TRC FINEST FINER",
    debug="FINE VERBOSE VERB",
    info="INFORMATION NOTI SUCCESS",
    warn="WARNI",
    fatal="CRIT CRITI CRT PANI PNC DPANIC ALERT EMERG EMERGENCY",
)

# From the message catalogues of PostgreSQL 10 and 15. Georgian has one word for NOTICE and WARNING.
POSTGRESQL = _by_word(
    debug="DEPURAÇÃO ОТЛАДКА НАЛАГОДЖЕННЯ გამართვა 디버그 调试",
    info="LOGG DZIENNIK СООБЩЕНИЕ ЗАПИСУВАННЯ ჟურნალი 로그 日志"  # LOG
    " INFORMACJA ИНФОРМАЦИЯ ІНФОРМАЦІЯ ინფორმაცია 정보 信息"  # INFO
    " HINWEIS NOTIFICA NOTIS NOTA UWAGA ЗАМЕЧАНИЕ ПОВІДОМЛЕННЯ 알림 注意",  # NOTICE
    warn="WARNUNG ATTENTION ATTENZIONE VARNING PERINGATAN OSTRZEŻENIE AVISO UYARI ПРЕДУПРЕЖДЕНИЕ ПОПЕРЕДЖЕННЯ"
    " გაფრთხილება 경고 警告",
    error="FEHLER ERREUR ERRORE FEL BŁĄD ERRO HATA ОШИБКА ПОМИЛКА შეცდომა 오류 错误",
    fatal="FATALE FATALT KATASTROFALNY ВАЖНО ФАТАЛЬНО ფატალური 치명적오류 致命错误"  # FATAL
    " PANIK PANICO PANIKA PÂNICO ПАНИКА ПАНІКА პანიკა 손상 比致命错误还过分的错误",  # PANIC
)

# The labels of the lines that add to the message above them: DETAIL, HINT, QUERY, CONTEXT, STATEMENT and BACKTRACE.
POSTGRESQL_DETAILS = tuple(
    _by_word(
        label="DETALLE DÉTAIL DETIL DETTAGLI DETALJ DETALHE SZCZEGÓŁY ПОДРОБНОСТИ ВІДОМОСТІ დეტალები 詳細 상세정보"
        " 详细信息 TIPP ASTUCE PETUNJUK SUGGERIMENTO TIPS DICA PODPOWIEDŹ ПОДСКАЗКА УКАЗІВКА მინიშნება ヒント 힌트 提示"
        " ANFRAGE CONSULTA REQUÊTE FRÅGA ZAPYTANIE ЗАПРОС ЗАПИТ მოთხოვნა 問い合わせ クエリー 查询"
        " ZUSAMMENHANG CONTEXTO CONTEXTE KONTEKS CONTESTO KONTEXT KONTEKST КОНТЕКСТ კონტექსტი 文脈 コンテキスト 내용"
        " 上下文 ANWEISUNG SENTENCIA INSTRUCTION PERNYATAAN ISTRUZIONE SATS COMANDO WYRAŻENIE ОПЕРАТОР ІНСТРУКЦІЯ"
        " ოპერატორი 文 ステートメント 명령_구문 语句 СТЕК ВІДСТЕЖУВАТИ სტეკი バックトレース 역추적"
    )
)

# From the resource bundles of java.util.logging. 詳細 is FINER in Japanese and FINE in Chinese.
JAVA = _by_word(
    trace="AM_FEINSTEN FEINER MÁS_DETALLADO MUY_DETALLADO LE_PLUS_PRÉCIS PLUS_PRÉCIS OTTIMALE MIGLIORE O_MAIS_DETALHADO"
    " MAIS_DETALHADO FINASTE FINARE 最も詳細 가장_미세 보다_미세 非常详细 较详细 最詳細 較詳細",
    debug="FEIN DETALLADO PRÉCIS BUONO DETALHADO FIN 普通 미세 详细 詳細"  # FINE
    " CONFIG KONFIGURATION CONFIGURAR CONFIGURAZIONE CONFIGURAÇÃO KONFIG 構成 구성 配置 組態",  # CONFIG
    info="INFORMATION INFORMACIÓN INFOS INFORMAZIONI INFORMAÇÕES 情報 정보 信息 資訊",
    warn="WARNUNG ADVERTENCIA AVERTISSEMENT AVVERTENZA ADVERTÊNCIA VARNING 警告 경고",
    error="SCHWERWIEGEND GRAVE ALLVARLIG 重大 심각 严重 嚴重",
)

ALL = ABBREVIATIONS | OF_LOGGERS | POSTGRESQL | JAVA

# These count only in the layout of their own program. Elsewhere they rather mean "important", "damage", "the end" or
# "the configuration", and a drop of debug lines must not take such a line.
ONLY_IN_OWN_LAYOUT = {"ВАЖНО", "손상", *(word for word, level in JAVA.items() if level in ("trace", "debug"))}
