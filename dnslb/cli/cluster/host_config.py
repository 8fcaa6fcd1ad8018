"""Reads and validates the shared configuration, and collects the secrets that it refers to.

It may also be a copy of a member's files, whose secrets are then looked for beside it.
"""

import os
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from dnslb.api.text import join_words
from dnslb.cli.cluster.config_files import ConfigFiles, Settings, is_host_setting
from dnslb.cli.cluster.host_file import (
    HOST_SETTINGS,
    SECRETS,
    SETTINGS,
    is_config_file,
    is_key_file,
)
from dnslb.config.config import Config
from dnslb.config.load import load_config
from dnslb.config.syntax.errors import ConfigProblems, read_error_text
from dnslb.config.syntax.toml_values import toml_value
from dnslb.errors import DnslbError, LocalError, Problem
from dnslb.net.system.file_io_timeouts import read_file
from dnslb.net.system.file_patterns import fixed_directory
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
type Reference = tuple[str, str]
"""A secret's path or variable, and its prefix: "file:", "env:", or "" for a plain path."""


class SharedConfig:
    """The configuration at ``path`` on the operator's machine.

    The constructor raises `DnslbError` if a file is unreadable, or cannot be carried to the hosts.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        all_files = ConfigFiles.read(path)
        self._source = all_files.without_file(HOST_SETTINGS)
        self._check_included_files()
        self.ignored_keys = [
            key
            for key, value in all_files.settings.items()
            if value != self._source.settings.get(key) and not is_host_setting(key, value)
        ]
        """The keys of a `HOST_SETTINGS` beside it that no host file gets."""
        self._references = list(dict.fromkeys(_secret_references(self._source.settings)))
        self.secrets_by_name = self._read_secrets()
        installed_paths = {
            (ref, prefix): f"{FILE_PREFIX if prefix else ''}{ETC}/{SECRETS}/{Path(ref).name}"
            for ref, prefix in self._references
        }
        self.files = self._source.rewritten(partial(_replace_references, installed_paths))
        """The files, with each secret's path rewritten to its location on the hosts."""
        rewritten_refs = _secret_references(self.files.settings)
        if not all(ref.startswith(f"{ETC}/{SECRETS}/") for ref, _ in rewritten_refs):
            raise DnslbError(
                f"{path}: cannot rewrite the key file paths for the cluster's hosts: write the "
                "paths without escape sequences such as \\\\"
            )

    def _check_included_files(self) -> None:
        for entry in (*self._source.include_entries, *self._source.texts):
            if not is_config_file(entry.removeprefix("./")):
                raise DnslbError(
                    f"{self._path}: a host file cannot hold the included {entry}; give a relative "
                    f"path below the directory of {self._path.name}, outside {SECRETS}, agent and "
                    "state"
                )

    def _read_secrets(self) -> dict[str, bytes]:
        path = self._path
        secrets_by_name: dict[str, bytes] = {}
        for ref, prefix in self._references:
            name = Path(ref).name
            if prefix == ENV:
                content = _read_env_secret(path, ref)
            else:
                content = _read_referenced_file(path, self._local_path(ref))
            if not is_key_file(f"{SECRETS}/{name}"):
                raise DnslbError(
                    f"{path}: a host file cannot hold {ref} under that name; rename it to use only "
                    "ASCII letters, digits and underscores, and after the first character . or -"
                )
            if name in GENERATED_FILES:
                raise DnslbError(
                    f"{path}: the name of {ref} is reserved for the cluster's certificates; "
                    "rename it"
                )
            if secrets_by_name.setdefault(name, content) != content:
                raise DnslbError(
                    f"{path}: {ref}: another secret is also named {name}, and all secrets are "
                    "installed in one directory: rename one of them"
                )
        return secrets_by_name

    def _local_path(self, ref: str) -> str:
        """Return where this machine has a file that the configuration refers to."""
        if Path(ref).parent != Path(ETC, SECRETS):
            return ref
        name = Path(ref).name
        candidates = (Path(ref), self._path.parent / name, self._path.parent / SECRETS / name)
        paths = [path for path in candidates if os.path.exists(path)]
        if not paths:
            raise DnslbError(
                f"{self._path} refers to {ref}, which this machine lacks or cannot read: copy it "
                f"from a member to {self._path.parent / name}"
            )
        # This machine may run a dnslb of its own, with another key of the same name.
        if len(set(map(_read_file, paths))) > 1:
            raise DnslbError(
                f"{self._path} refers to {ref}, but {join_words([str(p) for p in paths])} differ: "
                "write the path of the one that the members need"
            )
        return str(paths[0])

    def validate(self, overrides: Settings, member_ids: Iterable[str]) -> Config:
        """Validate it together with one member's own settings, ``overrides``; return the result.

        Raises `ConfigProblems` with all errors, and `DnslbError` if ``agents`` names an agent that
        could not report to any member.
        """
        flags = ["-raft-insecure", "-election=raft", f"-raft-dir={STATE_DIR}"]
        flags += [f"-instance-id={overrides['instance-identifier']}"]
        flags += [f"-raft-address={overrides['raft-address']}"]
        flags += [f"-agent={agent}" for agent in overrides.get("agents", ())]
        environ = {ref: os.environ[ref] for ref, prefix in self._references if prefix == ENV}
        local_paths = {
            (ref, prefix): prefix + self._local_path(ref) for ref, prefix in self._references
        }
        # No line moves, so the errors' line numbers are those of the operator's files.
        files = self._source.rewritten(partial(_replace_references, local_paths))
        with tempfile.TemporaryDirectory() as directory:
            write_copy(files, Path(directory))
            try:
                config = load_config([f"-cfg={directory}/{SETTINGS}", *flags], environ)
            except ConfigProblems as error:
                problems = (self._relocated(problem, directory) for problem in error.problems)
                raise ConfigProblems(tuple(problems)) from error
        non_members = set(config.agents).difference(member_ids)
        if non_members and not overrides.get("agents") and config.healthd is None:
            raise DnslbError(
                f"{self._path}: the agents key lists {min(non_members)}, which is not a member of "
                "this cluster and has no way to send its votes. Remove the agents key to let all "
                "members vote"
            )
        return config

    def _relocated(self, problem: Problem, directory: str) -> Problem:
        def relocate(text: str) -> str:
            text = text.replace(f"{directory}/{SETTINGS}", str(self._path))
            return text.replace(directory, str(self._path.parent))

        place, sentence, file = map(relocate, (problem.place, problem.sentence, problem.file))
        return problem._replace(place=place, sentence=sentence, file=file)


def write_copy(files: ConfigFiles, directory: Path) -> None:
    """Write a configuration to a temporary directory, with an empty `HOST_SETTINGS` by default."""
    for subdirectory in included_directories(files):
        (directory / subdirectory).mkdir(parents=True, exist_ok=True)
    host_texts = {HOST_SETTINGS: b""} if files.includes_host_settings else {}
    for name, content in {**host_texts, **files.encoded()}.items():
        (directory / name).write_bytes(content)


def included_directories(files: ConfigFiles) -> list[Path]:
    """Return the directories that a configuration needs, even if empty, with parents first."""
    deepest = {*map(fixed_directory, files.include_entries), *(Path(n).parent for n in files.texts)}
    return sorted({directory for path in deepest for directory in (path, *path.parents)})


def _replace_references(values: Mapping[Reference, str], text: str) -> str:
    for (ref, prefix), value in values.items():
        for quote in "\"'":
            text = text.replace(f"{quote}{prefix}{ref}{quote}", toml_value(value))
    return text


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


def _secret_references(value: Any, key: str = "") -> Iterator[Reference]:
    """Yield the secrets that a TOML value refers to."""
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
