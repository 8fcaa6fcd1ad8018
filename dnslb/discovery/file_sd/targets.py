"""Reads a service discovery file in the Prometheus ``file_sd`` format (JSON or YAML).

    [{"targets": ["10.1.0.2:8081", "http://10.1.0.3:8081/ready"], "labels": {"priority": "1"}}]

A target without a protocol gets a TCP check, and on port 80 or 443 also a website check. The labels
``address``, ``priority`` and ``site`` act like the endpoint keys of the same name. In a source of
names, ``name`` and ``namespace`` say what a group declares. Other labels are ignored.

The files of a pattern are one source: the limits apply to all of them together, and an error in one
makes the source unusable, so that its endpoints are not taken for removed.
"""

import json
import os
import stat
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from dnslb.discovery.file_sd.labels import TargetGroupReader, WarnCallback
from dnslb.errors import InvalidValue, Problem
from dnslb.model.balancers.endpoint_input_parsing import normalize_url
from dnslb.model.balancers.host_names import split_host_name
from dnslb.model.balancers.loadbalancer import ADDRESSES_MAX, ANY_ADDRESS
from dnslb.model.balancers.merge_discovered_endpoints import ListedTarget, Target
from dnslb.model.checks.monitor import HTTP_PORTS, Monitor
from dnslb.model.typo_hints import lookalike_hint
from dnslb.net.system.file_io_timeouts import FILE_S_MAX, BackgroundCall
from dnslb.net.system.file_patterns import expand_pattern
from dnslb.net.system.yaml_nodes import FILE_BYTES_MAX, Node, ParseDeadline, YamlFile, parse_yaml

_FORMAT_HINT = 'expected a list of groups such as {"targets": ["10.1.0.2:80"]}'
_PROTOCOLS = ("tcp", "http", "https")


class FileText(NamedTuple):
    """The text of one targets file."""

    path: str
    text: str


class SourceContent(NamedTuple):
    """The files of a source, which is a path or a pattern, at one moment."""

    files: tuple[FileText, ...]
    modified_ns: int
    """When the most recently modified file was last written."""


def read_content(source: str) -> SourceContent:
    """Read a source's files, without a timeout. Raises `InvalidValue`, naming the file.

    A pattern without matches is an error, because the files may be missing only for a while.
    """
    try:
        paths = expand_pattern(source)
    except OSError as error:
        raise InvalidValue(f"{error.filename} cannot be read: {error.strerror}") from error
    if not paths:
        raise InvalidValue(f"{source} matches no file")
    files = []
    byte_count = 0
    newest_ns = 0
    for path in paths:
        content, modified_ns = _read_file(path)
        byte_count += len(content)
        if byte_count > FILE_BYTES_MAX:
            subject = f"{path} is" if len(paths) == 1 else f"together, the files {source} are"
            raise InvalidValue(f"{subject} larger than {FILE_BYTES_MAX} bytes")
        files.append(FileText(path, _decode(path, content)))
        newest_ns = max(newest_ns, modified_ns)
    return SourceContent(tuple(files), newest_ns)


def _read_file(path: str) -> tuple[bytes, int]:
    """Return a file's content, cut just beyond the size limit, and its modification time."""
    if not path.isprintable():
        raise InvalidValue(f"the file name {path!a} has an unprintable character; rename the file")
    try:
        # Opening a named pipe would block until something writes to it.
        with open(path, "rb", opener=lambda p, flags: os.open(p, flags | os.O_NONBLOCK)) as file:
            if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
                raise InvalidValue(f"{path} is not a regular file")
            return file.read(FILE_BYTES_MAX + 1), os.fstat(file.fileno()).st_mtime_ns
    except OSError as error:
        raise InvalidValue(f"{path} cannot be read: {error.strerror}") from error


def _decode(path: str, content: bytes) -> str:
    try:
        return content.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        lineno = error.object.count(b"\n", 0, error.start) + 1
        raise InvalidValue(f"{path}:{lineno}: invalid UTF-8; save the file as UTF-8") from error


def wait_for_content(source: str, read_call: BackgroundCall[SourceContent]) -> SourceContent:
    """Return the result of a `read_content` call. Raises `InvalidValue`, also if the call hangs."""
    try:
        return read_call.result(FILE_S_MAX)
    except TimeoutError as error:
        raise InvalidValue(f"{source} cannot be read: {error.strerror}") from error


def read_targets(
    source: str, warn: WarnCallback = lambda warning: None
) -> tuple[ListedTarget, ...]:
    """Read a source with at least one target. Raises `InvalidValue`, naming the file."""
    content = wait_for_content(source, BackgroundCall(partial(read_content, source)))
    return parse_endpoints(source, content.files, warn)


def parse_endpoints(
    source: str, files: Sequence[FileText], warn: WarnCallback
) -> tuple[ListedTarget, ...]:
    """Parse a source that must have at least one target. Raises `InvalidValue`, naming the file."""
    deadline = ParseDeadline()
    targets: dict[ListedTarget, None] = {}
    for path, text in files:
        targets |= dict.fromkeys(parse_targets(path, text, warn, deadline))
        if len(targets) > ADDRESSES_MAX:
            raise InvalidValue(f"{source}: lists more than {ADDRESSES_MAX} targets")
    if not targets:
        raise InvalidValue(f"{source} lists no targets")
    return tuple(targets)


def parse_targets(
    path: str,
    text: str,
    warn: WarnCallback = lambda warning: None,
    deadline: ParseDeadline | None = None,
) -> tuple[ListedTarget, ...]:
    """Parse the text of a targets file. Raises `InvalidValue`, naming the line."""
    deadline = deadline or ParseDeadline()
    document = parse_document(path, text, deadline)
    reader = TargetGroupReader(document, warn, deadline)
    batches = (
        group_targets(document, reader, group, reader.read(group))
        for group in group_nodes(document)
    )
    targets = dict.fromkeys(target for batch in batches for target in batch)
    if len(targets) > ADDRESSES_MAX:
        raise InvalidValue(f"{path}: lists {len(targets)} targets, more than {ADDRESSES_MAX}")
    return tuple(targets)


def parse_document(path: str, text: str, deadline: ParseDeadline) -> YamlFile:
    # JSON may be indented with tabs, but YAML may not. JSON strings never contain literal tabs.
    yaml_text = text.replace("\t", " ") if text.lstrip()[:1] in "[{" else text
    document = parse_yaml(path, yaml_text, deadline)
    if isinstance(document, Problem):
        raise InvalidValue(str(find_json_syntax_error(path, text) or document))
    return document


def find_json_syntax_error(path: str, text: str) -> Problem | None:
    """Return the syntax error of a .json file in JSON's terms, or None if there is none."""
    if path.endswith(".json"):
        try:
            json.loads(text)
        except json.JSONDecodeError as error:
            if error.pos >= len(text.rstrip()):
                return Problem(path, "invalid JSON (unexpected end of file)")
            reason = error.msg[:1].lower() + error.msg[1:].removesuffix(" at")
            hint = lookalike_hint(text.split("\n")[error.lineno - 1])
            message = f"invalid JSON ({reason} at column {error.colno}){hint}"
            return Problem(f"{path}:{error.lineno}", message)
        except ValueError, RecursionError:
            pass  # A huge number or deep nesting, which the YAML parser has reported.
    return None


def group_nodes(file: YamlFile) -> Sequence[Node]:
    if file.root.items is None:
        raise InvalidValue(f"{file.where(file.root.line)}: {_FORMAT_HINT}")
    return file.root.items


def group_targets(
    file: YamlFile, reader: TargetGroupReader, group: Node, entries: Mapping[str, Node]
) -> Iterator[ListedTarget]:
    targets_node = entries.get("targets")
    if targets_node is not None and targets_node.is_null:
        return
    if targets_node is None or targets_node.items is None:
        raise InvalidValue(f"{file.where(group.line)}: {_FORMAT_HINT}")
    address, priority, site = reader.read_labels(entries.get("labels"))
    for node in targets_node.items:
        name, target = reader.parse_value(node, _parse_target)
        reader.warn_if_service_scheme(node)
        yield ListedTarget(name, target._replace(address=address, priority=priority, site=site))


def _parse_target(text: str) -> ListedTarget:
    if not text:
        raise InvalidValue("expected a target such as 10.1.0.2:80 or http://10.1.0.2:80/ready")
    name, url = split_host_name(normalize_url(text if "://" in text else f"tcp://{text}"))
    monitor = Monitor.from_url(url)
    if monitor.protocol not in _PROTOCOLS:
        raise InvalidValue(f"the protocol of a target must be one of {', '.join(_PROTOCOLS)}")
    host = "" if monitor.host == ANY_ADDRESS else monitor.host
    if not (host or name):
        raise InvalidValue(f"{ANY_ADDRESS} is not a valid target address")
    is_bare_web_port = "://" not in text and monitor.port in HTTP_PORTS.values()
    protocol = None if is_bare_web_port else monitor.protocol
    target = Target(host, monitor.port, protocol, monitor.path, name.removesuffix("."))
    return ListedTarget(name, target)
