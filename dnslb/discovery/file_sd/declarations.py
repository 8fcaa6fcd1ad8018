"""Parses what the groups of a targets file declare about each name."""

import re
from collections.abc import Sequence
from operator import attrgetter
from typing import NamedTuple

import msgspec

from dnslb.discovery.declaring_object import DeclaringObject, with_name_to_resolve
from dnslb.discovery.file_sd.labels import TargetGroupReader, TargetWarning, WarnCallback
from dnslb.discovery.file_sd.targets import (
    FileText,
    find_json_syntax_error,
    group_nodes,
    group_targets,
    parse_document,
)
from dnslb.errors import InvalidValue
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.grouping import group_by
from dnslb.net.system.yaml_nodes import NODES_MAX, Node, ParseDeadline, YamlFile

_json_list_decoder = msgspec.json.Decoder(list[msgspec.Raw])
_NOT_LINE_BREAKS = re.compile("[^\r\n\x85\u2028\u2029]+")


class _Group(NamedTuple):
    """The declaration of one target group."""

    name: str
    """The label ``name``; "" if it has none."""
    namespace: str = ""
    targets: tuple[Target, ...] = ()
    error: str = ""
    node_count: int = 0


class DeclarationParser:
    """Parses the versions of one source. In JSON, only the groups that have changed are parsed."""

    def __init__(self) -> None:
        # The flawless groups of the last version, by their text.
        self._groups_by_text: dict[str, _Group] = {}
        # Each name of the last version, with its groups and what they declare.
        self._entries_by_name: dict[str, tuple[list[_Group], DeclaringObject]] = {}

    def parse(
        self, source: str, files: Sequence[FileText], warn: WarnCallback
    ) -> tuple[DeclaringObject, ...]:
        """Return what a source declares about each name. Raises `InvalidValue`, naming the file.

        An error in a group makes only that group's name invalid. A .json file must be strict JSON,
        because truncated YAML may be valid.
        """
        deadline = ParseDeadline()
        groups: list[_Group] = []
        flawless_groups: dict[str, _Group] = {}
        node_count = 0
        for path, content in files:
            spans = _json_item_spans(content) if path.endswith(".json") else []
            if not spans and (problem := find_json_syntax_error(path, content)):
                raise InvalidValue(str(problem))
            texts = [content[start:end] for start, end in spans]
            known_groups = [self._groups_by_text.get(text) for text in texts]
            file = parse_document(path, _without(content, spans, known_groups), deadline)
            node_count += file.root.subtree_size + sum(g.node_count for g in known_groups if g)
            if node_count > NODES_MAX:
                raise InvalidValue(f"{source}: contains more than {NODES_MAX} values")
            nodes = iter(group_nodes(file))
            for index, group in enumerate(known_groups or [None] * len(group_nodes(file))):
                warnings: list[TargetWarning] = []
                groups.append(group or _read_group(file, next(nodes), warnings.append, deadline))
                for warning in warnings:
                    warn(warning)
                # A message has a line number, which the next version may change.
                if texts and not (warnings or groups[-1].error):
                    flawless_groups[texts[index]] = groups[-1]
        self._groups_by_text = flawless_groups
        return self._declarations(source, groups)

    def _declarations(self, path: str, groups: Sequence[_Group]) -> tuple[DeclaringObject, ...]:
        """Merge the groups of each name. An unchanged name keeps its object."""
        old_entries = self._entries_by_name
        self._entries_by_name = {}
        for name, own_groups in group_by(groups, attrgetter("name")).items():
            entry = old_entries.get(name)
            if entry is None or entry[0] != own_groups:
                entry = own_groups, _merge(path, own_groups)
            self._entries_by_name[name] = entry
        return tuple([obj for name, (_, obj) in self._entries_by_name.items() if name])


def _json_item_spans(content: str) -> list[tuple[int, int]]:
    """Return where each item of a JSON list starts and ends; nothing for any other text."""
    try:
        items = _json_list_decoder.decode(content)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return []  # The caller parses the whole text, and so reports the error.
    spans = []
    end = content.index("[") + 1
    for item in items:
        text = str(item, "utf-8")
        start = content.index(text, end)
        end = start + len(text)
        spans.append((start, end))
    return spans


def _without(
    content: str, spans: Sequence[tuple[int, int]], known_groups: Sequence[_Group | None]
) -> str:
    """Return a JSON list without its known groups, in which the others keep their lines."""
    if not any(known_groups):
        return content
    parts = ["["]
    position = 0
    for (start, end), group in zip(spans, known_groups, strict=True):
        if group is None:
            # YAML allows a comma after the last item.
            parts += (_NOT_LINE_BREAKS.sub("", content[position:start]), content[start:end], ",")
            position = end
    return "".join(parts) + "]"


def _read_group(file: YamlFile, node: Node, warn: WarnCallback, deadline: ParseDeadline) -> _Group:
    reader = TargetGroupReader(file, warn, deadline)
    entries = reader.read(node)
    group = _Group(reader.read_declared_name(node, entries.get("labels")))
    try:
        if group.name:
            namespace = reader.read_namespace(entries["labels"])
            targets = tuple(map(with_name_to_resolve, group_targets(file, reader, node, entries)))
            group = group._replace(namespace=namespace, targets=targets)
    except InvalidValue as error:
        group = group._replace(error=str(error))
    reader.check_deadline(node)
    return group._replace(node_count=node.subtree_size)


def _merge(path: str, groups: Sequence[_Group]) -> DeclaringObject:
    """Return what the groups of one name declare together."""
    namespaces = list(dict.fromkeys(group.namespace for group in groups if not group.error)) or [""]
    error = next((group.error for group in groups if group.error), "")
    if namespaces[1:] and not error:
        error = f"{path}: an earlier group of this name has another namespace label"
    targets = tuple(target for group in groups for target in group.targets)
    return DeclaringObject(namespaces[0], "", (groups[0].name,), targets, error=error)
