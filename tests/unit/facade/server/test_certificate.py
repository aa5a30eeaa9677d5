"""Tests of facade.server.certificate, with real files."""

import os
import ssl
import time

import pytest

from common import config
from common.errors import ConfigError
from facade.server.certificate import REPEAT_S, CertificateFiles, load
from facade.tls_settings import with_files
from tests.support.certificates import issue, pair_in
from tests.support.processes import run_command
from tests.support.waiting import ManualClock

pytestmark = pytest.mark.needs("openssl")
DAY_S = 86_400


def watching(pair, **options):
    """The watched files of a pair."""
    return CertificateFiles(pair.certificate, pair.key, **options)


def in_use(files):
    """The certificate for new connections, after two checks."""
    files.refresh()
    files.refresh()
    return ssl.PEM_cert_to_DER_cert(files.current.pem)


def test_each_mistake_names_its_file_and_nothing_prompts_or_waits(tmp_path):
    """OpenSSL itself would say "PEM lib", ask for a passphrase, or wait at a pipe."""
    good, other = issue(tmp_path / "good"), issue(tmp_path / "other")
    weak = issue(tmp_path / "weak", kind=("rsa:1024",))
    client = issue(tmp_path / "client", "-addext", "extendedKeyUsage=clientAuth")
    encrypted, empty, half, pipe = (tmp_path / name for name in ("encrypted", "empty", "half", "pipe"))
    run_command("openssl", "pkey", "-in", good.key, "-aes256", "-passout", "pass:secret", "-out", encrypted)
    empty.touch()
    half.write_text(good.certificate.read_text() + other.certificate.read_text()[:200])
    os.mkfifo(pipe)

    for certificate, key, expected in (
        (tmp_path / "missing", good.key, f"cannot read the TLS certificate {tmp_path / 'missing'}"),
        (good.certificate, pipe, f"{pipe} is not a file"),
        (tmp_path, good.key, f"{tmp_path} is not a file"),
        (good.key, good.certificate, f"{good.key} is not a TLS certificate"),
        (empty, good.key, f"{empty} is not a TLS certificate"),
        (half, good.key, f"{half} is not a TLS certificate"),
        (good.certificate, empty, f"{empty} is not a TLS key"),
        (good.certificate, encrypted, f"{encrypted} is encrypted"),
        (good.certificate, other.key, f"{other.key} does not match"),
        (good.certificate, weak.key, f"{weak.key} does not match"),
        (weak.certificate, weak.key, f"{weak.certificate} cannot be used .*too small"),
        (client.certificate, client.key, f"{client.certificate} cannot be used .*purpose"),
    ):
        with pytest.raises(ConfigError, match=expected):
            load(certificate, key)


@pytest.mark.slow
def test_a_chain_and_the_key_may_share_one_file(tmp_path):
    """The expiry is that of the first certificate."""
    root = issue(tmp_path / "root", days=900)
    middle = issue(tmp_path / "middle", days=500, issuer=root)
    leaf = issue(tmp_path / "leaf", "-addext", "basicConstraints=CA:FALSE", days=30, issuer=middle)
    for chain in ([leaf], [leaf, middle], [leaf, middle, root]):
        (file := tmp_path / "all.pem").write_text(
            leaf.key.read_text() + "".join(pair.certificate.read_text() for pair in chain)
        )
        assert 30 == round((load(file, file).expires_s - time.time()) / DAY_S)


@pytest.mark.slow
def test_the_old_pair_stays_until_both_files_are_replaced(tmp_path, logged):
    """A mismatch that lasts is a warning, once in the log; so are missing files."""
    old, new = issue(tmp_path / "old"), issue(tmp_path / "new")
    files = watching(live := old.copy_to(pair_in(tmp_path)))
    live.certificate.write_bytes(new.certificate.read_bytes())
    files.refresh()
    assert [] == files.warnings
    assert old.der == in_use(files)
    assert ["does not match" in line["event"] for line in logged] == [True]

    live.key.unlink()
    assert old.der == in_use(files)
    assert "cannot read the TLS key" in files.warnings[0]
    new.copy_to(live)
    assert new.der == in_use(files)
    assert [] == files.warnings


@pytest.mark.slow
def test_a_swapped_link_is_followed(tmp_path):
    """Kubernetes replaces a link to a folder. `serve` passes the paths on unresolved."""
    old, new = issue(tmp_path / "old"), issue(tmp_path / "new")
    (tmp_path / "..data").symlink_to("old")
    for name in ("cert.pem", "key.pem"):
        (tmp_path / name).symlink_to(f"..data/{name}")
    settings = config.check({"facade": {"tls_cert": "cert.pem", "tls_key": "elsewhere.pem"}})
    facade = with_files(settings, tmp_path, {"tls_cert": None, "tls_key": str(tmp_path / "key.pem")}).facade
    assert str(tmp_path / "cert.pem") == facade.tls_cert
    assert str(tmp_path / "key.pem") == facade.tls_key
    files = watching(pair_in(tmp_path))
    assert old.der == in_use(files)

    (tmp_path / "draft").symlink_to("new")
    (tmp_path / "draft").replace(tmp_path / "..data")
    assert new.der == in_use(files)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"tls_cert": "a.pem"}, "tls_cert is set without tls_key"),
        ({"tls_key": "a.pem"}, "tls_key is set without tls_cert"),
        ({"tls_cert": "", "tls_key": ""}, "--tls-cert is empty"),
        ({"tls_cert": "a.pem", "tls_key": "b.pem"}, "cannot read the TLS certificate"),
    ],
)
def test_incomplete_options_never_mean_plain_http(tmp_path, options, expected):
    """They are an error before anything starts."""
    with pytest.raises(ConfigError, match=expected):
        with_files(config.Config(), tmp_path, options)


def test_the_expiry_warning_begins_14_days_ahead_and_repeats(tmp_path, logged):
    """Also for a facade that has run since long before. An expired certificate does not prevent a start."""
    pair, clock = issue(tmp_path / "live", days=30), ManualClock(time.time() + 15.9 * DAY_S)
    files = watching(pair, clock=clock)
    files.refresh()
    assert [] == files.warnings
    for step_s, lines in ((0.2 * DAY_S, 1), (60, 1), (REPEAT_S, 2)):
        clock.now_s += step_s
        files.refresh()
        assert files.warnings * lines == [line["event"] for line in logged]
    assert "expires within 14 days" in files.warnings[0]

    clock.now_s += 20 * DAY_S
    restarted = watching(pair, clock=clock)
    assert pair.der == in_use(restarted)
    assert "expired on" in restarted.warnings[0]


def test_a_valid_certificate_is_not_replaced_by_one_that_clients_reject(tmp_path):
    """One that is not valid yet is loaded as soon as it is."""
    live, short = issue(tmp_path / "live"), issue(tmp_path / "short", days=20)
    first, clock = live.der, ManualClock(time.time() + 21 * DAY_S)
    files = watching(live, clock=clock)
    short.copy_to(live)
    assert first == in_use(files)
    assert "expired on" in files.warnings[0]
    assert "not valid before" in files.current.time_problem(time.time() - DAY_S)

    clock.now_s = time.time() + 60
    assert short.der == in_use(files)
    assert [] == files.warnings


def test_an_expired_certificate_gives_way_and_the_copy_keeps_the_previous_one(tmp_path):
    """Another worker may still serve the previous one, also after the files were written once more."""
    live, new = issue(tmp_path / "live", days=1), issue(tmp_path / "new", days=2)
    both = new.certificate.read_text() + live.certificate.read_text()
    files = watching(live, copy=tmp_path / "copy", clock=ManualClock(time.time() + 3 * DAY_S))
    new.copy_to(live)
    assert new.der == in_use(files)
    live.key.write_text(live.key.read_text() + "\n")
    files.refresh()
    assert both == (tmp_path / "copy").read_text()
