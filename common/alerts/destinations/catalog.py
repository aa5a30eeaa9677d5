"""Discovers the supported destination services. Each module in `kinds` is one, so a new one needs no registration."""

import functools
import importlib
import pkgutil
from collections.abc import Mapping
from typing import Annotated, Any, Literal, cast

import msgspec
from msgspec.structs import fields

from common.alerts.destinations import kinds
from common.alerts.destinations.service_interface import DeliveryLimits, Service
from common.alerts.destinations.settings import NotifySettings


@functools.cache
def services() -> Mapping[str, Service]:
    """Each kind of destination, by its name."""
    names = [module.name for module in pkgutil.iter_modules(kinds.__path__)]
    return {name: importlib.import_module(f"{kinds.__name__}.{name}").SERVICE for name in names}


@functools.cache
def settings_type() -> type[NotifySettings]:
    """Build the Struct type of a `[notify.NAME]` table, with the shared keys and the keys of every service.

    Raises:
        TypeError: two services declare the same key in different ways.
    """
    # The key `kind` accepts the name of each service, as in Literal["slack", "email"]. A member is (name, type,
    # default).
    names: Any = Literal[tuple(services())]
    members: list[Any] = [("kind", Annotated[names, msgspec.Meta(description="the service that is notified")])]

    # Add the keys of each service. Several may declare the same key, but only identically.
    declared = {key.encode_name: key for key in fields(NotifySettings)}
    for kind, service in services().items():
        for key in fields(service.keys):
            if declared.setdefault(key.encode_name, key) != key:
                raise TypeError(f"the key {key.encode_name} of the kind {kind} is declared differently elsewhere")
            members.append((key.name, key.type, msgspec.field(name=key.encode_name, default=key.default)))

    # The generated reference of the configuration shows this docstring.
    namespace = {"__doc__": NotifySettings.__doc__}
    merged = msgspec.defstruct("NotifyTable", members, bases=(NotifySettings,), namespace=namespace, kw_only=True)
    return cast("type[NotifySettings]", merged)


def foreign_keys(destination: NotifySettings) -> list[str]:
    """Return the keys that a destination sets although they belong only to other services."""
    usable = {*NotifySettings.__struct_fields__, *services()[destination.kind].keys.__struct_fields__}
    others = [key for key in fields(destination) if key.name not in usable]
    # Where the default is empty, any empty value counts as unset, such as `chat_id = 0`.
    return [key.encode_name for key in others if (getattr(destination, key.name) or None) != (key.default or None)]


def limits_of(destination: NotifySettings) -> DeliveryLimits:
    """The delivery limits of a destination: the defaults of its kind, unless its settings override them."""
    service = services()[destination.kind]
    return destination.own(service.keys).limits(service.limits)
