"""Segments store kinds, so the code that derives them must not change unnoticed."""

import ast
import hashlib

from common.query.levels.log_level_rule_versions import RULES
from nodes.storage.value_types import KIND_RULES
from scripts.launcher.background_processes import ROOT

SOURCES = {
    "common/formats": (
        "ansi_colours line_prefixes unwrap_inner_message stack_trace_languages/* stack_trace_languages/builtin/*"
    ),
    "common/query": (
        "values/masking_for_patterns values/number_and_unit_parsing values/value_shapes records/service_and_host"
        " functions/sum stages/extract"
    ),
    "common/query/error_tracking": (
        "root_cause_exception exceptions/* exception_dimensions classify_record http_requests sender_templates"
        " kind_details own_words"
    ),
    "common/analysis/changes": "duration_field_names",
    "nodes/query/evaluation/error_tracking": "message_kinds error_dimensions",
    "nodes/query/shortcuts/error_tracking": "normalised_errors stored_format number_column_encoding",
    "nodes/storage/segments/index": "normalised_texts",
}
# KIND_RULES, the version of the rules for levels, and the digest of SOURCES
RECORDED = (5, 6, "ae23965adab78ee4")
ADVICE = (
    "The code behind stored kinds has changed. If any line can now get another kind, service, host, level or duration, "
    "or if the layout differs, raise KIND_RULES, so that nodes rebuild them. Then set RECORDED to {}."
)


def words_of(node):
    """The code of a node without comments, docstrings and imports, and the same in each version of Python."""
    is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    if is_docstring or isinstance(node, ast.Import | ast.ImportFrom):
        return
    yield type(node).__name__
    yield from (ascii(value) for _, value in ast.iter_fields(node) if isinstance(value, str | bytes | int | float))
    for child in ast.iter_child_nodes(node):
        yield from words_of(child)


def test_the_rules_do_not_change_without_a_decision_about_their_version():
    digest = hashlib.sha256()
    for folder, names in SOURCES.items():
        for name in names.split():
            paths = sorted((ROOT / folder).glob(f"{name}.py"))
            assert paths, f"{folder}/{name}.py has moved"
            for path in paths:
                digest.update(" ".join(words_of(ast.parse(path.read_text()))).encode())
    present = KIND_RULES, RULES, digest.hexdigest()[:16]

    assert present == RECORDED, ADVICE.format(present)
