"""Validates what topics drop and mask. Only a configuration with such a setting imports this module, and so RE2."""

from common.config.schema import Config
from common.errors import ConfigError, RequestError
from common.query.dropping import parse_drop

SHOWN_CHARACTERS = 80  # of a wrong value


def check_filters(config: Config) -> None:
    """Raise ConfigError for a query or a mask that is not valid."""
    for topic, settings in config.filters.items():
        table = f"[topics.{topic}]" if topic else "[storage]"
        for query in settings.drop:
            try:
                parse_drop(query, has_topics=bool(config.topics))
            except RequestError as error:
                raise ConfigError(f"{table} drop has {query[:SHOWN_CHARACTERS]!r}: {error}") from error
