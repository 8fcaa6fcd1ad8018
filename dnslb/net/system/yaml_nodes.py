"""Parses a YAML file into nodes with line numbers, and extracts its comments.

Size, depth, alias expansion and time are limited while parsing. Tags never construct objects.
Error messages never quote the file, because any line may contain a password.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import NamedTuple

import yaml

from dnslb.errors import Problem
from dnslb.model.typo_hints import lookalike_hint
from dnslb.net.clock import thread_cpu_s

FILE_BYTES_MAX = 1024 * 1024
NESTING_DEPTH_MAX = 20
NODES_MAX = 100_000
"""The maximum number of YAML nodes, with aliases expanded.

A file with 20,000 endpoints has about 40,000.
"""
PARSE_CPU_S_MAX = 20.0
"""The CPU time in which a file must be parsed. One with `NODES_MAX` values takes about 5 s."""
_TAG_PREFIX = "tag:yaml.org,2002:"
_SCALAR_KINDS = ("str", "int", "float", "bool", "null", "timestamp")
_SCALAR_TAGS = frozenset(_TAG_PREFIX + kind for kind in _SCALAR_KINDS)
_LINE_BREAK_PATTERN = re.compile("\r\n|[\r\n\x85\u2028\u2029]")
_COMMENT_PATTERN = re.compile(r"(?<!\S)#.*")


@dataclass(frozen=True, slots=True)
class Node:
    """A YAML scalar, list or mapping with its first and last line, counted from 1.

    Exactly one of ``text`` (scalar), ``items`` (list) and ``entries`` (mapping, in order) is set.
    """

    line: int
    end_line: int
    text: str | None = None
    kind: str = ""
    """The YAML type of a scalar: str, int, float, bool, null or timestamp."""
    items: tuple[Node, ...] | None = None
    entries: tuple[tuple[Node, Node], ...] | None = None
    subtree_size: int = 1
    """The number of nodes in this subtree, including this one."""

    @property
    def is_null(self) -> bool:
        return self.kind == "null"


class Comment(NamedTuple):
    line: int
    text: str


@dataclass(frozen=True, slots=True)
class YamlFile:
    name: str
    lines: tuple[str, ...]
    root: Node
    comments: tuple[Comment, ...]

    def where(self, line: int, key: str = "") -> str:
        return f"{self.name}:{line}: {key}" if key else f"{self.name}:{line}"


class ParseDeadline:
    """Limits the CPU time that the current thread spends on one file, whatever the load."""

    def __init__(self) -> None:
        self._due_cpu_s = thread_cpu_s() + PARSE_CPU_S_MAX

    def has_passed(self) -> bool:
        return thread_cpu_s() > self._due_cpu_s

    def __str__(self) -> str:
        return f"parsing the file takes more than {PARSE_CPU_S_MAX:g} s; split or simplify it"


class _YamlError(Exception):
    def __init__(self, line_number: int, message: str) -> None:
        super().__init__(message)
        self.line = line_number


def parse_yaml(name: str, text: str, deadline: ParseDeadline | None = None) -> YamlFile | Problem:
    """Parse ``text`` as YAML, or return the error. ``name`` is the file name used in errors."""
    try:
        composer = _Composer(text, deadline or ParseDeadline())
        root = composer.read_document()
    except _YamlError as yaml_error:
        return Problem(f"{name}:{yaml_error.line}", str(yaml_error))
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        reason = error.problem or ""
        # Omit PyYAML's message if it quotes the input, which may be part of a password.
        suffix = f": {reason}" if reason and "'" not in reason and '"' not in reason else ""
        if r"'\t'" in reason:
            suffix = ": found a tab; indent with spaces"
        line = mark.line + 1 if mark else 1
        # Search the previous line too for Unicode look-alikes of spaces, hyphens or quotes. YAML
        # may report the resulting error one line later.
        hint = lookalike_hint("".join(_LINE_BREAK_PATTERN.split(text)[max(line - 2, 0) : line]))
        return Problem(f"{name}:{line}", f"invalid YAML{suffix}{hint}")
    except yaml.YAMLError as error:
        position = getattr(error, "position", 0)
        line = len(_LINE_BREAK_PATTERN.findall(text[:position])) + 1
        return Problem(f"{name}:{line}", "invalid YAML: unprintable character")
    lines = tuple(_LINE_BREAK_PATTERN.split(text))
    return YamlFile(name, lines, root, tuple(_comments(lines, composer.scalar_spans_by_line)))


class _Composer(yaml.SafeLoader):  # type: ignore[misc]
    """PyYAML's composer, with limits, which returns each node as a `Node`.

    `yaml.compose` has no limits, and checking its result would refuse a file only after all of it
    has been parsed.
    """

    def __init__(self, text: str, deadline: ParseDeadline) -> None:
        super().__init__(text)
        # For each line, the column ranges that are inside a scalar.
        self.scalar_spans_by_line: dict[int, list[tuple[int, int]]] = {}
        self._deadline = deadline
        self._nodes_by_anchor: dict[str, Node] = {}
        self._depth = 0
        self._node_count = 0

    def read_document(self) -> Node:
        root: Node | None = self.get_node() if self.check_node() else None
        if root is None:
            raise _YamlError(1, "is empty")
        if self.check_node():
            line = self.peek_event().start_mark.line + 1
            raise _YamlError(line, "expected one YAML document, found a second one")
        return root

    def compose_node(self, parent: object, index: object) -> Node:
        event = self.peek_event()
        line = event.start_mark.line + 1
        if self._deadline.has_passed():
            raise _YamlError(line, str(self._deadline))
        if self._depth >= NESTING_DEPTH_MAX:
            message = f"lists or mappings are nested more than {NESTING_DEPTH_MAX} levels deep"
            raise _YamlError(line, message)
        if isinstance(event, yaml.AliasEvent):
            # PyYAML would give an alias the line of its anchor, and let a list contain itself.
            if (node := self._nodes_by_anchor.get(self.get_event().anchor)) is None:
                raise _YamlError(line, "an alias refers to an undefined anchor")
            node = replace(node, line=line, end_line=line)
            self._node_count += node.subtree_size
        else:
            self.anchors.clear()  # YAML allows an anchor to be defined again, but PyYAML does not.
            self._depth += 1
            raw = super().compose_node(parent, index)
            self._depth -= 1
            node = self._scalar(raw, line) if raw.id == "scalar" else _collection(raw, line)
            self._node_count += 1
            if event.anchor is not None:
                self._nodes_by_anchor[event.anchor] = node
        if self._node_count > NODES_MAX:
            raise _YamlError(line, f"contains more than {NODES_MAX} values after expanding aliases")
        return node

    def _scalar(self, raw: yaml.ScalarNode, line: int) -> Node:
        # PyYAML puts the end of a block scalar at the start of the following line.
        end_line = max(line, raw.end_mark.line + (raw.end_mark.column > 0))
        for line_number in range(line, end_line + 1):
            start_col = raw.start_mark.column if line_number == line else 0
            end_col = raw.end_mark.column if line_number > raw.end_mark.line else FILE_BYTES_MAX
            self.scalar_spans_by_line.setdefault(line_number, []).append((start_col, end_col))
        if raw.tag not in _SCALAR_TAGS:
            feature = "a merge key (<<)" if raw.tag == f"{_TAG_PREFIX}merge" else "a tagged value"
            raise _YamlError(line, f"{feature} is not supported; write out the plain value instead")
        return Node(line, end_line, raw.value, kind=raw.tag.removeprefix(_TAG_PREFIX))


def _collection(raw: yaml.CollectionNode, line: int) -> Node:
    """Convert a list or mapping, whose children are already converted."""
    is_list = raw.id == "sequence"
    if raw.tag != _TAG_PREFIX + ("seq" if is_list else "map"):
        raise _YamlError(line, "a tagged value is not supported; remove the tag")
    children = raw.value if is_list else [node for entry in raw.value for node in entry]
    # A block collection ends at the start of the next one, so its last child gives the line.
    end_line = raw.end_mark.line + 1 if raw.flow_style else children[-1].end_line
    size = 1 + sum(child.subtree_size for child in children)
    if is_list:
        return Node(line, end_line, items=tuple(raw.value), subtree_size=size)
    for key, _ in raw.value:
        if key.text is None:
            raise _YamlError(key.line, "a key must be a string, not a list or a mapping")
    return Node(line, end_line, entries=tuple(raw.value), subtree_size=size)


def _comments(lines: tuple[str, ...], spans: dict[int, list[tuple[int, int]]]) -> Iterator[Comment]:
    """Yield the comments of the file, ignoring any ``#`` inside a scalar."""
    for line_number, line in enumerate(lines, 1):
        if "#" not in line:
            continue
        code_text = line
        for start, stop in spans.get(line_number, ()):
            code_text = code_text[:start] + "x" * len(code_text[start:stop]) + code_text[stop:]
        if match := _COMMENT_PATTERN.search(code_text):
            yield Comment(line_number, line[match.start() :])
