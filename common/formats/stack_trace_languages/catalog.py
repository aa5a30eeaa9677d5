"""Imports every language in the folder `builtin`, so that a new one needs no entry in any list."""

import importlib
import pkgutil

from common.formats.stack_trace_languages import builtin
from common.formats.stack_trace_languages.language_interface import TraceLanguage

# By the names of their files
LANGUAGES: dict[str, TraceLanguage] = {
    module.name: importlib.import_module(f"{builtin.__name__}.{module.name}").LANGUAGE
    for module in pkgutil.iter_modules(builtin.__path__)
}
