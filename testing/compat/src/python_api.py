"""Checks the importable `id_discovery` against a release: python_api.py RELEASED_CRATE_DIR

Compares public names and signatures, then runs the release's tests.
"""

import ast
import asyncio
import re
import sys
import unittest
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import id_discovery

REWORDED = {"`ash` is no id": 'invalid node id "ash"'}
"""Message patterns of released tests, and their replacements. Only exception classes are stable."""

SUPERSEDED = {"test_a_forked_process_is_told_to_be_spawned_and_disturbs_nobody"}
"""Released tests that expect an error from a call that now works: a forked child can start a node."""

RELAXED = {
    "Discovery.start: requires ['cls', 'network']": "Discovery.start: requires ['cls']",
    "Discovery.start: relay defaults to True": "Discovery.start: relay defaults to None",
    "Discovery.start: secret defaults to None": "Discovery.start: secret defaults to _OMITTED",
    "Discovery.start: invitation defaults to None": "Discovery.start: invitation defaults to _OMITTED",
}
"""Released facts and their replacements. `relay=None` means `True`, except with an invitation."""

Function = ast.FunctionDef | ast.AsyncFunctionDef


def is_public(name: str) -> bool:
    return not name.startswith("_") or name.endswith("__")


def describe_function(name: str, function: Function) -> Iterator[str]:
    kind = "async def" if isinstance(function, ast.AsyncFunctionDef) else "def"
    returns = ast.unparse(function.returns) if function.returns else "Any"
    decorators = "".join(f"@{ast.unparse(it)} " for it in function.decorator_list)
    yield f"{decorators}{kind} {name} -> {returns}"
    args = function.args
    positional = args.posonlyargs + args.args
    defaults = [None] * (len(positional) - len(args.defaults)) + args.defaults + args.kw_defaults
    required = []
    for index, (arg, default) in enumerate(zip(positional + args.kwonlyargs, defaults, strict=True)):
        if index < len(positional):
            yield f"{name}: argument {index} is {arg.arg}"
        if index >= len(args.posonlyargs):
            yield f"{name}: takes {arg.arg} by keyword"
        # One fact per member of a union, so that a parameter may accept more types later.
        for accepted in ast.unparse(arg.annotation).split(" | ") if arg.annotation else []:
            yield f"{name}: {arg.arg} accepts {accepted}"
        if default is None:
            required.append(arg.arg)
        else:
            yield f"{name}: {arg.arg} defaults to {ast.unparse(default)}"
    yield f"{name}: requires {required}"
    for stars, rest in [("*", args.vararg), ("**", args.kwarg)]:
        if rest:
            yield f"{name}: takes {stars}{ast.unparse(rest)}"


def describe_class(cls: ast.ClassDef) -> Iterator[str]:
    yield from (f"{cls.name} extends {ast.unparse(base)}" for base in cls.bases)
    yield from (f"{cls.name} is a {ast.unparse(it)}" for it in cls.decorator_list)
    for index, field in enumerate(it for it in cls.body if isinstance(it, ast.AnnAssign)):
        yield f"{cls.name}: field {index} is {ast.unparse(field)}"
    for member in cls.body:
        if isinstance(member, Function) and is_public(member.name):
            yield from describe_function(f"{cls.name}.{member.name}", member)
    for node in ast.walk(cls):
        is_assigned = isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
        if is_assigned and re.fullmatch(r"self\.[a-z]\w*", ast.unparse(node)):
            yield f"{cls.name} sets {ast.unparse(node)}"


def describe(module: Path) -> Iterator[str]:
    """Yields the facts about a module's API that callers may rely on."""
    for node in ast.parse(module.read_text(encoding="utf-8")).body:
        if isinstance(node, ast.ClassDef) and is_public(node.name):
            yield from describe_class(node)
        elif isinstance(node, Function) and is_public(node.name):
            yield from describe_function(node.name, node)
        elif isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "__all__":
            yield from (f"exports {name}" for name in ast.literal_eval(node.value))


def describe_package(package: Path) -> set[str]:
    """Returns the facts about the names in `__all__`, which private modules may define."""
    facts = {fact for module in package.glob("_*.py") for fact in describe(module)}
    exported = {fact for fact in facts if fact.startswith("exports ")}
    return exported | {fact for fact in facts if f"exports {subject(fact)}" in exported}


def subject(fact: str) -> str:
    """Returns the class or function that a fact is about."""
    return re.split(r"\W", re.sub(r"^(@\S+ )*(async )?(def )?", "", fact))[0]


def event_kinds(crate: Path) -> list[str]:
    """Returns the members of `EventKind`, which uniffi generates from the Rust enum."""
    source = "".join(file.read_text(encoding="utf-8") for file in crate.glob("src/*.rs"))
    variants = source.split("pub enum EventKind {")[1].split("}")[0]
    return [name.upper() for name in re.findall(r"^ +(\w+),$", variants, re.MULTILINE)]


def compare(crate: Path) -> list[str]:
    """Returns the facts about the released API that no longer hold."""
    released = {RELAXED.get(fact, fact) for fact in describe_package(crate / "python/id_discovery")}
    lost = released - describe_package(Path(id_discovery.__file__).parent)
    lost |= {f"exports {name}" for name in id_discovery.__all__ if not hasattr(id_discovery, name)}
    kinds = event_kinds(crate)
    assert released and kinds, "the released API could not be read"
    if [kind.name for kind in id_discovery.EventKind][: len(kinds)] != kinds:
        lost.add(f"EventKind starts with {kinds}")
    return sorted(lost)


def current(suite: unittest.TestSuite) -> Iterator[unittest.TestCase]:
    """Yields the tests that are not superseded."""
    for test in suite:
        if isinstance(test, unittest.TestSuite):
            yield from current(test)
        elif test.id().rpartition(".")[2] not in SUPERSEDED:
            yield test


async def cancel_next(*iterators: Any) -> None:
    """Replaces the released helper, which drops an item that arrives before the cancellation."""
    for iterator in iterators:
        waiting = asyncio.ensure_future(anext(iterator))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        waiting.cancel()
        await asyncio.wait([waiting])
        if not waiting.cancelled():
            put_back(iterator, waiting.result())


def put_back(iterator: Any, item: object) -> None:
    """Makes `item` the next one of an `Incoming`."""
    function = iterator._function

    async def once() -> object:
        iterator._function = function
        return item

    iterator._function = once


def run_tests(crate: Path) -> bool:
    original: Any = unittest.TestCase.assertRaisesRegex

    def assert_raises_regex(test: unittest.TestCase, error: type[Exception], pattern: str, *call: object) -> Any:
        return original(test, error, REWORDED.get(pattern, pattern), *call)

    with mock.patch.object(unittest.TestCase, "assertRaisesRegex", assert_raises_regex):
        tests = unittest.TestSuite(current(unittest.defaultTestLoader.discover(str(crate / "tests"))))
        if hasattr(module := sys.modules.get("test_async"), "cancel_next"):
            vars(module)["cancel_next"] = cancel_next
        result = unittest.TextTestRunner().run(tests)
    return result.wasSuccessful() and result.testsRun > 0


if __name__ == "__main__":
    released_crate = Path(sys.argv[1])
    if broken := compare(released_crate):
        sys.exit("the released Python API is broken; no longer true:\n" + "\n".join(broken))
    sys.exit(0 if run_tests(released_crate) else 1)
