"""Builds RE2 patterns that match the IP addresses of a network, for searches such as `ip=10.0.0.0/8`.

With them, a whole column of lower-case texts is tested without parsing each value.
"""

import functools
import ipaddress
import re
from collections import defaultdict
from collections.abc import Iterable

from common.query.conditions import json_array_search

Network = ipaddress.IPv4Network | ipaddress.IPv6Network

NOTATION = r"[0-9a-f]*[.:][0-9a-f.:]+/[0-9]{1,3}"
ALL = ("0.0.0.0/0", "::/0")

_OPTIONAL_PORT = "(?::[0-9]{1,5})?"
_IPV6_PREFIX = "(?::|0:0:0:0:0):ffff:"  # an IPv4 address as a socket for both versions reports it


def parsed(text: str) -> Network | None:
    """The network that a folded text such as `10.0.0.0/8` names, or None. Bits after the prefix are ignored."""
    try:
        return ipaddress.ip_network(text, strict=False) if re.fullmatch(NOTATION, text) else None
    except ValueError:
        return None


@functools.lru_cache(maxsize=256)
def expression(*networks: str) -> str:
    """The pattern for an address in any of some valid networks, with or without a port, or an array that has one."""
    address = "|".join(_addresses(ipaddress.ip_network(network, strict=False)) for network in networks)
    return rf"^\s*/?(?:{address})\s*$|" + json_array_search.having(f'"(?:{address})"')  # Java writes the slash


def _addresses(network: Network) -> str:
    """Build the pattern that matches every usual spelling of the addresses in a network, with or without a port."""
    if network.version == 4:  # noqa: PLR2004
        return _ipv4_regex(network)
    return _ipv6_regex(network)


def _ipv4_regex(network: Network) -> str:
    """Build the regular expression for the addresses of an IPv4 network, such as 10.0.0.0/8.

    It also matches the forms in which IPv6 writes such an address, `::ffff:10.0.0.1` and `::ffff:a00:1`.
    """
    first = network.network_address.packed
    last = network.broadcast_address.packed
    dotted = r"\.".join(map(_octet_range_regex, first, last))
    high_group = _hex_range_regex(first[:2].hex(), last[:2].hex())
    low_group = _hex_range_regex(first[2:].hex(), last[2:].hex())
    bare = f"(?:{_IPV6_PREFIX})?{dotted}"  # 10.0.0.1 or ::ffff:10.0.0.1
    bracketed = rf"\[{_IPV6_PREFIX}{dotted}\]"  # [::ffff:10.0.0.1]
    hexadecimal = f"{_IPV6_PREFIX}{high_group}:{low_group}"  # ::ffff:a00:1
    return f"(?:{bare}|{bracketed}){_OPTIONAL_PORT}|{hexadecimal}"


def _ipv6_regex(network: Network) -> str:
    """Build the regular expression for the addresses of an IPv6 network, such as 2001:db8::/32.

    An address has eight groups of digits. It may be written in full, or with `::` in place of a run of zero groups, as
    in `2001:db8::1`. So there is a further spelling for each group at which such a run can begin.
    """
    lowest = network.network_address.exploded.split(":")
    highest = network.broadcast_address.exploded.split(":")
    group_regexes = list(map(_hex_range_regex, lowest, highest))
    can_be_zero = [group == "0000" for group in lowest]

    spellings = [":".join(group_regexes)]
    for gap_start in range(len(group_regexes)):
        if can_be_zero[gap_start]:
            before = ":".join(group_regexes[:gap_start])
            after = _regex_after_gap(group_regexes[gap_start + 1 :], can_be_zero[gap_start + 1 :])
            spellings.append(f"{before}::{after}")
    # The address may stand in brackets, have a zone such as `%eth0`, and have a port after the closing bracket.
    return rf"\[?(?:{'|'.join(spellings)})(?:%[\w.-]+)?(?:\]{_OPTIONAL_PORT})?"


def _regex_after_gap(group_regexes: list[str], can_be_zero: list[bool]) -> str:
    """Build the regular expression for the part of an IPv6 address that follows its `::`.

    `group_regexes` has the expression of each group after the first one that the `::` replaces. The `::` may replace
    further groups if they can be zero, so these become optional. The groups a, b and c, of which only a and b can be
    zero, give `(?:(?:a:)?b:)?c`, which matches `a:b:c`, `b:c` and `c`.
    """
    pattern = ""
    for index, group in enumerate(group_regexes):
        is_last = index == len(group_regexes) - 1
        pattern += group if is_last else f"{group}:"
        if all(can_be_zero[: index + 1]):
            pattern = f"(?:{pattern})?"
    return pattern


def _octet_range_regex(lowest: int, highest: int) -> str:
    """Build the pattern for the decimal numbers from `lowest` to `highest`, which are one octet of an IPv4 address."""
    if (lowest, highest) == (0, 255):
        return "(?:[1-9]?[0-9]|1[0-9][0-9]|2[0-4][0-9]|25[0-5])"

    # Group the numbers by all but their last digit, so that 8 to 12 becomes `[89]|1[012]`.
    last_digits = defaultdict[str, str](str)
    for number in map(str, range(lowest, highest + 1)):
        last_digits[number[:-1]] += number[-1]
    return f"(?:{'|'.join(f'{tens}[{digits}]' for tens, digits in last_digits.items())})"


def _hex_range_regex(lowest: str, highest: str) -> str:
    """Build the pattern for one group of an IPv6 address, between two bounds of four hexadecimal digits each.

    The bounds must come from a network prefix, so that each digit has its own range. Leading zeros are optional.
    """
    if (lowest, highest) == ("0000", "ffff"):
        return "[0-9a-f]{1,4}"
    pattern = ""
    for length, (low, high) in enumerate(zip(lowest, highest, strict=True), 1):
        pattern += _any_digit(range(int(low, 16), int(high, 16) + 1))

        # If the digits so far can all be zero, they may be left out.
        if length < len(lowest) and not lowest[:length].strip("0"):
            pattern = f"(?:{pattern})?"
    return pattern


def _any_digit(digits: Iterable[int]) -> str:
    return f"[{''.join(f'{digit:x}' for digit in digits)}]"
