"""Recognises copies of the last good settings that are outdated, because a release without them has run since."""

from scripts.launcher.last_good_copies import GOOD_SERVED


def are_outdated(served_text: str) -> bool:
    """Check the text of serve.toml. Releases up to 0.9.0 kept no copies, and so do not mention them there."""
    return GOOD_SERVED not in served_text
