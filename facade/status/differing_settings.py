"""Builds the status's warnings about settings that differ between hosts. Each names the key and the hosts.

A logging node reports its settings twice. `Profile.settings` is a summary, with one digest for all masks, for example.
`Profile.values` has each key by itself. No warning shows a digest from `values`, because it may stand for a secret.
"""

from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatchcase

from common.cluster.settings_comparison import (
    DIGEST_PREFIX,
    DROP,
    FILTERED,
    FORMATS,
    MASKS,
    NOT_SET,
    PROMISED,
    ROLES,
    UNDECLARED,
    Difference,
    differences,
)
from common.protocol.cluster_identity import Profile
from facade.status.safety_and_warnings import SAME_SETTING, describe_difference, some_names, words
from facade.status.warning_types import Concern

MOST_WARNINGS = 20  # about single keys; one more warning names the rest
# The keys that each digest of the summary covers. `?` stands for a bracket.
KEY_PATTERN_BY_DIGEST = {DROP: "* drop*", MASKS: "* mask*", FORMATS: "?formats.*", ROLES: "?roles.*"}
OTHER_DESTINATION = "the host that evaluates the rules uses its own, so this can change at a failover"


def setting_warnings(profiles: Mapping[str, Profile]) -> Iterator[str]:
    """Compare the settings of the logging nodes, and yield a warning for each setting that differs.

    Each node's profile has its settings twice: key by key, and as a summary in which one digest covers many keys.
    """
    summaries = {address: profile.settings for address, profile in profiles.items()}
    settings_by_node = {address: profile.values for address, profile in profiles.items()}

    # First compare the summaries. If a digest differs, name the keys behind it where they are known.
    reported_keys = set()
    for difference in differences(summaries):
        reported_keys.add(difference.key)
        differing_keys = _differing_keys_of_digest(difference.key, settings_by_node)
        if differing_keys:
            yield _describe_outliers(difference, differing_keys)
        else:
            # PROMISED and FILTERED map a key to a sentence about what its difference means for users.
            yield describe_difference(difference, effects=PROMISED | FILTERED)

    # Then compare the single keys that no warning has covered yet.
    unreported = [
        difference
        for difference in differences(settings_by_node)
        if difference.key not in reported_keys and not _has_another_warning(difference.key)
    ]
    for difference in unreported[:MOST_WARNINGS]:
        yield _describe(difference)
    remaining_keys = [difference.key for difference in unreported[MOST_WARNINGS:]]
    if remaining_keys:
        text = f"the hosts also differ in {some_names('key', remaining_keys)}"
        yield Concern(text, subject="further settings", remedy=SAME_SETTING)


def _differing_keys_of_digest(digest_name: str, settings_by_node: Mapping[str, Mapping[str, str]]) -> list[str]:
    """Find out which settings have made a digest differ between nodes, and return their keys.

    For the digest of all masks, the result may be `["[storage] mask_keys"]`. It is empty if there is no such digest. A
    missing key and the value `false` count as the same.
    """
    pattern = KEY_PATTERN_BY_DIGEST.get(digest_name, "")
    keys = {key for settings in settings_by_node.values() for key in settings if fnmatchcase(key, pattern)}
    differing_keys = []
    for key in sorted(keys):
        values = {settings.get(key, NOT_SET).replace("false", NOT_SET) for settings in settings_by_node.values()}
        if len(values) > 1:
            differing_keys.append(key)
    return differing_keys


def _describe_outliers(difference: Difference, keys: Sequence[str]) -> str:
    """Build the warning that the settings `keys` differ, naming the hosts that deviate from the majority.

    For example: "c differs in the key [storage] mask_keys from a and b: some hosts store values that others mask".
    Those hosts and the keys come first, because the title of a notification has only the start.
    """
    hosts_by_value = difference.addresses
    *minorities, majority = sorted(hosts_by_value.values(), key=len)
    outliers = [address for addresses in minorities for address in addresses]
    verb = "differs" if len(outliers) == 1 else "differ"
    consequence = f": {FILTERED[difference.key]}" if difference.key in FILTERED else ""
    text = f"{words(outliers)} {verb} in {some_names('key', keys)} from {words(majority)}{consequence}"
    return Concern(text, subject=difference.key, remedy=SAME_SETTING)


def _has_another_warning(key: str) -> bool:
    """Check whether a difference in this setting is already reported elsewhere.

    The settings of topics are reported by `facade.status.topics`. Those that share a digest, such as masks, are
    reported together in one warning.
    """
    _heading, _, name = key.partition(" ")  # as in "[notify.ops] url"
    # UNDECLARED is a `TopicSettings`, and only supplies the names of a topic's settings here.
    is_topic_setting = name == "kind" or name in UNDECLARED.__struct_fields__
    return is_topic_setting or any(fnmatchcase(key, pattern) for pattern in KEY_PATTERN_BY_DIGEST.values())


def _describe(difference: Difference) -> str:
    """Build the warning about one setting, such as "[notify.ops] url is one value at a and b, but another at c".

    A value that is a digest may stand for a secret, so it is only called "one value" or "another".
    """
    phrases = []
    hidden_value = "one value"
    for value, addresses in difference.addresses.items():
        if value.startswith(DIGEST_PREFIX):
            phrases.append(f"{hidden_value} at {words(addresses)}")
            hidden_value = "another"
        else:
            phrases.append(f"{value} at {words(addresses)}")
    # If a destination of notifications differs, the warning also explains the consequence.
    effect = f": {OTHER_DESTINATION}" if difference.key.startswith("[notify.") else ""
    return Concern(f"{difference.key} is {', but '.join(phrases)}{effect}", difference.key, SAME_SETTING)
