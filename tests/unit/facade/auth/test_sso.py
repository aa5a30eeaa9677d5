"""Tests of facade.auth.sso: which headers of a proxy give which role, and the near misses that give none."""

import pytest

from common.errors import UnauthenticatedError
from common.security.tokens import Scope, digest_of
from common.settings import RoleSettings, SsoSettings
from facade.auth.sso import SingleSignOn

OPERATORS = RoleSettings(groups=("ops", "oncall@example.org", "Büro"), scopes=("write",), topics=("*",))
EVERYBODY = RoleSettings(groups=("*",), scopes=("read",), topics=("default",))
HEADERS = {"X-Proxy-Secret": "proxy", "Remote-User": "ada", "Remote-Groups": "ops"}


def identify(changed_headers, roles=(OPERATORS,), **settings):
    sso = SingleSignOn(SsoSettings(secret_sha256=digest_of("proxy"), **settings), roles)
    return sso.identify((HEADERS | changed_headers).get)


@pytest.mark.parametrize("groups", ["ops", "web,ops", "web, ops ,db", "oncall@example.org", "B\xc3\xbcro"])
def test_a_member_of_one_of_its_groups_has_a_role(groups):
    """Spaces around a group do not count. The last example is UTF-8, as WSGI hands it over."""
    assert (Scope.WRITE,) == identify({"Remote-Groups": groups}).scopes


@pytest.mark.parametrize(
    "groups",
    [
        *("devops", "ops-interns", "op", "OPS", "web ops", "web;ops", "/ops", "*", "", ",", None),
        *("oncall@example.org.example", "oncall@example.com", "guest@example.org", "oncall"),
    ],
)
def test_a_similar_group_gives_no_role(groups):
    """A group must be equal to that of the role: a part of it, a longer name or another case is another group."""
    assert () == identify({"Remote-Groups": groups}).scopes


def test_the_name_of_a_user_is_no_group():
    assert () == identify({"Remote-User": "ops", "Remote-Groups": ""}).scopes


def test_a_role_for_everybody_needs_no_group_and_stays_in_its_topics():
    user = identify({"Remote-Groups": None}, (OPERATORS, EVERYBODY))

    assert (Scope.READ,) == user.scopes
    assert ("",) == user.topics(Scope.READ)


def test_only_the_configured_separator_divides_groups():
    assert (Scope.WRITE,) == identify({"Remote-Groups": "web|ops"}, groups_separator="|").scopes
    assert () == identify({"Remote-Groups": "web,ops"}, groups_separator="|").scopes


def test_only_the_configured_headers_count():
    """The proxy overwrites only those, so a visitor could send the default ones."""
    user = identify({"X-User": "bob"}, user_header="X-User", groups_header="X-Groups")

    assert "bob" == user.name
    assert () == user.scopes
    with pytest.raises(UnauthenticatedError, match="X-User"):
        identify({}, user_header="X-User")


@pytest.mark.parametrize("secret", ["prox", "proxy2", "PROXY", digest_of("proxy")])
def test_a_similar_secret_is_refused(secret):
    with pytest.raises(UnauthenticatedError, match="secret_sha256"):
        identify({"X-Proxy-Secret": secret})


@pytest.mark.parametrize("secret", [None, "", " "])
def test_without_the_secret_the_headers_name_nobody(secret):
    assert identify({"X-Proxy-Secret": secret}) is None


def test_a_name_has_up_to_256_printable_characters_and_keeps_its_case():
    assert "A" * 256 == identify({"Remote-User": "A" * 256}).name
    for name in ("A" * 257, "ada\nbob", " "):
        with pytest.raises(UnauthenticatedError, match="Remote-User"):
            identify({"Remote-User": name})


def test_a_star_among_the_topics_of_a_role_means_all():
    role = RoleSettings(groups=("ops",), scopes=("read",), topics=("web", "*"))
    assert identify({}, (role,)).topics(Scope.READ) is None
