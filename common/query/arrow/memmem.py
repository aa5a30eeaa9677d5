"""Finds bytes in an Arrow buffer. Unlike `bytes.find`, the C library needs no copy, and is twice as fast."""

import ctypes

import pyarrow as pa

_SIGNATURE = ctypes.c_void_p, ctypes.c_void_p, ctypes.c_size_t, ctypes.c_char_p, ctypes.c_size_t
_releasing_lock = ctypes.CFUNCTYPE(*_SIGNATURE)(("memmem", ctypes.CDLL(None)))
_keeping_lock = ctypes.PYFUNCTYPE(*_SIGNATURE)(("memmem", ctypes.CDLL(None)))


def find(buffer: pa.Buffer, needle: bytes, start: int = 0, *, keeps_lock: bool = False) -> int:
    """The first position of some bytes from `start` on, or -1. It releases the interpreter lock unless `keeps_lock`."""
    if not 0 <= start < buffer.size:
        return -1
    memmem = _keeping_lock if keeps_lock else _releasing_lock
    address = memmem(buffer.address + start, buffer.size - start, needle, len(needle))
    return -1 if address is None else int(address - buffer.address)
