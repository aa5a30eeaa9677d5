"""The stages of the query language, each in a file of its own.

A class in this folder is found by itself. `base` describes what it has to define.
"""

import functools

from common.query import functions
from common.query.pipelines import stage_and_function_discovery
from common.query.stages.base import Stage


@functools.cache
def all_classes() -> list[type[Stage]]:
    """Every stage that a plan may have. A function may bring a stage of its own."""
    return [
        *stage_and_function_discovery.classes_in(__name__, Stage),
        *stage_and_function_discovery.classes_in(functions.__name__, Stage),
    ]


@functools.cache
def by_keyword() -> dict[str, type[Stage]]:
    """The stages that users can write. A subclass does not inherit the keyword."""
    return {cls.keyword: cls for cls in all_classes() if vars(cls).get("keyword")}
