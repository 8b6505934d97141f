"""Replacements for parts of the code that uniffi generates."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

from . import _calls, _errors
from ._peer import Standing
from .id_ffi import id_ffi

_ERRORS: dict[str, Callable[..., Exception]] = {
    "Invalid": _errors.InvalidArgument,
    "Failed": _errors.DiscoveryError,
    "Closed": _errors.ConnectionClosed,
    "Reset": _errors.StreamReset,
    "Ended": _errors.StreamEnded,
    "NobodyMet": _errors.NobodyMet,
    "Left": _errors.Left,
    "NoMatch": _errors.NoMatch,
    "NotMember": _errors.NotMember,
    "PeerLost": _errors.PeerLost,
    "IncompleteList": lambda standing: _errors.IncompleteList(Standing(**vars(standing))),
}
"""The exception for each variant of the Rust error."""


def install() -> None:
    """Patches the generated module."""
    ffi: Any = id_ffi  # its internals are untyped
    ffi._UniffiRustBufferBuilder.write = _write
    ffi._uniffi_rust_call_async = _calls.call
    ffi.DiscoveryError = SimpleNamespace(**{variant: _constructor(error) for variant, error in _ERRORS.items()})
    for generated in vars(ffi).values():
        if isinstance(generated, type) and hasattr(generated, "_uniffi_clone_handle"):
            _bind_to_process(generated)


def _write(builder: id_ffi._UniffiRustBufferBuilder, data: bytes) -> None:
    """Copies `data` in one call. uniffi 0.31 copies byte by byte, which takes seconds for a file."""
    with builder._reserve(len(data)):
        start = ctypes.cast(builder.rbuf.data, ctypes.c_void_p).value or 0
        ctypes.memmove(start + builder.rbuf.len, data, len(data))


def _constructor(error: Callable[..., Exception]) -> Callable[..., Exception]:
    def construct(*fields: object) -> Exception:
        _calls.halt_if_exiting()
        return error(*fields)

    return construct


def _bind_to_process(generated: Any) -> None:
    """Keeps a forked child from using or freeing its parent's objects, whose threads it lacks."""
    make, clone, free = generated._uniffi_make_instance, generated._uniffi_clone_handle, generated.__del__
    getpid = os.getpid  # module globals may be gone when the last object is freed

    def make_here(handle: int) -> Any:
        instance = make(handle)
        instance._pid = getpid()
        return instance

    def clone_here(self: Any) -> Any:
        if self._pid != getpid():
            raise _errors.DiscoveryError(
                f"this {generated.__name__} was inherited from process {self._pid}: start a new node after the fork"
            )
        return clone(self)

    def free_here(self: Any) -> None:
        if getattr(self, "_pid", None) == getpid():
            free(self)

    generated._uniffi_make_instance = staticmethod(make_here)
    generated._uniffi_clone_handle, generated.__del__ = clone_here, free_here
