"""The headline of a kind says what its lines say."""

import pytest

from common.error_tracking.headline_from_line import headline_of
from common.query.error_tracking import classify_record

APACHE = "[Sat Jan 02 04:41:00.000001 2027] [proxy_fcgi:error] [pid 7:tid 8] [client 192.0.2.1:4000] AH01071:"


@pytest.mark.parametrize(
    ("line", "headline"),
    [
        (f"{APACHE} Got error 'Primary script unknown'", "Got error 'Primary script unknown'"),
        (f"{APACHE} Got error 'PHP message: PHP Warning: Undefined variable $x'", "PHP Warning: Undefined variable $x"),
        ("2027/01/02 04:41:00 [error] 12#12: *5 no live upstreams, client: 192.0.2.1, server: _", "no live upstreams"),
        ("2027-01-02 04:41:00.018 UTC [135] ann@shop FATAL:  too many clients", "too many clients"),
        ("2027-01-02 04:41:00.123 ERROR 12 --- [exec-1] c.e.shop.Cart   : 5 carts lost", "<*> carts lost"),
        ("Jan  2 04:41:00 web sshd[7]: Too many failures", "Too many failures"),
        ("12:00:00.000|ERROR|Shop|Not all invoices were saved", "Not all invoices were saved"),
        ("ERROR reading the file", "ERROR reading the file"),
        ("[payments] card declined", "[payments] card declined"),
        ("08:00:00 [7] ERROR:  no lock\n08:00:00 [7] STATEMENT:  COMMIT", "no lock … STATEMENT: COMMIT"),
        ("[error] 17", "[error] <*>"),
    ],
)
def test_a_headline_drops_the_preamble_and_no_word_of_the_sentence(line, headline):
    assert headline == headline_of(classify_record.shown(classify_record.key_of(line, {}), line), line)


@pytest.mark.parametrize(
    ("preamble", "sentence"),
    [
        ("", "db.example.com - connection refused"),
        ("", "3 ERROR responses from upstream"),
        ("", "[Failed to save 3 invoices] job finished"),
        ("", "[WinError 5] Access is denied"),
        ("ERROR: ", "invalid items[3]: must be positive"),
        ("ERROR: ", "Bad request, referer header is missing"),
        ("10:00:00 ERROR ", "502 - Bad Gateway"),
        ("10:00:00 ERROR ", "java.lang.OutOfMemoryError - heap"),
        ("10:00:00 CEST ERROR ", "POST - refused"),
    ],
)
def test_words_that_only_resemble_a_preamble_stay(preamble, sentence):
    assert sentence == headline_of(preamble + sentence)
