"""Decides whether a request from one of Sentry's SDKs is allowed, by its DSN key.

The routes of SDKs have no scope, and the middleware does not apply its cross-site rules to them. So each of their
handlers must begin with `admit_sender`. Tokens and cookies mean nothing there, and a key means nothing elsewhere.
"""

from collections.abc import Mapping
from dataclasses import dataclass

import falcon

from common.errors import CrossSiteError, ForbiddenError, UnauthenticatedError
from common.security.sentry_dsn_keys import WEB_TOPIC, DsnKey
from common.topics import TopicSettings
from facade.api.handler_dependencies import Services
from facade.auth.cross_site_protection import is_cross_site
from facade.auth.sentry_rate_limits import DataCategory, KeyQuota, QuotaError


@dataclass(frozen=True)
class EventSender:
    """The holder of a valid DSN key.

    Attributes:
        name: the name of the key.
        service: the service of all its records.
        topic: the stored name of the topic of all its records.
        is_for_web: True if the key is public, so that anybody may be the sender.
    """

    name: str
    service: str
    topic: str
    is_for_web: bool
    quota: KeyQuota

    def take(self, records: int, category: DataCategory = DataCategory.ERROR) -> bool:
        """Charge records to the key's rate limit. Return False, and charge nothing, if they exceed it."""
        return self.quota.take(records, category)

    def refusal(self, category: DataCategory = DataCategory.ERROR, records: int = 1) -> QuotaError:
        """Build the error for records that `take` has refused. Raising it answers 429 with the protocol's headers."""
        return self.quota.refusal(category, records)


def admit_sender(services: Services, request: falcon.Request, project: str, sent_key: str) -> EventSender:
    """Check the DSN key of a request, and return its holder. This does not read the body.

    `project` is the number in the request's path. `sent_key` is the key that the request has, or "".

    Raises:
        UnauthenticatedError: the key is missing, unknown or revoked, or belongs to another project.
        CrossSiteError: the request comes from a web page that may not use the key.
        ForbiddenError: this server's configuration no longer suits the key's topic.
        QuotaError: the key has used up its CPU time, or has sent too many events or oversized requests.
        ServiceError: no node answers.
    """
    if not sent_key:
        raise UnauthenticatedError(
            "the key of a DSN is needed, as `sentry_key` in the header X-Sentry-Auth or in the query; "
            "`threefold dsn add SERVICE` creates a DSN"
        )
    key = services.dsn_keys.authenticate(sent_key, project)
    _check_page(key, request)
    if problem := topic_problem(key, services.topics):
        raise ForbiddenError(problem)
    quota = services.dsn_keys.quota(key)
    quota.admit_request()
    request.context.key_quota = quota  # The middleware charges it if the body turns out to be too large.
    return EventSender(key.name, key.service, key.topic, key.is_for_web, quota)


def topic_problem(key: DsnKey, topics: Mapping[str, TopicSettings]) -> str:
    """Explain why a key may not write into its topic, given the declared `topics`. Return "" if it may."""
    # The default topic is stored as "", and has no size limit of its own.
    has_own_size_limit = bool(key.topic) and key.topic in topics and topics[key.topic].retention_gb > 0
    if key.is_for_web and not has_own_size_limit:
        topic = key.topic or WEB_TOPIC
        return (
            "a key for web pages is public, so it needs a topic with a size limit of its own: put `retention_gb = 1` "
            f"under `[topics.{topic}]` in config.toml on every host, restart them, and create the key for that topic "
            f"(--topic {topic})"
        )
    if key.topic not in topics:
        return f"the topic {key.topic} is not declared: add `[topics.{key.topic}]` to config.toml on every host"
    return ""


def _check_page(key: DsnKey, request: falcon.Request) -> None:
    """Raise CrossSiteError if the request comes from a web page that may not use the key.

    Browsers send Origin with every POST, even to the page's own site. Other programs can omit or forge it, so this
    keeps away only the visitors of other sites.
    """
    origin = request.get_header("Origin")
    is_from_page = origin is not None or is_cross_site(request.get_header)
    if not is_from_page:
        return
    origin = origin or "null"  # Browsers use this value for a page without an origin, such as a local file.
    if not key.is_for_web:
        raise CrossSiteError(
            f"the request comes from a web page ({origin[:100]}), but its DSN is not for web pages; "
            "`threefold dsn add SERVICE --web ORIGIN` creates one that is"
        )
    if not key.allows_origin(origin):
        raise CrossSiteError(f"this DSN is not for pages of {origin[:100]}; `threefold dsn list` shows its origins")
