"""The programs that people run: the command line, the collector, the installer, and the Python client.

The files at the top of this folder only start a program. DESIGN.md says what each folder contains.
"""
