"""Reads a kubeconfig as kubectl does, to which an empty or null field is an absent one.

No error quotes the file, not even a name or a path: after a typo, any value may be a secret.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

lazy import yaml

from dnslb.errors import ConfigError
from dnslb.net.system.file_io_timeouts import read_file

KUBECONFIG_BYTES_MAX = 4 * 1024 * 1024
"""Enough for hundreds of clusters with embedded certificates."""
_TOKEN_BYTES_MAX = 64 * 1024
_FILE_FIELDS = (
    ("cluster", "certificate-authority", "certificate-authority-data"),
    ("user", "client-certificate", "client-certificate-data"),
    ("user", "client-key", "client-key-data"),
    ("user", "tokenFile", "token"),
)
"""Each field that names a file: its section, its name, and the field that makes it optional."""


class KubeContext(NamedTuple):
    """A context, with the fields of its cluster and its user."""

    name: str
    cluster: Mapping[str, Any]
    user: Mapping[str, Any]

    def files(self, directory: Path) -> dict[str, Path]:
        """Return the files that it requires, by field. ``directory`` is the kubeconfig's."""
        paths = {}
        for section, field, data_field in _FILE_FIELDS:
            fields = getattr(self, section)
            is_used = field == "tokenFile" or self.cluster["server"].startswith("https")
            if is_used and field in fields and data_field not in fields:
                paths[field] = directory / str(fields[field])
        return paths


def read_kubeconfig(path: Path) -> Mapping[str, object]:
    """Return a kubeconfig without its empty fields. Blocks; raises `OSError` or `ConfigError`."""
    content = read_file(path, KUBECONFIG_BYTES_MAX)
    if len(content) > KUBECONFIG_BYTES_MAX:
        raise ConfigError(f"it is larger than {KUBECONFIG_BYTES_MAX >> 20} MiB")
    try:
        document = _without_empty_fields(yaml.safe_load(content))
    except Exception as error:  # noqa: BLE001 - a YAML tag can cause any error, which quotes it
        mark = getattr(error, "problem_mark", None)
        position = f" at line {mark.line + 1}, column {mark.column + 1}" if mark else ""
        raise ConfigError(f"invalid YAML{position}") from None
    if not document:
        raise ConfigError("it is empty")
    if not isinstance(document, Mapping):
        raise ConfigError("it is not a YAML mapping")
    return document


def read_token_file(user: Mapping[str, object], directory: Path) -> str:
    """Return the token in a user's ``tokenFile``, which takes precedence over ``token``. Blocks.

    The result is empty if there is no usable file. ``directory`` is the kubeconfig's.
    """
    if "tokenFile" not in user:
        return ""
    try:
        content = read_file(directory / str(user["tokenFile"]), _TOKEN_BYTES_MAX)
        return content.decode().strip() if len(content) <= _TOKEN_BYTES_MAX else ""
    except OSError, ValueError:
        return ""


def select_context(document: Mapping[str, object], name: str) -> KubeContext:
    """Return a context, by default the current one. Raises `ConfigError`."""
    chosen_name = name or str(document.get("current-context", ""))
    if not chosen_name:
        raise ConfigError("it has no current-context")
    if not (context := find_entry(document, "context", chosen_name)):
        raise ConfigError(
            f"it has no context {name!r}" if name else "its current-context is not defined"
        )
    cluster = find_entry(document, "cluster", context.get("cluster"))
    if not isinstance(server := cluster.get("server"), str):
        raise ConfigError("the context's cluster is not defined, or has no server")
    # YAML joins an indented line to the value above it, and the URL appears in messages.
    if len(server.split()) > 1:
        raise ConfigError("the cluster's server is not a URL")
    return KubeContext(chosen_name, cluster, find_entry(document, "user", context.get("user")))


def find_entry(document: Mapping[str, object], kind: str, name: object) -> Mapping[str, object]:
    """Return the fields of the first context, cluster or user with this name; {} if none has it."""
    items = document.get(f"{kind}s")
    if isinstance(items, list):
        for item in map(as_mapping, items):
            if str(item.get("name")) == str(name):
                return as_mapping(item.get(kind))
    return {}


def as_mapping(value: object) -> Mapping[str, object]:
    return value if isinstance(value, Mapping) else {}


def _without_empty_fields(value: object, field: object = "") -> object:
    if field == "extension":  # A plugin gets it unchanged.
        return value
    if isinstance(value, list):
        return [_without_empty_fields(item, field) for item in value]
    if not isinstance(value, Mapping):
        return value
    children = {key: _without_empty_fields(child, key) for key, child in value.items()}
    fields = {key: child for key, child in children.items() if child not in (None, "", [], {})}
    # The `kubernetes` package requires these two, although they may be empty.
    if field == "env":
        fields.setdefault("value", "")
    if field == "config" and "refresh-token" in fields:
        fields.setdefault("client-secret", "")
    return fields
