"""Decides whether a request from one of Sentry's SDKs is allowed, by its DSN key.

The routes of SDKs have no scope, and the middleware does not apply its cross-site rules to them. Each declares one
of the `authenticate` functions instead. Tokens and cookies mean nothing there, and a key means nothing elsewhere.
"""

import io
from collections.abc import Mapping
from dataclasses import dataclass

import falcon
from msgspec.structs import replace

from common.errors import CrossSiteError, ForbiddenError, UnauthenticatedError
from common.security.sentry_dsn_keys import WEB_TOPIC, DsnKey
from common.topics import TopicSettings
from facade import compression_and_charsets
from facade.api.handler_dependencies import Services
from facade.auth.cross_site_protection import is_cross_site
from facade.ingest.api.http_upload_adapter import body_of
from facade.ingest.memory_limits import SMALL_BYTES
from facade.ingest.store_request_body import Body
from facade.sentry.dsn_keys import DsnKeys
from facade.sentry.envelopes import MAX_HEADER_BYTES, dsn_in
from facade.sentry.rate_limits import DataCategory, KeyQuota, QuotaError
from facade.sentry.sent_keys import key_in_dsn, key_in_header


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


def authenticate(services: Services, request: falcon.Request, project: str, key: str = "", **_path: str) -> None:
    """Admit the sender, and leave it in `request.context.sender`. Only the path of a check-in has a `key`."""
    request.context.sender = admit_sender(services, request, project, key)


def authenticate_envelope(services: Services, request: falcon.Request, project: str) -> None:
    """Like `authenticate`. It may read the start of the body, so the handler must use `request.context.body`."""
    body = body_of(request)
    key = key_in_request(request)
    dsn = ""
    if not key:  # A tunnel forwards only the body, whose first line has the DSN.
        dsn, body = _peek_at_dsn(body)
    request.context.body = body
    request.context.sender = admit_sender(services, request, project, key, dsn=dsn)


def admit_sender(
    services: Services, request: falcon.Request, project: str, sent_key: str = "", *, dsn: str = ""
) -> EventSender:
    """Check the DSN key of a request, and return its holder. This does not read the body.

    `project` is the number in the request's path. Without `sent_key`, the key is that of `key_in_request`, or else
    that of `dsn`, which is the DSN in an envelope's headers.

    Raises:
        UnauthenticatedError: the key is missing, unknown or revoked, or belongs to another project.
        CrossSiteError: the request comes from a web page that may not use the key.
        ForbiddenError: this server's configuration no longer suits the key's topic.
        QuotaError: the key has used up its CPU time, or has sent too many events or oversized requests.
        ServiceError: no node answers.
    """
    sent_key = sent_key or key_in_request(request) or key_in_dsn(dsn)
    if not sent_key:
        raise UnauthenticatedError(
            "the key of a DSN is needed, as `sentry_key` in the header X-Sentry-Auth or in the query; "
            "`threefold dsn add SERVICE` creates a DSN"
        )
    key = services.state(DsnKeys).authenticate(sent_key, project)
    _check_page(key, request)
    if problem := topic_problem(key, services.topics):
        raise ForbiddenError(problem)
    quota = services.state(DsnKeys).quota(key)
    quota.admit_request()
    request.context.on_too_large = quota.count_oversized
    return EventSender(key.name, key.service, key.topic, key.is_for_web, quota)


def key_in_request(request: falcon.Request) -> str:
    """Return the DSN key in a request's headers or query string, or "" if it has none."""
    return (
        key_in_header(request.get_header("X-Sentry-Auth"))
        or request.get_param("sentry_key")
        or key_in_header(request.get_header("Authorization"))
    )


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


def _peek_at_dsn(body: Body) -> tuple[str, Body]:
    """Return the DSN in an envelope's headers or "", and a body that can still be read from its start.

    The sender is not known yet, so this reads and decompresses only the start of the body.
    """
    peeked = body.read(SMALL_BYTES)
    encoding = body.content_encoding or compression_and_charsets.detected(peeked)
    start = b""
    for piece in compression_and_charsets.decoded_pieces(peeked, iter(()), encoding, SMALL_BYTES):
        start += piece
        if b"\n" in piece or len(start) > MAX_HEADER_BYTES:
            break

    unread = io.BytesIO(peeked)

    def read(size: int) -> bytes:
        first_part = unread.read(size)
        return first_part + body.read(size - len(first_part))

    return dsn_in(start), replace(body, read=read)
