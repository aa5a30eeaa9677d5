"""The functions of the query language: one file for each aggregate, or for each family of scalar functions.

A class in this folder is found by itself. `base` describes what it has to define.
"""

import functools

from common.query.functions.base import AggregateFunction, Function, ScalarFunction
from common.query.pipelines import stage_and_function_discovery


@functools.cache
def scalars() -> dict[str, ScalarFunction]:
    """The functions of formulas, by the names that plans have for them."""
    classes = stage_and_function_discovery.classes_in(__name__, Function)
    return {cls.name: cls() for cls in classes if issubclass(cls, ScalarFunction) and cls.name}


@functools.cache
def aggregates() -> dict[str, type[AggregateFunction]]:
    """The functions of `stats`, by the names that plans have for them."""
    classes = stage_and_function_discovery.classes_in(__name__, Function)
    return {cls.name: cls for cls in classes if issubclass(cls, AggregateFunction) and cls.name}
