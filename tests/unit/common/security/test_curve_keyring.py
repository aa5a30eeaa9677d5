"""Tests of common.security.curve_keyring: the files of keys, and the names that belong to them."""

import pytest

from common.errors import ConfigError
from common.security.curve_keyring import Keyring
from scripts.command_line.admin import keys
from tests.support.waiting import ManualClock

OWN, PEER = "127.0.0.1:5002", "127.0.0.1:5003"
RELOAD_S = 1.0  # within which a changed file counts


@pytest.fixture
def clock():
    """The clock of `ring`."""
    return ManualClock()


@pytest.fixture
def ring(tmp_path, clock):
    """The keyring of OWN, which has the key of PEER."""
    for name in (OWN, PEER):
        keys.write_pair(tmp_path, name)
    return Keyring(tmp_path, OWN, clock=clock)


def test_each_key_belongs_to_an_address(ring):
    """A key has a name, which is an address, and an address has a key."""
    key = ring.key_of(PEER)

    assert PEER == ring.name_of(key)
    assert OWN == ring.name_of(ring.public)
    assert ring.key_of("127.0.0.1:5004") is None
    assert ring.name_of("nobody's") is None
    assert ring.has_key_of(PEER) is True
    assert ring.has_key_of("127.0.0.1:5004") is False


def test_changed_files_are_noticed_within_a_second(tmp_path, ring, clock, logged):
    """A new file admits its owner, a removed one excludes it, and a replaced one does both."""
    key = ring.key_of(PEER)
    keys.write_pair(tmp_path, "127.0.0.1:5004")
    assert not ring.has_key_of("127.0.0.1:5004")  # the files were read just before

    clock.now_s += RELOAD_S
    assert ring.has_key_of("127.0.0.1:5004")

    keys.write_pair(tmp_path, PEER, replace=True)
    clock.now_s += RELOAD_S
    assert ring.name_of(key) is None
    assert PEER == ring.name_of(ring.key_of(PEER))

    (tmp_path / f"{PEER}.pub").unlink()
    clock.now_s += RELOAD_S
    assert not ring.has_key_of(PEER)
    assert ["keys changed"] * 3 == [line["event"] for line in logged]


def test_an_invalid_file_is_ignored(tmp_path, ring, clock, logged):
    """It is logged once, and the other keys stay valid."""
    (tmp_path / "127.0.0.1:5009.pub").write_bytes(b"\xff not a key")
    clock.now_s += RELOAD_S
    assert not ring.has_key_of("127.0.0.1:5009")
    clock.now_s += RELOAD_S

    assert ring.has_key_of(PEER)
    assert ["127.0.0.1:5009.pub"] == [line["file"] for line in logged if "no valid" in line["event"]]


def test_the_keys_stay_valid_while_the_folder_is_missing(tmp_path, ring, clock):
    """A disk that is unavailable for a moment must not end a cluster."""
    away = tmp_path.rename(tmp_path.parent / "away")
    clock.now_s += RELOAD_S
    assert ring.has_key_of(PEER)

    away.rename(tmp_path)
    tmp_path.joinpath(f"{PEER}.pub").unlink()
    clock.now_s += RELOAD_S
    assert not ring.has_key_of(PEER)


def test_a_file_that_cannot_be_read_does_not_keep_removed_keys_valid(tmp_path, ring, clock):
    """A removed key is excluded although another file is broken; that one is valid when it can be read."""
    key = tmp_path.joinpath(f"{PEER}.pub").read_text()
    tmp_path.joinpath(f"{PEER}.pub").unlink()
    other = tmp_path.joinpath("127.0.0.1:9.pub")
    other.symlink_to(tmp_path / "nowhere")  # also root cannot read it
    clock.now_s += RELOAD_S
    assert ring.has_key_of(PEER) is False
    assert ring.has_key_of("127.0.0.1:9") is False
    assert ring.has_key_of(OWN) is True

    tmp_path.joinpath("nowhere").write_text(key)
    clock.now_s += RELOAD_S
    assert ring.has_key_of("127.0.0.1:9")


def test_a_process_keeps_its_own_public_key(tmp_path, ring, clock):
    """A process whose own file is removed can still call others until it stops."""
    before = ring.public
    tmp_path.joinpath(f"{OWN}.pub").unlink()
    clock.now_s += RELOAD_S
    assert ring.has_key_of(OWN) is False
    assert before == ring.public


@pytest.mark.parametrize(
    ("spoil", "message"),
    [
        (lambda folder: (folder / f"{OWN}.key").unlink(), "No such file"),
        (lambda folder: (folder / f"{OWN}.key").chmod(0o640), "chmod 600"),
        (lambda folder: (folder / f"{OWN}.key").chmod(0o604), "chmod 600"),
        (lambda folder: (folder / f"{OWN}.key").write_text("~" * 40), "40 characters of Z85"),
        (lambda folder: (folder / f"{OWN}.key").write_text("short\n"), "40 characters of Z85"),
        (lambda folder: (folder / f"{OWN}.key").write_bytes(b"\xff"), "not UTF-8"),
        (lambda folder: (folder / f"{OWN}.pub").unlink(), "there is no valid"),
    ],
)
def test_a_process_without_valid_keys_does_not_start(tmp_path, spoil, message):
    """The error names the file and the remedy."""
    keys.write_pair(tmp_path, OWN)
    assert callable(spoil)
    spoil(tmp_path)

    with pytest.raises(ConfigError, match=message):
        Keyring(tmp_path, OWN)


def test_a_number_that_is_too_large_is_no_key(tmp_path, ring, clock):
    """Five characters of a key are 32 bits: libzmq would refuse larger numbers when the key is used."""
    (tmp_path / f"{PEER}.pub").write_text("%nSc1" * 8)
    clock.now_s += RELOAD_S
    assert not ring.has_key_of(PEER)
    (tmp_path / f"{PEER}.pub").write_text("%nSc0" * 8)
    clock.now_s += RELOAD_S
    assert ring.has_key_of(PEER)


def test_a_secret_key_is_no_public_one_and_one_wrong_group_spoils_a_key(tmp_path, ring, clock):
    (tmp_path / f"{PEER}.pub").write_text("%nSc0" * 7 + "%nSc1")
    clock.now_s += RELOAD_S
    assert not ring.has_key_of(PEER)
    assert ring.name_of(ring.secret) is None
