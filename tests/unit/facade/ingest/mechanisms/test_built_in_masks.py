"""The built-in masks take linear time, and their clues rule out no secret."""

import json
import random
import string
import time
from itertools import pairwise
from urllib.parse import quote

import pytest

from common.config import Limits
from common.topics import FilterSettings
from facade.ingest.filters.per_topic_masks_and_drops import Filters
from facade.ingest.filters.secret_detection.record_masker import KEY_GAP, BuiltInMasker
from facade.ingest.filters.secret_detection.run_all_searches import BuiltInMasks
from facade.ingest.protocols.body_formats import FormatOptions
from facade.ingest.record_types import DecodedBatch, ExactBatch, LogRecord
from tests.support.leaks import BEGIN, HARMLESS, KEY_LINES, LEAKS, MASK, RANDOM, SECRET, masked, sent

MASKS = BuiltInMasks()


def masked_text(text):
    return BuiltInMasker(MASKS, {}).masked(LogRecord(text, {})).text


@pytest.mark.parametrize(
    ("escaped", "lines"),
    [
        (json.dumps, LEAKS),
        (lambda text: json.dumps({"log": json.dumps({"m": text})}), LEAKS),
        (quote, [leak for leak in LEAKS if "=«" in leak or "://" in leak]),  # what a URL may carry in its query
    ],
    ids=["JSON", "nested JSON", "URL"],
)
def test_a_secret_is_found_behind_escapes(escaped, lines):
    def is_leaked(leak):
        text = masked_text(escaped(sent(leak)))
        return any(
            secret.isalnum() and secret not in masked(leak) and secret in text for secret in SECRET.findall(leak)
        )

    assert [] == list(filter(is_leaked, lines))


def wrongly_masked(lines):
    """What becomes of each line in which anything but the parts between « and » is masked, or those are not."""
    results = {line: masked_text(sent(line)) for line in lines}
    return [result for line, result in results.items() if result != masked(line)]


def test_the_token_of_each_known_service_is_masked_without_a_name():
    prefixes = """
        ghp_ gho_ ghu_ ghs_ ghr_ github_pat_ glpat- glrt- gldt- glcbt- glptt- gloas- xoxa- xoxb- xoxe- xoxp- xoxr- xoxs-
        xapp- sk_live_ sk_test_ rk_live_ whsec_ sk-proj- sk-ant- sk-svcacct- sk-admin- sk-or- sk- AIza ya29. GOCSPX-
        npm_ hf_ gsk_ r8_ lin_api_ sbp_ shpat_ shpss_ shpca_ shppa_ pypi-AgE dckr_pat_ tskey- xkeysib- ATATT3
        sntrys_ sntryu_ glsa_ glc_ hvs. hvb. hvr.
    """
    tokens = [prefix + RANDOM for prefix in prefixes.split()]
    tokens += [prefix + "5d67" * 8 for prefix in ("dop_v1_", "doo_v1_", "dor_v1_", "dapi")]
    tokens += [f"SG.{RANDOM[:22]}.{RANDOM}", "AGE-SECRET-KEY-1" + RANDOM.upper() * 2]

    assert [] == wrongly_masked(f"saw «{token}» here" for token in tokens)


def test_each_name_of_a_password_hides_even_an_ordinary_word():
    names = """
        passwd passwort passphrase passcode storepass keypass requirepass sshpass bindpass dbpass masterauth bindpw psk
        client_secret consumer_secret app_secret api_secret jwt_secret session_secret cookie_secret webhook_secret
        signing_secret shared_secret oauth_secret auth_secret hmac_secret totp_secret otp_secret api_key secret_key
        secret_access_key secret_key_base access_token refresh_token auth_token api_token bearer_token private_token
        session_token STRIPE_SECRET DEPLOY_TOKEN password_new password_old password_confirm password_b64 userPwd
    """

    assert [] == wrongly_masked(f"saw {name}=«letmein» here" for name in names.split())


def test_each_name_of_a_token_hides_only_a_random_value():
    names = """
        token secret credential credentials jwt x-goog-signature phpsessid secret_id auth sessionid laravel_session
        access_key private_key signing_key encryption_key master_key license_key subscription_key app_key client_key
        session_key hmac_key service_key admin_key deploy_key write_key stripe_key openai_key
    """

    assert [] == wrongly_masked(f"saw {name}=«{RANDOM}» and {name}=letmein here" for name in names.split())


def test_the_password_option_of_each_known_program_is_masked():
    commands = (
        *(f"{program} -p" for program in ("mysql", "mysqladmin", "mariadb", "mariadb-dump")),
        *(f"{program} -p " for program in ("mongosh", "mongodump", "podman login", "az login")),
        *(f"{program} -P " for program in ("sqlcmd", "bcp", "ipmitool", "mosquitto_pub")),
        *("valkey-cli -a ", "ldapsearch -x -w ", "curl --user ada:", "curl --proxy-user=ada:", "smbclient -U ada%"),
    )

    assert [] == wrongly_masked(f"ran {command}«hunter2» again" for command in commands)


@pytest.mark.parametrize(
    ("prefix", "alphabet", "length"),
    [
        ("", "0123456789abcdef", 32),  # may resemble a duration
        ("0x", "0123456789abcdef", 64),  # an address in memory
        ("v1.", string.ascii_letters + string.digits, 40),  # a Java class
        ("v1.", "0123456789ABCDEF", 32),
        ("", string.ascii_lowercase, 32),  # a word
    ],
)
def test_a_generated_token_is_masked_whatever_it_happens_to_resemble(prefix, alphabet, length):
    choices = random.Random(1).choices
    tokens = [prefix + "".join(choices(alphabet, k=length)) for _ in range(100)]

    assert [] == wrongly_masked(f"sent token=«{token}» again" for token in tokens)


def test_a_duration_an_address_or_a_class_is_not_taken_for_a_token():
    classes = ("OAuth2AccessToken@5e9f23b4", "OidcIdToken@5e9f23b4", "JWT@5e9f23b4", "Log4jToken", "S3Key$1")
    values = ("1w2d12h30m15s", "123.456789ms", "0x7f3a5c0012d0", *(f"org.acme.{name}" for name in classes))

    assert [] == wrongly_masked(f"sent token={value} again" for value in values)


def test_paid_and_valid_are_not_taken_for_names_of_ids():
    assert [] == wrongly_masked(f"{word} «4111 1111 1111 1111» today" for word in ("paid", "prepaid", "valid"))


def card_number(prefix, length):
    """A number that begins with some digits, and ends with its check digit."""
    digits = prefix.ljust(length - 1, "0")
    doubled = "".join(str(2 * int(digit)) for digit in digits[::-2])
    return f"{digits}{-sum(map(int, doubled + digits[-2::-2])) % 10}"


def test_the_cards_of_each_issuer_are_masked_and_no_other_numbers():
    prefixes_by_length = {
        16: (*range(40, 50), *range(51, 56), *range(22, 28), 60, 62, 64, 65, 35),
        15: (34, 37),
        14: (30, 36, 38),
    }
    lines = []
    for length, prefixes in prefixes_by_length.items():
        ends = (4, 8, 12, 16) if length == 16 else (4, 10, length)
        for prefix in range(10, 100):
            number = card_number(str(prefix), length)
            groups = [number[start:end] for start, end in pairwise((0, *ends))]
            spellings = (number, " ".join(groups), "-".join(groups))
            lines += [
                f"saw card «{text}» here" if prefix in prefixes else f"saw card {text} here" for text in spellings
            ]

    assert "378282246310005" == card_number("37828224631", 15)
    assert [] == wrongly_masked(lines)


@pytest.mark.parametrize("quote_mark", ["'", '"'])
def test_a_secret_is_masked_in_either_kind_of_quotes(quote_mark):
    lines = [
        f"Cookie: sid=`«{RANDOM}»`",
        f"Cookie: theme=`dark`; empty=``; sid=`«{RANDOM}»`; csrf=«{RANDOM}»",
        f"Cookie: sid=`«ann {RANDOM}»`; csrf=«{RANDOM}»",
        f"Cookie: sid=`«{RANDOM}»",
        f"Set-Cookie: sid=`«{RANDOM}»`; Path=/; HttpOnly",
        "curl -H `Cookie: sid=` http://shop/`a1b2c3d4`",
        f"cookies={{`lang`: `en`, `visits`: 7, `sid`: `«{RANDOM}»`}} user={{`id`: `a1b2c3d4`}}",
        f"cookies: {{ lang: `en`, `connect.sid`: `«{RANDOM}»` }}",
        f"cookies={{`sid`=>`«{RANDOM}»`}}",
        f"{{`cookies.sid`: `«{RANDOM}»`}}",
        f"{{`api`: {{`url`: `shop`, `key`: `«{RANDOM}»`}}}}",
        f"Authorization: Digest username=`ann`, response=`«{RANDOM}»`",
        f"Authorization: OAuth oauth_consumer_key=`shop`, oauth_signature=`«{RANDOM}»`",
        f"Authorization: Token token=`«{RANDOM}»`",
        f"Authorization: Bearer `«{RANDOM}»`",
        "Authorization: Basic `«YW5uOmh1bnRlcjIy»`",
        "<password type=`text`>«hunter2»</password>",
    ]
    lines = [line.replace("`", quote_mark) for line in lines]
    in_json = [json.dumps({"msg": line}, ensure_ascii=False) for line in lines]

    assert [] == wrongly_masked([*lines, *in_json])
    assert [] == wrongly_masked([json.dumps({"Cookie": f"sid={quote_mark}«{RANDOM}»{quote_mark}"}, ensure_ascii=False)])


NEAR_MISSES = [
    # The shortest secrets, and what is just too short
    "token=«k3Jd8sLq» token=k3Jd8sL",
    "password=«1234» password=123",
    "pin=«123» pin=«12345678» pin=98 pin=987654321",
    "reset password: «k3Jd8sLq0ZpX7vTn»",
    "reset password: k3Jd8sLq0ZpX7vT",
    # What looks random
    "token=«kJdRsLqZpXvTnBwY» token=InvalidRequestFormat token=123456789012",
    "token=«ab1-cd2-ef3» token=2026-01-02T03:04:05Z token=ada2@mail.example",
    f"token=«{RANDOM}». Next",
    f"password=«{RANDOM * 8}», next",
    f"GET /in?code={'5d67' * 8}&key={'5D67' * 8}",
    "https://continuous-integration-bot@git.example",
    "GET /in?code=TheSpringSaleOfTheYear",
    "saw api_key=«k3Jd8sLq0ZpX» and «k3Jd8sLq0ZpX» again",
    # Names that only speak of a password
    "wrong_password=«hunter2» wrong_password=4021 health_check_password=«letmein» check_password=always",
    '{"reset":{"password":"«letmein»"},"reset_password":"sent"}',
    "pass=«letmein» pass=99999 pass=«123456» pwd=«letmein» pwd=/k3s",
    'binds [["password", "«letmein»"]] of ["password", "email"]',
    # Passwords that resemble a variable, an instruction, a version or a directory
    "password=«$uperSecret1» password=«$ecret_2024» password=$DB_PASS2 password=$dbPassword",
    "password=«%Summer2024%» password=%MY_PASS2%",
    "password=«Your_password123» password=your_password",
    "token=«6hddg-knocr-5t5bu-562c1» token=default-token-x7k2p",
    "password=«12.05.1990» password=12.5.19",
    "Uid=sa;Pwd=«/x8Kq2mZp9»;Database=shop PWD=/Data01/x8Kq2mZp8",
    # Guesses
    """secret "«Summer2024!»", credentials '«ada:hunter2»', secret "shop/backup2026" not found""",
    "reset --change-password «k3Jd8sLq0ZpX» --reset-password user01",
    "{ auth: '«ada:hunter2»', port: 443 }",
    f"auth: «{'5d67' * 8}»",
    f"INFO:app.auth:{'5d67' * 8}",
    'secret "«k3Jd8sLq0ZpX»", secret "backup2026", secret=«backup2026x», token "«backup2027»"',
    "INFO auth: «k3Jd8sLq0ZpX» and INFO:app.token:«k3Jd8sLq0ZpY»",
    "token=«s3cr3t-v4lue» token=«abcxyz.5d675d675d675d67» token=grafana-5f7b8c9d4k",
    "secret=«summer24!» credentials=«ada:hunter2» auth=system:node:worker1",
    # Sentences and source code
    "with password ${DB_PASS1} again",
    "GET /in?password= HTTP/1.1",
    '"POST /account/reset-password HTTP/1.1" 500 12',
    "POST /account/password 123.4ms",
    "the secret name=letmein",
    "the password is «hunter2» now",
    "the password is 12345678 days old",
    "password is too-weak, but password «hunter2» is fine",
    "new password for ada: unchanged",
    "new password for ada: accepted",
    'if password == "letmein" or token != "k3Jd8sLq0"',
    "    connect(password=«letmein2», user=ada)",
    "    export password=«letmein»",
    "cannot store password: «hunter2» for ada",
    "invalid password: letmein",
    "password: rejected by the policy",
    "passwd: ada",
    "wrong API Key: «k3Jd8sLq0ZpX»",
    "POST /api/password = «letmein»",
    "passwd: letmein",
    "connect(password=«letmein», user=ada)",
    "cannot open /srv/app/password: error13",
    "POST /api/token=«k3Jd8sLq0» failed",
    # Headers
    f"Authorization: Custom «{RANDOM}»",
    f'{{"authorization":"«{RANDOM}»"}}',
    f'{{"authorization":"no rule for {RANDOM}"}}',
    "Authorization: Bearer ${TOKEN}",
    f'Authorization: Digest username="ada", response="«{RANDOM}»"',
    f'{{"cookie":"«{RANDOM}»"}}',
    "Cookie: password=«letmein»; theme=letmein",
    "sent Basic «YWRhOmh1bnRlcjIy» and Basic YWRhIGh1bnRlcjIy",
    # Webhooks
    f"POST https://discord.com/api/webhooks/123/«{RANDOM}» failed",
    f"POST https://a.webhook.office.com/webhookb2/a@b/IncomingWebhook/«{RANDOM}» failed",
    f"GET /a?hmac=«{RANDOM}»&n=1",
    # Cards
    "with «4111111111111111» at the checkout",
    "left with 4111111111111111 again",
    "batch_id: 4111 1111 1111 1111",
    "typed 4111 1111 1111 1111 1111",
    "card 2000000000000006",
]


def test_a_secret_is_told_from_its_near_miss():
    assert [] == wrongly_masked(NEAR_MISSES)


def test_a_guessed_value_is_masked_elsewhere_in_its_line_only_if_it_looks_generated():
    lines = [
        "psql --password «shop_2025» -f /dumps/shop_2025.sql",
        "mongosh -p «shop_2025» --eval use(shop_2025)",
        "the password «shop_2025» of shop_2025",
        "psql --password «k3Jd8sLq0ZpX» failed for «k3Jd8sLq0ZpX»",
        "mysql -p«k3Jd8sLq0ZpX» failed for «k3Jd8sLq0ZpX»",
        "password=«shop_2025» failed for «shop_2025»",
    ]

    assert [] == wrongly_masked(lines)


def test_a_line_break_in_one_record_hides_no_secret_of_the_next():
    batch = DecodedBatch.of([LogRecord("a\nb", {}), LogRecord("password=hunter2", {})])

    _, record = BuiltInMasker(MASKS, {}).masked_items([batch])

    assert f"password={MASK}" == record.text


@pytest.mark.parametrize("part", ["key", "time"])
def test_a_secret_in_the_key_or_the_time_of_a_batched_record_is_masked(part):
    batch = DecodedBatch.of([LogRecord("a", {}), LogRecord("b", {}, **{part: "password=hunter2"})])

    _, record = BuiltInMasker(MASKS, {}).masked_items([batch])

    assert "hunter2" not in getattr(record, part)


def test_a_secret_of_the_defaults_is_masked_in_the_texts_of_a_batch():
    masker = BuiltInMasker(MASKS, {"token": RANDOM})

    (record,) = masker.masked_items([DecodedBatch.of([LogRecord(f"saw {RANDOM}", {})])])

    assert RANDOM not in record.text
    assert RANDOM not in masker.defaults["token"]


def test_the_defaults_get_both_the_users_masks_and_the_built_in_ones():
    filters = Filters({"web": FilterSettings(mask_keys=("customer",), mask_secrets=True)})
    options = FormatOptions(default_fields={"customer": "ada", "password": "hunter2", "app": "shop"})

    defaults = filters.of_upload("web", Limits(), options).defaults

    assert {"customer": "[masked]", "password": MASK, "app": "shop"} == defaults


def test_a_users_pattern_sees_the_text_before_the_built_in_masks_change_it():
    filters = Filters({"web": FilterSettings(mask_patterns=(r"password=\w+ of \w+",), mask_secrets=True)})
    record = LogRecord("saw password=hunter2 of ada", {})

    for masker in filters.of_upload("web", Limits(), FormatOptions()).maskers:
        record = masker.masked(record)

    assert "saw [masked]" == record.text


def test_a_secret_is_masked_although_the_last_clue_of_its_batch_is_harmless():
    batch = DecodedBatch.of([LogRecord("password=hunter2", {}), LogRecord(BEGIN, {})])

    records = BuiltInMasker(MASKS, {}).masked_batch(batch).records()

    assert [f"password={MASK}", BEGIN] == [record.text for record in records]


@pytest.mark.parametrize(("gap", "is_masked"), [(KEY_GAP - 1, True), (KEY_GAP, False)])
def test_a_private_key_stays_open_for_a_limited_number_of_other_records(gap, is_masked):
    masker = BuiltInMasker(MASKS, {})
    lines = [BEGIN, KEY_LINES[0], *["still running."] * gap, KEY_LINES[1]]

    *_, last = (masker.masked(LogRecord(line, {})) for line in lines)

    assert (MASK if is_masked else KEY_LINES[1]) == last.text


def test_a_long_private_key_is_masked_to_its_end_across_batches():
    masker = BuiltInMasker(MASKS, {})
    lines = [BEGIN, *KEY_LINES[:2] * 25, KEY_LINES[2]]

    items = masker.masked_items(DecodedBatch.of([LogRecord(line, {})]) for line in lines)

    assert [MASK] * (len(lines) - 1) == [record.text for record in list(items)[1:]]


def test_a_private_key_is_masked_in_a_batch_of_plain_messages():
    """`threefold send` posts its lines like this."""
    lines = [BEGIN, *KEY_LINES]
    batch = ExactBatch(lines, fields=[""] * len(lines), keys=[""] * len(lines))

    records = BuiltInMasker(MASKS, {}).masked_items([batch])

    assert [BEGIN, *[MASK] * len(KEY_LINES)] == [record.text for record in records]


def test_a_batch_is_masked_as_its_records_are():
    lines = [*HARMLESS, *map(sent, LEAKS)]
    records = [LogRecord(line, {}) for line in lines] + [LogRecord("a", {"note": line}) for line in lines]

    singly = list(map(BuiltInMasker(MASKS, {}).masked, records))

    assert singly == list(BuiltInMasker(MASKS, {}).masked_items([DecodedBatch.of(records)]))


@pytest.mark.parametrize("odd", ["\ud800", 10**30, float("nan"), "a\nb\u2028"])
def test_an_odd_value_hides_no_secret_of_its_batch(odd):
    batch = DecodedBatch.of([LogRecord("a", {"odd": odd}), LogRecord("b", {"password": "hunter2"})])

    _, record = BuiltInMasker(MASKS, {}).masked_items([batch])

    assert "hunter2" not in record.fields["password"]


def test_a_batch_without_secrets_is_passed_on_as_it_is():
    batch = DecodedBatch.of([LogRecord(line, {"n": 1}) for line in HARMLESS])

    (result,) = BuiltInMasker(MASKS, {}).masked_items([batch])

    assert result is batch


def test_a_member_that_its_program_has_emptied_is_no_clue():
    line = json.dumps({"Cookie": ["REDACTED"], "token": None, "secret": "", "password": "[FILTERED]", "n": 1})

    assert not MASKS.may_match(line)
    assert not MASKS.may_match(json.dumps({"log": line}))
    assert MASKS.may_match('{"token":null,"password":["","a"]}')


REPEATED = [
    *(
        "password=",
        "password=x ",
        "PWD=/a",
        "token=[a ",
        'token="',
        "token: a ",
        "mysql  -x ",
        "mysql ",
        "pw=[aaaa ",
        '"api":{',
        f"{BEGIN} {RANDOM * 2} ",
        "a password: b ",
        "TokenService:",
        "<password>",
        "a.",
    ),
    *(
        "--password ",
        "Cookie: a=b; ",
        "Cookie:",
        "Cookie: a='b ",
        "cookies={a: '",
        "Authorization: Digest a=",
        "://a:",
        "a://b:c@d ",
        "mysql -",
        "curl -u ",
    ),
    *(
        "eyJaaaaaaaa",
        "eyJaaaaaaaa.",
        "ghp_aaaaaaaa",
        "Bearer ",
        "4111 ",
        "card 4111111111111111 ",
        BEGIN,
        '["password",',
    ),
    *(
        "password is a1",
        f"token={RANDOM}&",
        "identified by '",
        '"token"]=>\narray(1) {',
        'name="token"\n\n',
        "pw=1@tcp(",
        "password for a ",
        "mysql -h mysql ",
        "--password/",
        "echo aaaa | ",
        "7z a -x ",
        "htpasswd -bbbb",
    ),
]


@pytest.mark.slow
@pytest.mark.parametrize(("start", "piece"), [*(("password=a1 ", piece) for piece in REPEATED), ("htpasswd -b", "n")])
def test_the_time_is_linear_in_the_length_of_a_line(start, piece):
    def seconds(length):
        text = start + piece * (length // len(piece))
        started = time.process_time()
        masked_text(text)
        return time.process_time() - started

    # Sixteen times the length would take 256 times as long if the time were quadratic.
    limit_s = 64 * min(seconds(4_096) for _ in range(3)) + 0.02
    assert any(seconds(65_536) < limit_s for _ in range(3))


@pytest.mark.parametrize("password", ["123456s", "19840512s", "19840512ms"])
def test_a_password_of_digits_and_an_s_is_not_taken_for_a_duration(password):
    assert masked_text(f"the password is {password}") == f"the password is {MASK}"
