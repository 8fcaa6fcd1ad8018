"""Derives each host's configuration from the shared one, preserving its text and comments."""

import io
import os
import tomllib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from dnslb.cli.cluster.host_file import INSTALLED_NAME_RE, SECRETS
from dnslb.config.config import Config
from dnslb.config.load import load_config
from dnslb.config.syntax.errors import read_error_text
from dnslb.config.syntax.toml import locate_keys
from dnslb.config.syntax.toml_values import toml_value
from dnslb.errors import DnslbError, LocalError
from dnslb.net.system.file_io_timeouts import read_file
from dnslb.net.system.path_checks import exists

ETC = "/etc/dnslb"
STATE_DIR = "/var/lib/dnslb"
FILE_PREFIX = "file:"
ENV = "env:"
FILE_BYTES_MAX = 1 << 20
_FILE_SETTING_KEYS = frozenset(
    [
        "bind-key-file",
        "ca",  # The CA bundle of a health check.
        "etcd-ca",
        "etcd-crt",
        "etcd-key",
        "healthd-ca",
        "healthd-crt",
        "healthd-key",
    ]
)
"""The settings that name a file which every host needs.

Secrets given as file:PATH or env:NAME are copied as well.
"""
GENERATED_FILES = frozenset(
    ("ca.crt", "raft.crt", "raft.key", "healthd-ca.crt", "healthd.crt", "healthd.key")
)
"""The names of the secret files that ``dnslb cluster`` generates itself."""
type Settings = Mapping[str, Any]


def read_shared_config(path: Path) -> tuple[str, dict[str, bytes]]:
    """Read the shared configuration and the secrets that it refers to.

    Returns the text, with each secret's path rewritten to its location on the hosts, and the
    secrets by file name. Raises `DnslbError` if a file is unreadable or two names collide.
    """
    try:
        text = _read_file(path).decode("utf-8-sig")
        document = tomllib.loads(text)
    except (UnicodeDecodeError, tomllib.TOMLDecodeError) as error:
        raise DnslbError(f"{path} is not valid TOML: {error}") from error
    secrets_by_filename: dict[str, bytes] = {}
    for ref, prefix in dict.fromkeys(_secret_references(document)):
        name = Path(ref).name
        content = _read_env_secret(path, ref) if prefix == ENV else _read_referenced_file(path, ref)
        if not INSTALLED_NAME_RE.fullmatch(f"{SECRETS}/{name}"):
            raise DnslbError(
                f"{path}: a host file cannot hold {ref} under that name; rename it to use only "
                "ASCII letters, digits and underscores, and after the first character . or -"
            )
        if name in GENERATED_FILES:
            raise DnslbError(
                f"{path}: the name of {ref} is reserved for the cluster's certificates; rename it"
            )
        if secrets_by_filename.get(name, content) != content:
            raise DnslbError(
                f"{path}: {ref}: another secret is also named {name}, and all secrets are "
                "installed in one directory: rename one of them"
            )
        secrets_by_filename[name] = content
        installed_path = toml_value(f"{FILE_PREFIX if prefix else ''}{ETC}/{SECRETS}/{name}")
        for quote in "\"'":
            text = text.replace(f"{quote}{prefix}{ref}{quote}", installed_path)
    rewritten_refs = _secret_references(tomllib.loads(text))
    if not all(ref.startswith(f"{ETC}/{SECRETS}/") for ref, _ in rewritten_refs):
        raise DnslbError(
            f"{path}: cannot rewrite the key file paths for the cluster's hosts: write the "
            "paths without escape sequences such as \\\\"
        )
    return text, secrets_by_filename


def validate_shared_config(path: Path, overrides: Settings, member_ids: Iterable[str]) -> Config:
    """Validate the shared configuration together with one member's own settings, ``overrides``.

    Returns the result. Raises `ConfigProblems` with all errors, and `DnslbError` if ``agents``
    names an agent that could not report to any member.
    """
    flags = [f"-cfg={path}", "-raft-insecure", "-election=raft"]
    flags += [f"-raft-dir={STATE_DIR}", f"-instance-id={overrides['instance-identifier']}"]
    flags += [f"-raft-address={overrides['raft-address']}"]
    flags += [f"-agent={agent}" for agent in overrides.get("agents", ())]
    document = tomllib.loads(_read_file(path).decode("utf-8-sig"))
    env_names = {ref for ref, prefix in _secret_references(document) if prefix == ENV}
    config = load_config(flags, {name: os.environ[name] for name in env_names})
    non_members = set(config.agents).difference(member_ids)
    if non_members and not overrides.get("agents") and config.healthd is None:
        raise DnslbError(
            f"{path}: the agents key lists {min(non_members)}, which is not a member of this "
            "cluster and has no way to send its votes. Remove the agents key to let all "
            "members vote"
        )
    return config


def _read_file(path: Path) -> bytes:
    try:
        content = read_file(path, FILE_BYTES_MAX)
    except (OSError, ValueError) as error:
        raise LocalError(read_error_text(path, getattr(error, "strerror", error))) from error
    if len(content) > FILE_BYTES_MAX:
        raise DnslbError(f"{path} is larger than {FILE_BYTES_MAX} bytes")
    return content


def _read_referenced_file(settings: Path, file_path: str) -> bytes:
    """Read a file that the configuration refers to. Raises `DnslbError` if it is unreadable.

    As in the daemon, a relative path is resolved against the working directory.
    """
    if "://" in file_path:  # It may be the secret itself, so the error must not quote it.
        raise DnslbError(f"{settings}: expected the path of a file, but found a URL")
    if not exists(Path(file_path)) and exists(settings.parent / file_path):
        raise DnslbError(
            f"cannot find {file_path} in the current directory, but it exists next to {settings}: "
            "run the command from the configuration file's directory"
        )
    return _read_file(Path(file_path))


def _read_env_secret(settings: Path, name: str) -> bytes:
    """Return the value of an environment variable, to be stored as a file on each host.

    Raises `DnslbError` if it is unset or empty.
    """
    if not (value := os.environ.get(name, "")):
        raise DnslbError(
            f"{settings}: the environment variable {name} is unset or empty: set it, since its "
            "value is copied into the host files"
        )
    return value.encode()


def _secret_references(value: Any, key: str = "") -> Iterator[tuple[str, str]]:
    """Yield the secrets that a TOML value refers to, as (path or variable name, prefix).

    The prefix is "file:", "env:", or "" for a plain path.
    """
    if isinstance(value, dict):
        for name, child in value.items():
            yield from _secret_references(child, name)
    elif isinstance(value, list):
        for child in value:
            yield from _secret_references(child)
    elif isinstance(value, str) and value.startswith((FILE_PREFIX, ENV)):
        prefix, colon, reference = value.partition(":")
        yield reference, prefix + colon
    elif isinstance(value, str) and value and key in _FILE_SETTING_KEYS:  # ca = "" has no file.
        yield value, ""


def override_settings(text: str, overrides: Settings, omit_keys: Sequence[str] = ()) -> str:
    """Return the configuration ``text`` with the settings ``overrides`` at the top, replacing old
    values.

    The keys in ``omit_keys`` are removed. Raises `DnslbError` if the text cannot be rewritten
    safely.
    """
    removed_keys = ("raft-bootstrap", *omit_keys)
    overrides_text = "".join(f"{key} = {toml_value(value)}\n" for key, value in overrides.items())
    new_text = f"{overrides_text}\n{_without_keys(text, (*overrides, *removed_keys)).lstrip()}"
    expected_settings = {**tomllib.loads(text), **overrides}
    for key in removed_keys:
        expected_settings.pop(key, None)
    try:
        is_rewrite_correct = tomllib.loads(new_text) == expected_settings
    except tomllib.TOMLDecodeError:
        is_rewrite_correct = False
    if not is_rewrite_correct:
        host_keys = sorted({*overrides, *removed_keys} & tomllib.loads(text).keys())
        raise DnslbError(
            f"cannot rewrite the per-host settings in the configuration ({', '.join(host_keys)}). "
            "Write each as key = value, not as a table"
        )
    return new_text


def _without_keys(text: str, keys: Iterable[str]) -> str:
    """Return valid TOML ``text`` without these top-level keys, whose values may span lines."""
    lines = io.StringIO(text).readlines()  # Unlike `splitlines`, this splits only where TOML does.
    line_by_path = locate_keys(text)
    spans = []
    for key in keys:
        if numbers := [number for path, number in line_by_path.items() if path[:1] == (key,)]:
            start = min(numbers) - 1
            end = max(numbers)  # The line on which the last element begins.
            while end < len(lines) and not _is_valid_toml("".join(lines[start:end])):
                end += 1
            spans.append(range(start, end))
    return "".join(line for i, line in enumerate(lines) if not any(i in span for span in spans))


def _is_valid_toml(text: str) -> bool:
    try:
        tomllib.loads(text)
    except tomllib.TOMLDecodeError:
        return False
    return True
