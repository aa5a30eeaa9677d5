"""Builds the links from an alert notification to the page of the error that it is about.

A link has no time range, and nothing in it is specific to a host. It names the error by its kind and service, and the
occurrence by its id. So it still opens the error after retention has removed that occurrence. The parameters are
defined in the UI's `errors/error-link.js`.
"""

import re
from typing import NamedTuple
from urllib.parse import quote, urlencode

from common.alerts.destinations import new_message_kinds_text
from common.alerts.destinations.notification_content import Contents, NotificationContent
from common.alerts.notifications import FLOOD_KINDS, RECORD_KIND
from common.alerts.rules import RuleKind
from common.error_tracking.error_line_definition import ERRORS
from common.error_tracking.marks.mark_storage import MarkScope
from common.protocol.log_message import Message, fields_of
from common.query.conditions.condition_tree import Builtin
from common.query.error_tracking import classify_record
from common.query.protocol.search import Matcher, encoded_search
from common.query.records import derived_record_values, service_and_host
from common.query.syntax.parser import parse
from common.topics import shown_name

OPEN_THE_ERROR = "Open the error"
LINK_CHARACTERS = 1_500  # leaves room for the other links in Discord's embeds and in ntfy's headers
LISTED_LINK_CHARACTERS = 500  # A summary has up to FLOOD_KINDS of these.
CAPTION_CHARACTERS = 40  # of the kind in a listed link, and half as many of its service
_ERROR_LINES = Matcher(encoded_search(parse(ERRORS)))


class NamedError(NamedTuple):
    """The kind of an error, perhaps with wildcards, and the scope and the key of one of its lines."""

    kind: str
    scope: MarkScope
    key: str


def is_error(message: Message) -> bool:
    """True if a message has an error level or a 5xx status."""
    return _ERROR_LINES.matches(message)


def error_link(page_url: str, contents: Contents, limit: int = LINK_CHARACTERS) -> str:
    """Return the link to the web page of the error that an alert is about, or "" if it is not about exactly one.

    `contents` has the notifications that are sent together. If the full link has more than `limit` characters, a short
    one is tried. That names only one message of the error, from which the page looks up the rest.
    """
    if len(contents) > 1:
        return ""
    parameters = _parameters(contents[0])
    if not parameters:
        return ""

    # The parameter `at` is that message's id.
    short_parameters = {name: value for name, value in parameters.items() if name in ("at", "topic")}
    for candidate in (parameters, short_parameters):
        link = f"{page_url}?{urlencode({'view': 'error', **candidate}, quote_via=quote)}"
        identifies_error = "kind" in candidate or "at" in candidate
        if len(link) <= limit and identifies_error:
            return link
    return ""


def listed_error_links(page_url: str, contents: Contents) -> dict[str, str]:
    """Return a link for each of the first errors in a summary of new kinds, as {"1. shop: KeyError in pay": URL}.

    The numbers follow the summary's order. A single notification is not a summary, and gets {}.
    """
    if len(contents) == 1:
        return {}
    # A kind without `values` is only counted in the summary ("and 5 more"), so it gets no number.
    listed = [content for content in contents if content.notification.new_kinds and content.notification.values]
    return {
        f"{number}. {_caption(content)}": link
        for number, content in enumerate(listed[:FLOOD_KINDS], 1)
        if (link := error_link(page_url, [content], LISTED_LINK_CHARACTERS))
    }


def named_error(content: NotificationContent) -> NamedError | None:
    """Return the error to which a notification links, or None if it has none, or no example of it."""
    parameters = _parameters(content)
    example = next((line for line in content.lines if line.id == parameters.get("at")), None)
    if not example:
        return None
    scope = MarkScope.of(parameters["topic"], parameters["service"] or None)
    return NamedError(parameters["kind"], scope, classify_record.key_of(example.msg, fields_of(example.fields)))


def _caption(content: NotificationContent) -> str:
    """Name an error briefly: the kind `KeyError at cart.py:pay` of the service `shop` is "shop: KeyError in pay"."""
    parameters = _parameters(content)
    service = _words(parameters.get("service", ""), CAPTION_CHARACTERS // 2)
    kind = _words(re.sub(r" at \S+?:", " in ", parameters["kind"], count=1), CAPTION_CHARACTERS) or "Error"
    return f"{service}: {kind}" if service else kind


def _words(text: str, limit: int) -> str:
    """Keep only the letters and digits of a text from the log, so that no chat finds markup, a mention or a URL."""
    words = " ".join(re.findall(r"[^\W_]+", text))
    return words if len(words) <= limit else f"{words[: limit - 1].rstrip()}…"


def _parameters(content: NotificationContent) -> dict[str, str]:
    """Return the URL parameters that open the page of a notification's error, or {} if it is not about one error.

    An example is `{"kind": "KeyError at cart.py:pay", "service": "shop", "at": MESSAGE_ID, "topic": "default"}`. They
    come from the first example line that is an error. If there are no example lines, but the notification reports a new
    kind of message, they come from the notification itself.
    """
    notification = content.notification
    # A recovery, an alert about missing lines (ABSENT) and a digest (CHANGES) are about no particular error.
    if not notification.occasion.is_firing or notification.shown_kind in (RuleKind.ABSENT, RuleKind.CHANGES):
        return {}
    if notification.new_kinds > 1:  # It only counts several kinds, and names none.
        return {}
    new_kind = new_message_kinds_text.text_of(notification, RECORD_KIND) if notification.new_kinds else ""
    first_error = next((line for line in content.lines if is_error(line)), None)
    if first_error:
        parameters = _parameters_from_example(first_error, new_kind)
    elif new_kind and not content.lines:
        parameters = _parameters_without_example(content, new_kind)
    else:
        return {}

    if environment := content.group.get(derived_record_values.ENVIRONMENT):
        parameters["environment"] = environment
    return parameters


def _parameters_from_example(example: Message, notified_kind: str) -> dict[str, str]:
    """Return the URL parameters that open an error's page at the message `example`.

    `notified_kind` is the kind of message that the notification reports as new, or "" if it reports none.
    """
    fields = fields_of(example.fields)
    example_kind_id = classify_record.key_of(example.msg, fields)

    # Prefer the notification's kind, which may be a template for several variants. But a template of requests, such as
    # `GET /<*> 500`, would also cover paths that have pages of their own, so a request takes the example's exact kind.
    kind = notified_kind
    if not kind or classify_record.category_of(example_kind_id) == "request":
        kind = classify_record.spelled(example_kind_id)

    # This has at most one entry, such as {"app": "shop"}.
    service_fields = service_and_host.source_of(Builtin.SERVICE, example.msg, fields)
    service = next(iter(service_fields.values()), "")
    return {"kind": kind, "service": service, "at": example.id, "topic": shown_name(example.topic)}


def _parameters_without_example(content: NotificationContent, kind: str) -> dict[str, str]:
    """Return the URL parameters of an error's page from the notification alone, for when its lines cannot be read."""
    parameters = {"kind": kind}
    if "@service" in content.group:
        parameters["service"] = content.group["@service"] or ""
    if content.notification.ids:
        parameters["at"] = content.notification.ids[0]
    if content.rule.topics:
        parameters["topic"] = ",".join(map(shown_name, content.rule.topics))
    return parameters
