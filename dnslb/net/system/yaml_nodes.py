"""Parses a YAML file into nodes with line numbers, and extracts its comments.

Size, depth, alias expansion and time are limited while parsing. Tags never construct objects.
Error messages never quote the file, because any line may contain a password.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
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
        builder = _NodeBuilder(yaml.SafeLoader(text), deadline or ParseDeadline())
        root = builder.read_document()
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
    return YamlFile(name, lines, root, tuple(_comments(lines, builder.scalar_spans_by_line)))


@dataclass(slots=True)
class _NodeBuilder:
    """Builds `Node` trees from PyYAML's event stream, without constructing Python objects."""

    loader: yaml.SafeLoader
    deadline: ParseDeadline
    scalar_spans_by_line: dict[int, list[tuple[int, int]]] = field(default_factory=dict)
    """For each line, the column ranges that are inside a scalar."""
    nodes_by_anchor: dict[str, Node] = field(default_factory=dict)
    node_count: int = 0

    def read_document(self) -> Node:
        self.loader.get_event()
        if self.loader.check_event(yaml.StreamEndEvent):
            raise _YamlError(1, "is empty")
        self.loader.get_event()
        root = self._read_node(1)
        self.loader.get_event()
        if not self.loader.check_event(yaml.StreamEndEvent):
            line = self.loader.get_event().start_mark.line + 1
            raise _YamlError(line, "expected one YAML document, found a second one")
        return root

    def _read_node(self, depth: int) -> Node:
        event = self.loader.get_event()
        line = event.start_mark.line + 1
        if self.deadline.has_passed():
            raise _YamlError(line, str(self.deadline))
        if depth > NESTING_DEPTH_MAX:
            message = f"lists or mappings are nested more than {NESTING_DEPTH_MAX} levels deep"
            raise _YamlError(line, message)
        match event:
            case yaml.AliasEvent():
                node = self._resolve_alias(event.anchor, line)
            case yaml.ScalarEvent():
                node = self._read_scalar(event, line)
            case yaml.SequenceStartEvent():
                node = self._read_list(event, depth)
            case _:
                node = self._read_mapping(event, depth)
        self.node_count += node.subtree_size if isinstance(event, yaml.AliasEvent) else 1
        if self.node_count > NODES_MAX:
            raise _YamlError(line, f"contains more than {NODES_MAX} values after expanding aliases")
        if event.anchor is not None and not isinstance(event, yaml.AliasEvent):
            self.nodes_by_anchor[event.anchor] = node
        return node

    def _resolve_alias(self, anchor: str, line_number: int) -> Node:
        if (node := self.nodes_by_anchor.get(anchor)) is None:
            raise _YamlError(line_number, "an alias refers to an undefined anchor")
        return replace(node, line=line_number, end_line=line_number)

    def _read_scalar(self, event: yaml.ScalarEvent, line: int) -> Node:
        # PyYAML puts the end of a block scalar at the start of the following line.
        end_line = max(line, event.end_mark.line + (event.end_mark.column > 0))
        for line_number in range(line, end_line + 1):
            start_col = event.start_mark.column if line_number == line else 0
            end_col = event.end_mark.column if line_number > event.end_mark.line else FILE_BYTES_MAX
            self.scalar_spans_by_line.setdefault(line_number, []).append((start_col, end_col))
        tag = event.tag
        if tag in (None, "!"):
            tag = self.loader.resolve(yaml.ScalarNode, event.value, event.implicit)
        if tag not in _SCALAR_TAGS:
            feature = "a merge key (<<)" if tag == f"{_TAG_PREFIX}merge" else "a tagged value"
            raise _YamlError(line, f"{feature} is not supported; write out the plain value instead")
        return Node(line, end_line, event.value, kind=tag.removeprefix(_TAG_PREFIX))

    def _read_list(self, event: yaml.SequenceStartEvent, depth: int) -> Node:
        line = self._require_untagged(event, "seq")
        items = []
        while not self.loader.check_event(yaml.SequenceEndEvent):
            items.append(self._read_node(depth + 1))
        return self._close_collection(line, items, Node(line, line, items=tuple(items)))

    def _read_mapping(self, event: yaml.MappingStartEvent, depth: int) -> Node:
        line = self._require_untagged(event, "map")
        entries = []
        while not self.loader.check_event(yaml.MappingEndEvent):
            key_node = self._read_node(depth + 1)
            if key_node.text is None:
                raise _YamlError(key_node.line, "a key must be a string, not a list or a mapping")
            entries.append((key_node, self._read_node(depth + 1)))
        children = [node for entry in entries for node in entry]
        return self._close_collection(line, children, Node(line, line, entries=tuple(entries)))

    def _require_untagged(self, event: yaml.CollectionStartEvent, default_tag: str) -> int:
        line: int = event.start_mark.line + 1
        if event.tag not in (None, "!", _TAG_PREFIX + default_tag):
            raise _YamlError(line, "a tagged value is not supported; remove the tag")
        return line

    def _close_collection(self, line: int, nodes: list[Node], node: Node) -> Node:
        """Consume the end event of a list or mapping, and return ``node`` with its last line and
        size.

        The end mark of a block collection is at the start of the next one, so the last child gives
        the line.
        """
        event = self.loader.get_event()
        is_block = event.start_mark.index == event.end_mark.index
        end_line = (
            max((n.end_line for n in nodes), default=line) if is_block else event.end_mark.line + 1
        )
        return replace(node, end_line=end_line, subtree_size=1 + sum(n.subtree_size for n in nodes))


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
