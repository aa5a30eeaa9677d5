"""Deals with what the `threefold setup` of earlier releases, or their manuals, have left on a host.

That is default alert rules in an earlier form, backup jobs, and outdated copies of the settings.
"""
