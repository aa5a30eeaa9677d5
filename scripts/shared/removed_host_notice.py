"""Tells the operator that removing a host revokes nothing. Every command that removes one prints this."""


def removed_host_notice(address: str) -> str:
    """Return the warning that the removed host at `address` still has valid secrets, with advice."""
    return (
        f"the machine of {address} keeps the cluster's secrets and its tokens, so it can still read, write and erase, "
        "join again, and pose as a host. Unless you erase its disk, run `sudo threefold rotate` on a host that stays; "
        "see docs/operate/stolen-host.md"
    )
