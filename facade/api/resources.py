"""The handlers of documents, metrics, topics and erasure."""

import falcon
import msgspec
import structlog

from common.errors import MissingError
from common.topics import shown_name
from facade import coding
from facade.api import query, topics
from facade.api.documents import NO_STORE
from facade.api.schema import TopicEntry, TopicList
from facade.api.services import Services
from facade.status.metrics import FORMATS

log = structlog.get_logger()


def get_document(services: Services, request: falcon.Request, response: falcon.Response, **path_params: str) -> None:
    """Answer with the document, or with 304 if the client has it already."""
    document = services.documents[str(request.uri_template)]({**request.params, **path_params})
    response.status = falcon.code_to_http_status(document.status)
    response.content_type = document.media_type
    response.set_headers(document.headers)
    if document.gzipped:
        response.append_header("Vary", "Accept-Encoding")
    if document.etag:
        response.etag = falcon.ETag.loads(f'W/"{document.etag}"')  # weak, because gzip changes the bytes
        if any(tag in ("*", document.etag) for tag in request.if_none_match or ()):
            response.status = falcon.HTTP_304
            return
    response.data = document.body
    if document.gzipped and coding.accepts(request.get_header("Accept-Encoding"), coding.GZIP):
        response.data = document.gzipped
        response.set_header("Content-Encoding", "gzip")


def get_metrics(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Answer with all metrics."""
    response.content_type = request.client_prefers(FORMATS) or FORMATS[0]
    response.data = services.metrics.text(response.content_type)
    response.set_headers(NO_STORE)


def list_topics(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Answer with the topics that the request may read."""
    names = map(shown_name, topics.readable(services.topics, request))
    response.data = msgspec.json.encode(TopicList(tuple(map(TopicEntry, names))))
    response.set_headers(NO_STORE)


def erase_message(services: Services, request: falcon.Request, response: falcon.Response, message_id: str) -> None:
    """Erase one message; 404 if there never was one."""
    message_id = query.message_id(message_id, "the id")
    erased = services.client.erase(message_id, request.context.timing)
    response.set_header("X-Logging-Node", erased.node)
    if not erased.known:
        raise MissingError(f"there is no message {message_id}")
    log.info("erased", id=message_id, node=erased.node, client=request.context.client or request.remote_addr)
    response.status = falcon.HTTP_204
