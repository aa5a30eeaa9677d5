"""Tests of facade.auth.read_position_encryption: the positions of limited tokens."""

import pytest

from common.errors import RequestError
from common.protocol.read_position import Fold, Position
from common.security import tokens
from facade.auth.access import Access
from facade.auth.read_position_encryption import Seal

SEAL = Seal(bytes(range(32)), is_needed=True)


def position(origins, records):
    """The position after some records of each of some starts of a node."""
    vector = {2**60 + 2 * origin: records for origin in range(origins)}
    return Position.of(vector, vector, recent=vector, active=()).text()


def test_sealed_positions_differ_but_have_one_length():
    """Neither shows whether, or by how much, other topics have grown."""
    plain = [position(origins, records) for origins in (0, 3, 500) for records in (1, 1, 128, 2**40)]
    sealed = [SEAL.sealed(text) for text in plain]

    assert plain == [SEAL.opened(text) for text in sealed]
    assert len(plain) == len(set(sealed))
    assert 1 == len(set(map(len, sealed)))
    assert len(sealed[0]) < 500


def test_a_changed_position_and_another_key_are_refused():
    """Either would open as some other position, and skip or repeat messages."""
    sealed = SEAL.sealed(position(3, 7))
    (fold,) = Position.parse(sealed).folds
    changed = Position({}, (fold._replace(unread=fold.unread[:-1] + bytes([fold.unread[-1] ^ 1])),)).text()

    for seal, text in ((SEAL, changed), (Seal(bytes(32)), sealed), (Seal(), sealed)):
        with pytest.raises(RequestError, match="position_key"):
            seal.opened(text)


def test_a_plain_position_with_one_fold_is_not_taken_for_a_sealed_one():
    plain = Position({}, (Fold(1, b"", bytes(8)),)).text()
    assert plain == SEAL.opened(plain)


def test_only_a_limited_token_gets_sealed_positions():
    assert position(3, 7) == Seal(SEAL.key).sealed(position(3, 7))
    assert position(3, 7) == Seal(SEAL.key).opened(SEAL.sealed(position(3, 7)))


def test_a_receipt_outlasts_the_addition_of_a_key_to_the_token_file():
    """A receipt that no longer opens is reported as a gap."""
    token = tokens.Token("web", (tokens.Scope.WRITE,), tokens.digest_of("secret"))

    def seal_with(file_key):
        known = tokens.Tokens(tokens.TokenFile(position_key=file_key))
        known.apply([tokens.TokenEntry(token, "1", "admin", key="a" * 64)])
        return Access(known).seal(("shop",))

    before, after = seal_with(""), seal_with("b" * 64)

    assert 777 == after.opened_number(5, before.sealed_number(5, 777))
    assert before.opened_number(5, after.sealed_number(5, 777)) is None
    assert after.opened_number(6, after.sealed_number(5, 777)) is None
