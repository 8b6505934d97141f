"""Checks of argument types. Errors name the argument but never quote its value, which may be secret."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping
from datetime import timedelta
from pathlib import Path
from typing import Any, SupportsFloat, TypeVar

from ._errors import InvalidArgument

Buffer = bytes | bytearray | memoryview
T = TypeVar("T")

_FOREVER = timedelta(days=100 * 365)
"""The duration that stands for longer ones, such as infinity."""


def _wrong_type(name: str, expected: str, value: object) -> TypeError:
    return TypeError(f"{name} must be {expected}, not {type(value).__name__}")


def optional(check: Callable[[str, Any], T], name: str, value: object) -> T | None:
    """Applies `check` unless the value is `None`."""
    return None if value is None else check(name, value)


def text(name: str, value: object) -> str:
    """Returns a string."""
    if not isinstance(value, str):
        raise _wrong_type(name, "a str", value)
    return value


def items(name: str, value: object) -> list[Any]:
    """Returns a list, without splitting a single string into characters."""
    if isinstance(value, Buffer) or not isinstance(value, Iterable):
        raise _wrong_type(name, "a str or an iterable of str", value)
    return [value] if isinstance(value, str) else list(value)


def texts(name: str, value: object) -> list[str]:
    """Returns a list of strings."""
    return [text(f"each item of {name}", item) for item in items(name, value)]


def flag(name: str, value: object) -> bool:
    """Returns a bool. Rejects strings, since `"false"` would be true."""
    if not isinstance(value, int):
        raise _wrong_type(name, "a bool", value)
    return bool(value)


def number(name: str, value: object) -> float:
    """Returns a number of seconds."""
    if not isinstance(value, SupportsFloat):
        raise _wrong_type(name, "a number of seconds", value)
    return float(value)


def duration(name: str, value: object) -> timedelta:
    """Converts a number of seconds."""
    seconds = number(name, value)
    if not seconds >= 0:
        raise InvalidArgument(f"invalid {name} {seconds}: expected at least 0 s")
    return timedelta(seconds=min(seconds, _FOREVER.total_seconds()))


def path(name: str, value: object) -> str:
    """Returns an absolute path, which stays valid if the working directory changes."""
    if not isinstance(value, str | os.PathLike):
        raise _wrong_type(name, "a str or a path", value)
    given = os.fsdecode(value)
    if not Path(given).exists():  # a directory named `~` may hold an identity
        given = given and str(Path(given).expanduser())
    return given and str(Path(given).absolute())


def relays(name: str, value: object) -> str:
    """Returns `default`, `disabled` or a comma-separated list of URLs."""
    if isinstance(value, int):
        return "default" if value else "disabled"
    if not isinstance(value, Iterable):
        raise _wrong_type(name, "a bool, a URL or an iterable of URLs", value)
    return ",".join(texts(name, value)) or "disabled"


def tags(value: object, check: Callable[[str, Any], T]) -> dict[str, T]:
    """Returns a dict whose values have passed `check`."""
    if isinstance(value, str | Buffer) or not isinstance(value, Mapping | Iterable):
        raise _wrong_type("tags", "a mapping", value)
    return {text("each tag key", key): check(f"the tag {key!r}", item) for key, item in dict(value).items()}


def to_bytes(data: Buffer) -> bytes:
    """Converts a buffer to bytes. Rejects integers, which `bytes` would turn into zeros."""
    return data if isinstance(data, bytes) else bytes(memoryview(data))
