"""The rule for new kinds of errors, and for resolved ones that are back. Start with `new_message_kinds`."""
