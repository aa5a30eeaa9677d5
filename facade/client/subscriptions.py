"""The earlier location of the class that `facade.app.create_app` takes as `subscriptions`."""

from facade.query.client.subscriptions import Subscriptions

__all__ = ["Subscriptions"]
