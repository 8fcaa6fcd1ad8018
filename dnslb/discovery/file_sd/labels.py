"""Reads the labels of a group in a targets file, and reports the keys that have no effect.

As in Prometheus, a null or empty label is absent. An ignored key is worth a warning because a lost
``address`` label publishes the address of the health check, which is often a private one.
"""

import difflib
import re
import unicodedata
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import NamedTuple

from dnslb.discovery.kubernetes.source_url import NAMESPACE_PATTERN
from dnslb.errors import InvalidValue
from dnslb.model.balancers.endpoint_input_parsing import parse_address
from dnslb.model.balancers.site_names import to_site
from dnslb.model.checks.service_protocols import service_of_url
from dnslb.model.names import to_name
from dnslb.model.typo_hints import typo_hint
from dnslb.net.system.yaml_nodes import Node, ParseDeadline, YamlFile

_GROUP_KEYS = ("targets", "labels")
_LABELS = ("address", "priority", "site")
_ONE_ADDRESS_HINT = (
    "the address label must be a string. To publish a different address at each provider, "
    'give each provider its own file: endpoints-from = { inside = "/a.json", outside = '
    '"/b.json" }'
)
_TYPO_SIMILARITY_MIN = 0.9
"""How similar an unknown label must be to one of dnslb's labels to be reported as a typo.

The threshold is high because other programs use labels such as ``size``, ``suite`` and
``ip_address``.
"""
_QUOTED_LENGTH_MAX = 80
_VALUE_LENGTH_MAX = 2048
"""The longest value that is examined. Unicode normalization can make a text 18 times as long."""


class TargetWarning(NamedTuple):
    """A flaw in a targets file that does not prevent its use."""

    text: str
    """The warning message, starting with the file name and line."""
    is_ignored: bool
    """True if the warning is about a part of the file that is ignored; False if it is about a value
    that was converted and is still used.
    """


type WarnCallback = Callable[[TargetWarning], None]


class TargetLabels(NamedTuple):
    """The labels that dnslb uses, with their defaults applied."""

    address: str
    priority: int
    site: str


class TargetGroupReader:
    """Reads the groups of one file. Raises `InvalidValue` with the line of an invalid value."""

    def __init__(self, file: YamlFile, warn: WarnCallback, deadline: ParseDeadline) -> None:
        self._file = file
        self._warn = warn
        self._deadline = deadline

    def check_deadline(self, node: Node) -> None:
        if self._deadline.has_passed():
            raise InvalidValue(f"{self._file.where(node.line)}: {self._deadline}")

    def read(self, group: Node) -> Mapping[str, Node]:
        """Return the entries of one group in a targets file, by key, and warn about keys that are
        ignored.
        """
        for key_node, _ in group.entries or ():
            self.check_deadline(key_node)
            name = (key_node.text or "")[:_QUOTED_LENGTH_MAX]
            if name.lower() in _LABELS:
                text = f"key {_quote(name)} is ignored here; move it into labels"
                self._warn_ignored(key_node, text)
            elif name not in _GROUP_KEYS:
                hint = (
                    typo_hint(name.lower(), _GROUP_KEYS) or "; expected the keys targets and labels"
                )
                self._warn_ignored(key_node, f"unknown key {_quote(name)} is ignored{hint}")
        return self._index_by_key(group, _GROUP_KEYS)

    def read_labels(self, node: Node | None) -> TargetLabels:
        """Read the value of a group's key ``labels``."""
        if node is None or node.is_null:
            return TargetLabels("", 0, "")
        if node.entries is None:
            self._warn_ignored(node, "labels is ignored: expected a mapping such as {site: fra}")
        labels = self._index_by_key(node, _LABELS)
        self._report_typos(node, [name for name in _LABELS if name not in labels])
        if (address_node := labels.get("address")) is not None and address_node.entries is not None:
            raise InvalidValue(f"{self._file.where(address_node.line)}: {_ONE_ADDRESS_HINT}")
        address_node, priority_node, site = (self._scalar_label(labels, name) for name in _LABELS)
        return TargetLabels(
            self.parse_value(address_node, parse_address) if address_node else "",
            self.parse_value(priority_node, _parse_priority) if priority_node else 0,
            self._read_site(site) if site else "",
        )

    def read_declared_name(self, group: Node, labels: Node | None) -> str:
        """Return a group's label ``name`` in canonical form; "" with a warning if it has none."""
        node = self._index_by_key(labels, ("name",)).get("name") if labels else None
        if node is not None and not node.is_null and (name := _short_text(node)):
            with suppress(InvalidValue):  # An invalid name is refused later, with the reason.
                name = to_name(name)
            return name
        # A group without the label may be meant only for endpoints-from.
        emit_warning = self._warn_ignored if node else self._warn_converted
        emit_warning(group, "this group declares no name; set its label name to a host name")
        return ""

    def read_namespace(self, labels: Node) -> str:
        """Return the label ``namespace``, or ""."""
        node = self._scalar_label(self._index_by_key(labels, ("namespace",)), "namespace")
        return self.parse_value(node, _parse_namespace) if node else ""

    def parse_value[T](self, node: Node, parse: Callable[[str], T]) -> T:
        """Convert a scalar with ``parse``, and add its line to any error."""
        self.check_deadline(node)
        try:
            if len(node.text or "") > _VALUE_LENGTH_MAX:
                raise InvalidValue(f"the value has more than {_VALUE_LENGTH_MAX} characters")
            return parse("" if node.is_null else _short_text(node))
        except InvalidValue as error:
            raise InvalidValue(f"{self._file.where(node.line)}: {error}") from error

    def warn_if_service_scheme(self, target: Node) -> None:
        """Warn about a scheme such as ``smtp://``, which suggests more than a test of the port.

        A service check could fail a target that passes today, so the meaning cannot change.
        """
        if (service := service_of_url(_short_text(target))) is None:
            return
        condition = ", unless its load balancer sets role" if service == "redis" else ""
        self._warn_converted(
            target,
            f"this target gets a TCP check instead of the {service} check{condition}; "
            "list it in endpoints, or write tcp:// and the port to stop this warning",
        )

    def _index_by_key(self, mapping_node: Node, used_keys: tuple[str, ...]) -> dict[str, Node]:
        nodes_by_key: dict[str, Node] = {}
        for key_node, value_node in mapping_node.entries or ():
            if (name := key_node.text or "") in nodes_by_key and name in used_keys:
                text = f"duplicate key {name!r}; the earlier value is ignored"
                self._warn_ignored(key_node, text)
            nodes_by_key[name] = value_node
        return nodes_by_key

    def _report_typos(self, labels: Node, unused: list[str]) -> None:
        for key, value_node in labels.entries or ():
            self.check_deadline(key)
            name = key.text or ""
            word = name[:_QUOTED_LENGTH_MAX].strip().lower()
            matches = [label for label in unused if sorted(label) == sorted(word)]
            if hints := matches or difflib.get_close_matches(word, unused, 1, _TYPO_SIMILARITY_MIN):
                text = f"label {_quote(name)} is ignored; did you mean {hints[0]}?"
                self._warn_ignored(key, text)
            elif value_node.entries is not None and name not in _LABELS:
                text = "its value is a nested mapping; move the nested keys directly under labels"
                self._warn_ignored(key, f"label {_quote(name)} is ignored: {text}")

    def _scalar_label(self, labels: Mapping[str, Node], name: str) -> Node | None:
        node = labels.get(name)
        if node is None or node.is_null:
            return None
        if node.text is None:
            location = self._file.where(node.line)
            raise InvalidValue(f"{location}: expected the label {name} to be a string")
        return node if len(node.text) > _VALUE_LENGTH_MAX or node.text.strip() else None

    def _read_site(self, node: Node) -> str:
        """Return the site name from a ``site`` label.

        Other programs generate this label, so an invalid name is converted or ignored, never an
        error.
        """
        text = _short_text(node)
        try:
            site = to_site(text)
        except InvalidValue:
            return self._normalize_site(node, text)
        # Warn about a site that YAML reads as a boolean, but only for true and false. YAML 1.1 also
        # reads "no" as a boolean, but as a site it may mean Norway.
        if node.kind == "bool" and site in ("true", "false"):
            self._warn_converted(
                node,
                f"site {text} is a boolean in YAML, and is used as the site name {site!r}; quote "
                "it to stop this warning",
            )
        return site

    def _normalize_site(self, node: Node, text: str) -> str:
        nfkd_text = unicodedata.normalize("NFKD", text.casefold())
        unaccented_text = "".join(char for char in nfkd_text if not unicodedata.combining(char))
        try:
            # Letters without an ASCII form are kept and fail validation, because dropping them
            # could merge two sites.
            site = to_site(re.sub(r"[^\w.]+", "-", unaccented_text).strip("-"))
        except InvalidValue:
            self._warn_ignored(
                node,
                f"site {_quote(node.text or text)} is ignored; use at most 63 ASCII letters, "
                "digits, dots, hyphens and underscores",
            )
            return ""
        self._warn_converted(node, f"site {_quote(text)} is not a valid name; using {site!r}")
        return site

    def _warn_ignored(self, node: Node, text: str) -> None:
        self._warn(TargetWarning(f"{self._file.where(node.line)}: {text}", is_ignored=True))

    def _warn_converted(self, node: Node, text: str) -> None:
        self._warn(TargetWarning(f"{self._file.where(node.line)}: {text}", is_ignored=False))


def _short_text(node: Node) -> str:
    """Return a scalar without surrounding spaces; "" if it is too long to be examined."""
    text = node.text or ""
    return text.strip() if len(text) <= _VALUE_LENGTH_MAX else ""


def _quote(text: str) -> str:
    return repr(text[:_QUOTED_LENGTH_MAX])


def _parse_namespace(text: str) -> str:
    if not NAMESPACE_PATTERN.fullmatch(text):
        raise InvalidValue(
            f"invalid namespace {_quote(text)}: expected at most 63 lower-case letters, digits "
            "and hyphens"
        )
    return text


def _parse_priority(text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) <= 4 and int(text) <= 1000):
        raise InvalidValue("expected priority to be a whole number from 0 to 1000")
    return int(text)
