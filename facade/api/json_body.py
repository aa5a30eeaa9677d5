"""Helpers with which handlers decode a small JSON request body and send a JSON response."""

from typing import TypeVar

import falcon
import msgspec

from common.errors import RequestError, TooLargeError, without_pattern
from facade.api.health_and_status import NO_STORE
from facade.json_nesting import check_nesting

BODY_BYTES = 65_536

Body = TypeVar("Body")


def decode(request: falcon.Request, body_type: type[Body], example: str) -> Body:
    """Decode the request's body as JSON into the Struct type `body_type`, ignoring its Content-Type.

    Raises TooLargeError for a body over BODY_BYTES. Raises RequestError for an invalid one, with a message that lists
    the known members and shows `example`.
    """
    if len(data := request.bounded_stream.read(BODY_BYTES + 1)) > BODY_BYTES:
        raise TooLargeError(f"the body has over {BODY_BYTES} bytes, which is the limit")
    try:
        return msgspec.json.decode(check_nesting(data), type=body_type)
    except ValueError as error:
        fields = msgspec.structs.fields(body_type)  # type: ignore[arg-type]
        members = ", ".join(field.encode_name for field in fields)
        raise RequestError(f"{without_pattern(error)[:200]}; known: {members}, as in {example}") from error


def answer(response: falcon.Response, document: msgspec.Struct) -> None:
    response.data = msgspec.json.encode(document)
    response.set_headers(NO_STORE)
