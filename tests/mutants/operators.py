"""Small changes to a source file that probe ties, second conditions and cleanup paths."""

import ast
import copy
from collections.abc import Iterator
from dataclasses import dataclass
from types import CodeType
from typing import Final

_TIES: Final = {ast.Lt: ast.LtE, ast.LtE: ast.Lt, ast.Gt: ast.GtE, ast.GtE: ast.Gt}
_Function = ast.FunctionDef | ast.AsyncFunctionDef


@dataclass(frozen=True)
class Mutant:
    """A source file in which one expression or statement is replaced."""

    path: str
    module: ast.Module
    original: ast.expr | ast.stmt
    replacement: ast.expr | ast.stmt
    lines: range  # of the statement, or of its header if it has a body

    def __str__(self) -> str:
        before, after = ast.unparse(self.original), ast.unparse(self.replacement)
        return f"{self.path}:{self.original.lineno}: {before}  ->  {after}"

    def compile(self) -> CodeType:
        """Compile the changed file."""
        replacement = self.replacement
        if isinstance(self.original, ast.stmt):
            # Dead code keeps the function's closure, without which its code cannot be swapped.
            skipped = ast.If(ast.Constant(False), [self.original], [])
            replacement = ast.fix_missing_locations(ast.copy_location(skipped, self.original))
        changed = copy.deepcopy(self.module, memo={id(self.original): replacement})
        return compile(changed, self.path, "exec", dont_inherit=True)


def mutants_of(path: str, source: str) -> Iterator[Mutant]:
    """Yield the mutants of all functions in a file."""
    module = ast.parse(source)
    for statement, in_constructor in _statements_in_functions(module, None):
        header = [node for node in ast.iter_child_nodes(statement) if isinstance(node, ast.expr)]
        last = header[-1] if header and hasattr(statement, "body") else statement
        lines = range(statement.lineno, (last.end_lineno or last.lineno) + 1)
        if _only_has_effects(statement, in_constructor):
            yield Mutant(path, module, statement, ast.copy_location(ast.Pass(), statement), lines)
        for expression in (node for part in header for node in ast.walk(part)):
            if isinstance(expression, ast.Compare | ast.BoolOp):
                for changed in _variants(expression):
                    yield Mutant(path, module, expression, changed, lines)


def _statements_in_functions(
    parent: ast.AST, function: str | None
) -> Iterator[tuple[ast.stmt, bool]]:
    for node in ast.iter_child_nodes(parent):
        if isinstance(node, _Function):
            yield from _statements_in_functions(node, node.name)
        elif not isinstance(node, ast.expr | ast.Assert):
            if function is not None and isinstance(node, ast.stmt):
                yield node, function == "__init__"
            yield from _statements_in_functions(node, function)


def _only_has_effects(statement: ast.stmt, in_constructor: bool) -> bool:
    """Whether deleting the statement leaves no name undefined. Most logging stays."""
    match statement:
        case ast.Expr(value=ast.Call(func=ast.Attribute(attr="debug" | "info" | "warning"))):
            return False
        case ast.Expr(value=ast.Call() | ast.Await()) | ast.Delete() | ast.AugAssign():
            return True
        case ast.Assign(targets=[ast.Attribute() | ast.Subscript()]):
            return not in_constructor
    return False


def _variants(expression: ast.Compare | ast.BoolOp) -> Iterator[ast.expr]:
    """Decide each tie the other way, or leave out each condition."""
    if isinstance(expression, ast.Compare):
        for position, operator in enumerate(expression.ops):
            if type(operator) in _TIES:
                comparison = copy.deepcopy(expression)
                comparison.ops[position] = _TIES[type(operator)]()
                yield comparison
        return
    for omitted in expression.values:
        rest = [value for value in expression.values if value is not omitted]
        shorter = ast.copy_location(ast.BoolOp(expression.op, rest), expression)
        yield shorter if len(rest) > 1 else rest[0]
