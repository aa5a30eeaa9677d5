"""The handlers of the core's requests to a logging node; `nodes.service` assembles them with those of features."""
