"""Converts the state that earlier releases of the collector have saved, so that the rest knows only today's form.

What the collector saves must stay readable by release 0.10.0, to which a machine may roll back. That release saves its
own form again, so each conversion is safe to repeat.
"""
