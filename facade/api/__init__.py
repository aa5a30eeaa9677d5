"""What all routes share, and the routes that describe a server. It imports no feature.

A `route_types.Route` declares a path once, with its handlers, the scopes that they need and their OpenAPI entries.
`middleware` checks the permission, and turns the errors that handlers raise into responses. A handler is a plain
function of `Services`, the request and the response. Its services are already limited to the topics of the request, so
no handler checks those. Long work calls `must_end()` to learn that its client has left or has lost its permission.
"""
