"""Requests and command lines, with the answers that each release gave. See DESIGN.md."""
