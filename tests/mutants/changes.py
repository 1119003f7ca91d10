"""Finds the small changes that can be made to a Rust file.

Constants, `const fn`, the arguments of macros, and tests stay as they are.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass

import tree_sitter_rust
from tree_sitter import Language, Node, Parser

OPERATORS = {
    "==": ["!="],
    "!=": ["=="],
    "&&": ["||"],
    "||": ["&&"],
    "<": ["==", ">", "<="],
    ">": ["==", "<", ">="],
    "<=": [">"],
    ">=": ["<"],
    "+": ["-", "*"],
    "-": ["+", "/"],
    "*": ["+", "/"],
    "/": ["%", "*"],
    "%": ["/", "+"],
    "<<": [">>"],
    ">>": ["<<"],
    "&": ["|", "^"],
    "|": ["&", "^"],
    "^": ["|", "&"],
}
# The compiler evaluates these, so they can't ask the switch.
CONSTANT = {"const_item", "static_item", "const_block", "enum_item", "array_type", "attribute_item"}
QUOTED_MAX = 50


@dataclass(frozen=True)
class Change:
    """Another text for a node."""

    site: Node
    replacement: str
    # The part of the site that differs.
    part: Node
    description: str


def text(node: Node | None) -> str:
    """The source of a node."""
    return node.text.decode() if node and node.text else ""


def changes_of_file(source: bytes) -> Iterator[tuple[str, Change]]:
    """All changes, each with the name of its function."""
    return _walk(Parser(Language(tree_sitter_rust.language())).parse(source).root_node, "")


def _walk(node: Node, function: str) -> Iterator[tuple[str, Change]]:
    if node.type in CONSTANT or _is_test(node):
        return
    if node.type == "function_item":
        if any(child.type == "function_modifiers" and "const" in text(child) for child in node.children):
            return
        function = text(node.child_by_field_name("name"))
    for change in _changes_of(node):
        yield function, change
    for child in node.named_children:
        yield from _walk(child, function)


def _is_test(node: Node) -> bool:
    before = node.prev_named_sibling
    while before and before.type in ("attribute_item", "line_comment"):
        if re.match(r"#\[(cfg\(test\)|(tokio::)?test\b)", text(before)):
            return True
        before = before.prev_named_sibling
    return False


def _changes_of(node: Node) -> Iterator[Change]:
    field = node.child_by_field_name
    match node.type:
        case "function_item" if (body := field("body")) and body.named_children:
            for value in _values(field("return_type")):
                yield Change(body, value, body, f"return {value}")
        case "binary_expression" | "compound_assignment_expr" if operator := field("operator"):
            assigns = "=" if node.type == "compound_assignment_expr" else ""
            for other in OPERATORS[text(operator).removesuffix(assigns)]:
                replacement = f"({text(field('left'))}) {other}{assigns} ({text(field('right'))})"
                yield Change(node, replacement, operator, f"replace {text(operator)} with {other}{assigns}")
        case "unary_expression" if text(node)[0] in "!-":
            yield _omission(node, node.children[0])
        case "match_pattern" if (guard := field("condition")) and not guard.type.startswith("let_"):
            for value in ("true", "false"):
                yield Change(guard, value, guard, f"replace {_quoted(guard)} with {value}")
        case "let_chain":
            for condition in node.named_children:
                if condition.type not in ("let_condition", "line_comment"):
                    yield Change(condition, "true", condition, f"replace {_quoted(condition)} with true")
        case "match_expression" if body := field("body"):
            arms = [arm for arm in body.named_children if arm.type == "match_arm"]
            if arms and text(arms[-1].child_by_field_name("pattern")) == "_":
                yield from (_omission(node, arm) for arm in arms[:-1])
        case "struct_expression" if (body := field("body")) and body.named_children:
            if body.named_children[-1].type == "base_field_initializer":
                fields = body.named_children[:-1]
                yield from (_omission(node, one) for one in fields if one.type != "line_comment")
        # A step that can fail, or an `if` without `else`: most checks and syncs have one of these forms.
        case "expression_statement":
            step = node.children[0]
            is_lone_if = step.type == "if_expression" and not step.child_by_field_name("alternative")
            if is_lone_if or step.type == "try_expression":
                yield Change(node, "", step.child_by_field_name("condition") or step, f"omit {_quoted(step)}")


def _omission(site: Node, part: Node) -> Change:
    source = text(site).encode()
    before, after = source[: part.start_byte - site.start_byte], source[part.end_byte - site.start_byte :]
    return Change(site, (before + after.removeprefix(b",")).decode(), part, f"omit {_quoted(part)}")


def _quoted(node: Node) -> str:
    return f"`{' '.join(text(node).split())[:QUOTED_MAX]}`"


def _values(kind: Node | None) -> list[str]:
    """Simple values of a type. The compiler refuses those that it does not have."""
    if kind is None or kind.type == "unit_type":
        return ["()"]
    arguments = kind.child_by_field_name("type_arguments")
    inner = _values(arguments.named_children[0] if arguments else None)
    name = text(kind).split("<")[0].split("::")[-1]
    if name.endswith("Result"):
        return [f"Ok({value})" for value in inner]
    if name == "Option":
        return ["None", *(f"Some({value})" for value in inner)]
    if name == "bool":
        return ["true", "false"]
    if re.fullmatch(r"[ui](\d+|size)", name):
        return ["0", "1"]
    return ["Default::default()"]
