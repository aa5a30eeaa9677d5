"""Tests of what the status says about the tokens of hosts, and about calls of another cluster."""

import pytest

from common.cluster.token_file_digest import TokenDigest
from common.protocol.cluster_identity import Profile
from common.security.tokens import Token
from facade.status.config_agreement import listed_elsewhere, token_warnings
from scripts.command_line.admin import tokens

APP, OPERATOR = Token("sensor", ("read", "write"), "a" * 64), Token("operator", ("admin",), "b" * 64)


def warnings_of(*digests):
    """The warnings about the hosts h0, h1 … with these digests."""
    profiles = {f"h{n}:5005": Profile(name="logs", token_digest=digest.current()) for n, digest in enumerate(digests)}
    return list(token_warnings(profiles))


@pytest.mark.parametrize(
    "changed",
    [
        [],
        [Token(APP.name, ("read",), APP.sha256)],
        [Token(APP.name, APP.scopes, "c" * 64)],
        [Token(APP.name, APP.scopes, APP.sha256, ("audit",))],
    ],
)
def test_hosts_with_different_tokens_are_named_and_the_tokens_are_not(tmp_path, changed):
    """Their order is no difference."""
    tokens.write(tmp_path / "0", [APP, OPERATOR])
    tokens.write(tmp_path / "1", [OPERATOR, Token(APP.name, APP.scopes[::-1], APP.sha256)])
    digests = [TokenDigest(tmp_path / name, is_required=True) for name in "01"]
    assert [] == warnings_of(*digests)
    tokens.write(tmp_path / "1", [OPERATOR, *changed])
    (warning,) = warnings_of(*digests)

    assert "h0:5005, another at h1:5005" in warning
    assert not any(secret[:6] in warning for secret in (APP.name, APP.sha256, digests[0].current()))


def test_a_file_that_cannot_be_reloaded_is_reported(tmp_path):
    """A machine without a facade needs none."""
    digests = [TokenDigest(tmp_path / "tokens", is_required=is_required) for is_required in (True, False)]
    assert "invalid at h0:5005, so" in warnings_of(*digests)[0]
    valid = f'[[token]]\nname = "app"\nscopes = ["read"]\nsha256 = "{APP.sha256}"\n'
    for text in ("[", "token = 1", "[[token]]", valid.replace("read", "raed"), valid * 2, f"{valid}revoked = true"):
        (tmp_path / "tokens").write_text(text)
        assert "invalid at h0:5005 and h1:5005" in warnings_of(*digests)[0]


def test_calls_of_another_cluster_to_one_host_fail_only_a_cluster_of_few_hosts():
    """A typo elsewhere does not stop a rolling restart of three hosts."""
    profiles = {"h0:5005": Profile(name="logs", foreign_calls="it is listed")}

    assert ["it is listed"] == listed_elsewhere(profiles, 1)
    assert [] == listed_elsewhere(profiles, 3)


def test_three_hosts_that_another_cluster_lists_are_not_safe():
    """Three of five hosts have lost their disks, and have started with their usual commands."""
    nodes = ("h0:5002", "h1:5002", "h2:5002")
    profiles = {node: Profile(name="logs", address=node, nodes=nodes, foreign_calls="it is listed") for node in nodes}

    assert ["it is listed"] * 3 == listed_elsewhere(profiles, 3)
    assert [] == listed_elsewhere(profiles, 4)
