"""Small changes to a Python file that decide a tie the other way, narrow a rule or skip a step."""

import ast
import copy
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

from tests.mutation.mutant import Mutant

_TIES: Final = {ast.Lt: ast.LtE, ast.LtE: ast.Lt, ast.Gt: ast.GtE, ast.GtE: ast.Gt}
_OUTPUT: Final = {"debug", "info", "warning", "echo", "say"}
_Function = ast.FunctionDef | ast.AsyncFunctionDef


def mutants_of(path: Path, source: str) -> Iterator[Mutant]:
    """Yield the mutants of all functions in a file."""
    module = ast.parse(source)
    for statement, function in _statements_in_functions(module, ""):
        header = [
            node
            for node in ast.iter_child_nodes(statement)
            if isinstance(node, ast.expr) and node is not getattr(statement, "annotation", None)
        ]
        last = header[-1] if header and hasattr(statement, "body") else statement
        lines = range(statement.lineno, (last.end_lineno or last.lineno) + 1)
        for original, replacement in _changes(statement, header, function):
            changed = partial(_replaced, module, original, replacement)
            yield Mutant(path, lines, ast.unparse(original), ast.unparse(replacement), changed)


def _replaced(module: ast.Module, original: ast.AST, replacement: ast.AST) -> str:
    return ast.unparse(copy.deepcopy(module, memo={id(original): replacement}))


def _statements_in_functions(parent: ast.AST, function: str) -> Iterator[tuple[ast.stmt, str]]:
    for node in ast.iter_child_nodes(parent):
        if isinstance(node, _Function):
            yield from _statements_in_functions(node, node.name)
        elif not isinstance(node, ast.expr | ast.Assert):
            if function and isinstance(node, ast.stmt):
                yield node, function
            yield from _statements_in_functions(node, function)


def _changes(
    statement: ast.stmt, header: list[ast.expr], function: str
) -> Iterator[tuple[ast.expr | ast.stmt, ast.expr | ast.stmt]]:
    """Yield pairs of a node and its replacement. Output and the texts of errors stay."""
    match statement:
        case ast.Expr(value=ast.Call(func=ast.Attribute(attr=method))) if method in _OUTPUT:
            return
        case ast.Raise(exc=ast.Call(func=ast.Name("AssertionError"))):
            return
        case ast.Raise():
            yield statement, ast.Pass()
            return
        case ast.Expr(value=ast.Call() | ast.Await()) | ast.Delete() | ast.AugAssign():
            yield statement, ast.Pass()
        case ast.Assign(targets=[ast.Attribute() | ast.Subscript()]) if function != "__init__":
            yield statement, ast.Pass()
    for node in (statement, *(node for part in header for node in ast.walk(part))):
        match node:
            case ast.For(iter=ast.Call(func=ast.Name("count") | ast.Attribute(attr="count"))):
                pass  # It is endless.
            case (
                ast.For(iter=items)
                | ast.comprehension(iter=items, is_async=0)
                | ast.Call(func=ast.Name("map"), args=[_, items])
            ):
                yield items, _first_of(items)
            case ast.expr():
                yield from ((node, variant) for variant in _variants(node))
        if isinstance(node, ast.comprehension):
            yield from ((condition, ast.Constant(True)) for condition in node.ifs)


def _first_of(items: ast.expr) -> ast.expr:
    listed = ast.List([ast.Starred(items, ast.Load())], ast.Load())
    return ast.Subscript(listed, ast.Slice(upper=ast.Constant(1)), ast.Load())


def _variants(expression: ast.expr) -> Iterator[ast.expr]:
    """Decide each tie the other way, or leave out a condition, an argument, a part or a filter."""
    match expression:
        case ast.Compare(ops=operators):
            for position, operator in enumerate(operators):
                if type(operator) in _TIES:
                    comparison = copy.deepcopy(expression)
                    comparison.ops[position] = _TIES[type(operator)]()
                    yield comparison
        case ast.BoolOp(values=[left, right]) | ast.BinOp(left, ast.Add() | ast.BitOr(), right):
            yield from (right, left)
        case ast.BoolOp():
            yield from _without_each(expression, "values")
        case ast.BinOp(unfiltered, ast.Sub() | ast.BitAnd()):
            yield unfiltered
        case ast.Tuple(parts, ast.Load()) | ast.List(parts, ast.Load()) | ast.Set(parts):
            if len(parts) > 1 and any(isinstance(part, ast.Starred) for part in parts):
                yield from _without_each(expression, "elts")
        case ast.Call(ast.Name("min" | "max"), [left, right]):
            yield from (right, left)
        case ast.Call(ast.Name("filter"), [_, unfiltered]):
            yield unfiltered
        case ast.Call(ast.Name("isinstance" | "zip")):
            pass  # These would only crash, or lose an assertion.
        case ast.Call(function, arguments, keywords):
            if len(arguments) > 1:
                yield ast.Call(function, arguments[:-1], keywords)
            yield from _without_each(expression, "keywords")


def _without_each(expression: ast.expr, field: str) -> Iterator[ast.expr]:
    parts = getattr(expression, field)
    for omitted in parts:
        shorter = copy.copy(expression)
        setattr(shorter, field, [part for part in parts if part is not omitted])
        yield shorter
