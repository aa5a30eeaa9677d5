"""The languages. To add one, write NAME.py with a `LANGUAGE` into this folder; docs/internals/contributing.md has one.

Nothing else needs a change. This sends its examples by every route, and says what is missing:

    pytest tests/unit/facade/query/test_languages.py
"""
