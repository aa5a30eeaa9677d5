"""Finds a token by its name."""

from common.security.tokens import Scope, Token, digest_of


def token_named(name, scopes=(Scope.READ,), topics=None):
    return Token(name, scopes, digest_of(name), topics)
