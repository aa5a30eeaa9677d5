"""`/v1/collect`: the keyed chunks of `threefold collect`."""

from typing import Annotated

import falcon
import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from common.errors import KeyConflictError
from facade.api import query
from facade.api.services import Services
from facade.api.write.ingest import added_fields, timestamps_of
from facade.api.write.upload import open_upload_with_random_keys, other_parameters
from facade.ingest.formats.chunks import ChunkReader, ChunkResult
from facade.ingest.formats.table import Format, FormatOptions


class CollectResult(Struct, frozen=True):
    """The response to `POST /v1/collect`."""

    stored: Annotated[int, Meta(description="Number of records that this attempt or an earlier one has stored")]
    chunks: list[ChunkResult]
    differing: Annotated[int, Meta(description="Those that were stored in another form")] | UnsetType = UNSET


def post(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """Store the complete entries of each chunk. After a 503, the same request stores the rest."""
    params = other_parameters(services.topics, request)
    query.refuse_unknown(params, ("field.NAME", "tz"))
    options = FormatOptions(default_fields=added_fields(request), timestamps=timestamps_of(params))
    chunks = Format(lambda body, _, limits: ChunkReader(body, limits, options.timestamps, options.default_fields))
    count = stored = differing = 0
    with open_upload_with_random_keys(services, request, chunks, options) as (upload, reader):
        for batch in upload.store_keyed(reader.records(upload.storable_ns())):
            for index, reason in batch.refused.items():
                if isinstance(batch.outcomes[index], KeyConflictError):  # such as a time that was in the future then
                    differing += 1
                else:
                    reader.reject(count + index, reason)
            count, stored = count + batch.count, stored + batch.stored
    response.data = msgspec.json.encode(CollectResult(stored + differing, reader.results, differing or UNSET))
