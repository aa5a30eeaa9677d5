"""The HTTP interface: reads requests and forms responses.

`routes` declares every route once, with its handler, the scope that it needs and its entry in the OpenAPI document.
`middleware` checks the permission, and turns the errors that handlers raise into responses. A handler is a plain
function of `Services`, the request and the response. Its services are already limited to the topics of the request, so
no handler checks those. Long work calls `must_end()` to learn that its client has left or has lost its permission.
"""
