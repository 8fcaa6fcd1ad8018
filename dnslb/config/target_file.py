"""Reads a list of endpoints that another program wrote, in the format of Prometheus' ``file_sd``.

    [{"targets": ["10.1.0.2:8081", "http://10.1.0.3:8081/ready"], "labels": {"priority": "1"}}]

A target without a protocol is checked by tcp. Labels that are named like the keys of an endpoint
mean the same; all others are ignored. The file may be JSON or YAML.

As for Prometheus, a label that is null or empty is not there, and one that is a list, a mapping or
JSON's true or false is an error. Numbers, which Prometheus takes in YAML only, are taken in both.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple, TypeVar

from dnslb.config.endpoint_sources import split_host_name
from dnslb.config.findings import Problem
from dnslb.config.yaml_nodes import FILE_BYTES_MAX, Node, YamlFile, parse_yaml
from dnslb.errors import InvalidValue
from dnslb.model.discovery import Target
from dnslb.model.loadbalancer import ADDRESSES_MAX, ANY_ADDRESS, Monitor
from dnslb.model.sites import to_site
from dnslb.model.spelling import read_address, read_url
from dnslb.net.files import read_file, to_text

_TARGET_LENGTH_MAX = 2048
_EXPECTED = 'expected a list of groups such as {"targets": ["10.1.0.2:80"]}'
_ONE_ADDRESS = (
    "expected the label address to be a text; for an address in each view, give each provider a "
    'file: endpoints-from = { inside = "/a.json", outside = "/b.json" }'
)
_PROTOCOLS = ("tcp", "http", "https")
_JSON_BOOLEANS = ("true", "false")
T = TypeVar("T")


class ListedTarget(NamedTuple):
    """``name``: the host name to be looked up; "" if ``target`` has its address. A final dot says
    that the name is complete."""

    name: str
    target: Target


def read_targets(path: str) -> tuple[ListedTarget, ...]:
    """At least one. Raises `InvalidValue` with one sentence that names the file."""
    try:
        content = read_file(path, FILE_BYTES_MAX)
        if len(content) > FILE_BYTES_MAX:
            raise InvalidValue(f"{path} is larger than {FILE_BYTES_MAX} bytes")
        targets = parse_targets(path, to_text(content))
    except OSError as error:
        raise InvalidValue(f"{path} cannot be read: {error.strerror}") from error
    except UnicodeDecodeError as error:
        raise InvalidValue(f"{path} is no UTF-8 text") from error
    if not targets:
        raise InvalidValue(f"{path} lists no targets")
    return targets


def parse_targets(file: str, text: str) -> tuple[ListedTarget, ...]:
    """Raises `InvalidValue` with one sentence that names the line."""
    # JSON may be indented by tabs, YAML may not; within its strings JSON has none.
    parsed = parse_yaml(file, text.replace("\t", " ") if text.lstrip()[:1] in "[{" else text)
    if isinstance(parsed, Problem):
        raise InvalidValue(str(parsed))
    found = dict.fromkeys(_targets(parsed))
    if len(found) > ADDRESSES_MAX:
        raise InvalidValue(f"{file}: lists {len(found)} targets, more than {ADDRESSES_MAX}")
    return tuple(found)


def _targets(file: YamlFile) -> Iterator[ListedTarget]:
    if file.root.items is None:
        raise InvalidValue(f"{file.place(file.root.line)}: {_EXPECTED}")
    for group in file.root.items:
        entries = {key.text: value for key, value in group.entries or ()}
        targets = entries.get("targets")
        if targets is not None and targets.is_null:
            continue
        if targets is None or targets.items is None:
            raise InvalidValue(f"{file.place(group.line)}: {_EXPECTED}")
        labels = {key.text: value for key, value in _entries(entries.get("labels"))}
        if (node := labels.get("address")) is not None and node.entries is not None:
            raise InvalidValue(f"{file.place(node.line)}: {_ONE_ADDRESS}")
        address = _label(file, labels, "address", read_address, "")
        priority = _label(file, labels, "priority", _read_priority, 0)
        site = _label(file, labels, "site", to_site, "")
        for node in targets.items:
            name, target = _at(file, node, _read_target)
            yield ListedTarget(name, target._replace(address=address, priority=priority, site=site))


def _label(
    file: YamlFile,
    labels: Mapping[str | None, Node],
    key: str,
    read: Callable[[str], T],
    default: T,
) -> T:
    node = labels.get(key)
    if node is None or node.is_null or (node.text is not None and not node.text.strip()):
        return default
    if node.text is None or (node.kind == "bool" and node.text in _JSON_BOOLEANS):
        raise InvalidValue(f"{file.place(node.line)}: expected the label {key} to be a text")
    return _at(file, node, read)


def _at(file: YamlFile, node: Node, read: Callable[[str], T]) -> T:
    """Raises `InvalidValue` with the line of the node."""
    try:
        return read("" if node.is_null else (node.text or "").strip())
    except InvalidValue as error:
        raise InvalidValue(f"{file.place(node.line)}: {error}") from error


def _entries(node: Node | None) -> tuple[tuple[Node, Node], ...]:
    return (node.entries or ()) if node is not None else ()


def _read_target(text: str) -> ListedTarget:
    if not text or len(text) > _TARGET_LENGTH_MAX:
        raise InvalidValue("expected a target such as 10.1.0.2:80 or http://10.1.0.2:80/ready")
    name, url = split_host_name(read_url(text if "://" in text else f"tcp://{text}"))
    monitor = Monitor.from_url(url)
    if monitor.protocol not in _PROTOCOLS:
        raise InvalidValue(f"a listed target is checked by one of {', '.join(_PROTOCOLS)}")
    host = "" if monitor.host == ANY_ADDRESS else monitor.host
    if not (host or name):
        raise InvalidValue(f"{ANY_ADDRESS} is no address that can be checked")
    target = Target(host, monitor.port, monitor.protocol, monitor.path, name.removesuffix("."))
    return ListedTarget(name, target)


def _read_priority(text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) <= 4 and int(text) <= 1000):
        raise InvalidValue("expected priority to be a whole number from 0 to 1000")
    return int(text)
