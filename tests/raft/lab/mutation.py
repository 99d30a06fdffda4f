"""Mutates the solution of the Raft exercise mechanically, and runs the check on each mutant.

`python -m tests.raft.lab.mutation` fails if the check accepts a mutant that `harmless.txt` does
not list. With `--harmless`, it fails if the check rejects one of those.
"""

import ast
import sys
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from raft.lab.exercise.mistakes import Mistake
from raft.lab.exercise.report import _find, _make_cluster, load_core
from raft.lab.exercise.steps import STEPS, Step
from raft.lab.exercise.watchdog import Watchdog

SOLUTION = Path(__file__).with_name("solution.py").read_text()
HARMLESS = {
    line
    for line in Path(__file__).with_name("harmless.txt").read_text().splitlines()
    if line and not line.startswith("#")
}

OPERATORS = {
    ast.Lt: ["<="],
    ast.LtE: ["<", "=="],
    ast.Gt: [">=", "!="],
    ast.GtE: [">", "=="],
    ast.Eq: [">=", "<="],
    ast.NotEq: [">", "<"],
}
# Expressions that are easily mistaken for one another
CONFUSED = {
    "self.send_after_write": ["self.send"],
    "self.commit_index": ["self.last_index()", "self.applied_index"],
    "self.disk_index": ["self.last_index()"],
    "self.last_index()": ["self.commit_index", "len(self.log)"],
    "self.config.heartbeat_ticks": ["self.config.election_ticks"],
    "self.config.election_ticks": ["self.config.heartbeat_ticks"],
    "self.term_at(last)": ["self.term"],
    "last_new": ["self.last_index()"],
    "prev_term": ["self.term"],
}


def replacements(node: ast.AST) -> Iterator[str]:
    """Yield the code that can replace a node."""
    show = ast.unparse
    if isinstance(node, ast.expr) and isinstance(getattr(node, "ctx", ast.Load()), ast.Load):
        yield from CONFUSED.get(show(node), [])
    match node:
        case ast.Compare(ast.Tuple([a, b]), [ast.GtE()], [ast.Tuple([c, d])]):
            first, second = f"{show(a)} >= {show(c)}", f"{show(b)} >= {show(d)}"
            yield from (first, second, f"({first} and {second})", f"({first} or {second})")
        case ast.Compare(ast.Call() as call, [ast.Eq() | ast.NotEq() as operator], [_]):
            yield f"{show(call)} is {'not ' if isinstance(operator, ast.Eq) else ''}None"
        case ast.Compare(left, [_, _] as operators, [middle, right]):
            yield show(ast.Compare(left, operators[:1], [middle]))
            yield show(ast.Compare(middle, operators[1:], [right]))
        case ast.BoolOp(operator, values):
            for dropped in values:
                kept = [operand for operand in values if operand is not dropped]
                yield f"({show(ast.BoolOp(operator, kept))})"
        case ast.BinOp(left, ast.Add() | ast.Sub(), _):
            yield f"({show(left)})"
        case ast.Call(ast.Name("min" | "max"), arguments):
            yield from (f"({show(argument)})" for argument in arguments)
        case ast.Constant(bool(value)):
            yield str(not value)
        case ast.Constant(int(value)):
            yield str(value + 1)
        case ast.Assign([ast.Tuple(targets)], ast.Tuple(values)):
            pairs = [(show(a), show(b)) for a, b in zip(targets, values, strict=True)]
            for dropped in pairs:
                names, kept = zip(*(pair for pair in pairs if pair is not dropped), strict=True)
                yield f"{', '.join(names)} = {', '.join(kept)}"
        case ast.Assign() | ast.AugAssign() | ast.Expr(ast.Call()) | ast.Return(None):
            yield "pass"
    if isinstance(node, ast.Compare) and len(node.ops) == 1:
        for operator in OPERATORS.get(type(node.ops[0]), []):
            yield f"{show(node.left)} {operator} {show(node.comparators[0])}"


def changes(function: ast.FunctionDef) -> Iterator[tuple[ast.AST, str]]:
    patterns = {
        part
        for pattern in ast.walk(function)
        if isinstance(pattern, ast.pattern)
        for part in ast.walk(pattern)
    }
    for node in ast.walk(function):
        if node not in patterns:
            yield from ((node, code) for code in replacements(node))
        if isinstance(node, ast.If | ast.IfExp):
            yield from ((node.test, code) for code in ("True", "False"))


def mutants() -> dict[str, str]:
    """Return the code of each mutant by its name: the method and the line that has changed."""
    lines, found = SOLUTION.splitlines(keepends=True), {}
    for function in ast.walk(ast.parse(SOLUTION)):
        if isinstance(function, ast.FunctionDef):
            for node, code in changes(function):
                first, last = node.lineno - 1, node.end_lineno - 1
                line = lines[first][: node.col_offset] + code + lines[last][node.end_col_offset :]
                shown = f"without {ast.unparse(node)}" if code == "pass" else line.strip()
                mutant = "".join([*lines[:first], line, *lines[last + 1 :]])
                name = f"{function.name}: {shown}"
                while found.setdefault(name, mutant) != mutant:
                    name += " (again)"
    return found


def first_mistake(name: str, steps: Sequence[Step]) -> Mistake | None:
    """Return the mistake that the lab would report, without searching for a short trace."""
    make_core, watchdog = load_core(name), Watchdog(str(Path(name).resolve()))
    with watchdog.watch():
        for step in steps:
            silent = partial(_make_cluster, make_core, step, watchdog, is_silent=True)
            if found := _find(step, silent):
                return found[1]
    return None


def check(code: str, steps: Sequence[Step] = STEPS) -> Mistake | None:
    """Return the first mistake that the check finds."""
    with TemporaryDirectory() as directory:
        path = Path(directory, "mutant.py")
        path.write_text(code)
        return first_mistake(str(path), steps)


def main() -> int:
    wants_harmless = "--harmless" in sys.argv
    chosen = {
        name: mutant for name, mutant in mutants().items() if (name in HARMLESS) == wants_harmless
    }
    wrong = 0
    for name, code in chosen.items():
        mistake = check(code)
        print(f"{name}\n    {'ACCEPTED' if mistake is None else mistake.rule or mistake}")
        wrong += (mistake is None) != wants_harmless
    print(f"{len(chosen) - wrong} passed, {wrong} failed")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
