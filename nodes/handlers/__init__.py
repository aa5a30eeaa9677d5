"""The handlers of the requests to a logging node; `nodes.service` dispatches to them."""
