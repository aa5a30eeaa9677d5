"""Turns the parameters of `GET /v1/error` into the query that selects the lines of one error. It does no I/O."""

from typing import NamedTuple

from common.error_tracking.error_line_definition import ERRORS
from common.error_tracking.marks.search_conditions import value_term
from common.errors import RequestError
from common.protocol.log_message import Message, fields_of
from common.query.conditions.condition_tree import Builtin
from common.query.error_tracking import classify_record
from common.query.grouping.group_by_dimensions import ENVIRONMENT, RECORD_KIND, VALUE_CHARACTERS
from common.query.records.service_and_host import source_of
from common.query.syntax.conditions import QUERY_CHARACTERS, TERMS
from common.query.syntax.quoting import quoted
from facade.api import query_string
from facade.error_tracking.marks.schema import KIND_CHARACTERS

PARAMETERS = ("kind", "service", "except", "environment", "at", "with", query_string.TOPIC)
RESERVED_CHARACTERS = 120  # The counts of users and places, and the search for neighbours add terms to the query.
RESERVED_TERMS = 14  # A query needs fewer terms than this for everything but the excepted kinds.


class ErrorSelection(NamedTuple):
    """The error that a request asks for.

    Attributes:
        kind: a value of `@record(kind)`, perhaps with wildcards. None means that of the message `at`.
        service: "" selects the lines without a service, and None those of all services.
        excepted: kinds that fit `kind`, but do not belong to this error.
        environment: None selects all environments.
        at: the id of the occurrence to show, or "" for the newest.
    """

    kind: str | None
    service: str | None
    excepted: tuple[str, ...]
    environment: str | None
    at: str

    def with_kind_and_service_of(self, message: Message) -> "ErrorSelection":
        """Return this selection with the kind of `message`, and with its service unless the request has named one."""
        fields = fields_of(message.fields)
        service = self.service
        if service is None:
            service_by_field = source_of(Builtin.SERVICE, message.msg, fields)  # at most one entry
            # Truncate the name as queries do when they count by service. "" means that the message has no service.
            service = next(iter(service_by_field.values()), "")[:VALUE_CHARACTERS]
        kind = classify_record.spelled(classify_record.key_of(message.msg, fields))
        return self._replace(kind=kind, service=service)

    def query(self, *, only_errors: bool) -> str:
        """Build the query for the lines of this error, such as `@service="shop" @record(kind) = "disk full"`.

        With `only_errors`, a further term leaves out the lines of this kind that do not count as errors.
        """
        terms = self._place_terms(only_errors=only_errors)
        terms.append(f"{RECORD_KIND} = {quoted(self.kind or '')}")
        if self.excepted:
            excepted_kinds = ", ".join(map(quoted, self.excepted))
            terms.append(f"-{RECORD_KIND} = ({excepted_kinds})")
        return " ".join(terms)

    @property
    def query_for_all_kinds(self) -> str:
        """The query for all errors of this service and environment."""
        return " ".join(self._place_terms(only_errors=True))

    def _place_terms(self, *, only_errors: bool) -> list[str]:
        terms = [f"({ERRORS})"] if only_errors else []
        if self.service is not None:
            terms.append(value_term("@service", self.service or None))
        if self.environment:
            terms.append(value_term(ENVIRONMENT, self.environment))
        return terms

    @property
    def fits_in_query(self) -> bool:
        """False if there are so many excepted kinds that the query would exceed its limits."""
        # Each excepted kind is one term. The reserves are for the other terms, and those that some counts add.
        has_few_terms = len(self.excepted) <= TERMS - RESERVED_TERMS
        return has_few_terms and len(self.query(only_errors=True)) <= QUERY_CHARACTERS - RESERVED_CHARACTERS


def parse(parameters: query_string.Parameters) -> ErrorSelection:
    """Validate the parameters of `GET /v1/error`.

    An empty one counts as absent, except for `service`. An empty `kind` without `at` means lines without a text.

    Raises:
        RequestError: a parameter is unknown, repeated or too long, or neither `kind` nor `at` is given.
    """
    query_string.refuse_unknown(parameters, PARAMETERS)
    repeatable = ("except", query_string.TOPIC)
    given = query_string.single({name: value for name, value in parameters.items() if name not in repeatable})
    except_values = query_string.as_list(parameters.get("except", []))
    excepted = tuple(dict.fromkeys(kind for kind in except_values if kind))
    if "kind" not in given and not given.get("at"):
        raise RequestError(
            "name an error with kind, as in kind=disk+full&service=shop, or with at, the id of a message"
        )
    named_values = list(given.items()) + [("except", kind) for kind in excepted]
    for name, value in named_values:
        if len(value) > KIND_CHARACTERS:
            raise RequestError(f"{name} has at most {KIND_CHARACTERS:,} characters")
    return ErrorSelection(
        kind=given.get("kind") or (None if given.get("at") else ""),
        service=given.get("service"),
        excepted=excepted,
        environment=given.get("environment") or None,
        at=query_string.message_id(given["at"], "at") if given.get("at") else "",
    )
