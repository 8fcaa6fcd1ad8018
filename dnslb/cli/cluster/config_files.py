"""A member's configuration files as text, to carry and edit them with their comments.

``dnslb.toml`` and the files that it includes are the same on all members, apart from ``host.toml``.
A *combined* configuration has that file's settings in ``dnslb.toml``.
"""

import io
import os
import tomllib
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any, Self

from dnslb.cli.cluster.host_file import HOST_SETTINGS, SETTINGS
from dnslb.config.syntax.errors import ProblemCollector
from dnslb.config.syntax.includes import INCLUDE_KEY, merge_documents, read_files
from dnslb.config.syntax.toml import TomlDocument, locate_keys
from dnslb.config.syntax.toml_values import toml_value
from dnslb.errors import DnslbError
from dnslb.net.local_address import is_loopback

type Settings = Mapping[str, Any]

_HOST_KEYS = frozenset(
    (
        *("election", "instance-identifier", "raft-address", "raft-listen", "raft-dir"),
        *("raft-bootstrap", "raft-first-members", "raft-ca", "raft-crt", "raft-key"),
        *("healthd-listen", "healthd-ca", "healthd-crt", "healthd-key"),
    )
)
_HOST_HEADER = "# The settings of this host only. Do not copy this file to another member.\n"


@dataclass(frozen=True)
class ConfigFiles:
    """The valid TOML texts of a configuration."""

    texts: Mapping[str, str]
    """By path relative to the main file, which comes first and is called `SETTINGS`."""

    @classmethod
    def read(cls, path: Path) -> Self:
        """Read a main file and those that it includes, of which `HOST_SETTINGS` may be missing.

        Raises `ConfigProblems` or `DnslbError`.
        """
        problems = ProblemCollector()
        documents = read_files(path, problems, optional=path.parent / HOST_SETTINGS) or []
        if documents:
            merge_documents(documents, problems)
        problems.raise_if_errors()
        main, *included = documents
        texts = {_relative_name(Path(doc.name), path.parent): doc.text for doc in included}
        if SETTINGS in texts:
            raise DnslbError(f"{path} includes {SETTINGS}, the name of a member's main file")
        return cls({SETTINGS: main.text, **texts})

    @cached_property
    def _documents(self) -> list[TomlDocument]:
        return [TomlDocument(name, text, tomllib.loads(text)) for name, text in self.texts.items()]

    @cached_property
    def _merged(self) -> TomlDocument:
        return merge_documents(self._documents, ProblemCollector())

    @property
    def settings(self) -> Settings:
        """The keys of all files, apart from ``include``."""
        return self._merged.values

    @property
    def include_entries(self) -> list[str]:
        value = self._documents[0].values.get(INCLUDE_KEY, [])
        return [str(entry) for entry in (value if isinstance(value, list) else [value])]

    @property
    def includes_host_settings(self) -> bool:
        """Whether the main file names `HOST_SETTINGS`, which may be missing."""
        return HOST_SETTINGS in map(os.path.normpath, self.include_entries)

    def file_of(self, key: str) -> str:
        """Return the file that has a top-level key, or else the one for the host's own settings."""
        return self._merged.file_of((key if key in self.settings else "raft-address",)).name

    def encoded(self) -> dict[str, bytes]:
        return {name: text.encode() for name, text in self.texts.items()}

    def rewritten(self, rewrite: Callable[[str], str]) -> Self:
        return type(self)({name: rewrite(text) for name, text in self.texts.items()})

    def without_file(self, name: str) -> Self:
        return type(self)({other: text for other, text in self.texts.items() if other != name})

    def edited(self, changes: Settings, dropped_keys: Collection[str] = ()) -> Self:
        """Return a copy in which top-level keys are set or removed. Raises `DnslbError`."""
        texts = dict(self.texts)
        for name in {self.file_of(key) for key in (*changes, *dropped_keys)}:
            own_changes = {key: changes[key] for key in changes if self.file_of(key) == name}
            texts[name] = edit_text(texts[name], own_changes, dropped_keys)
        return type(self)(texts)

    @property
    def combined_settings(self) -> Settings:
        """The settings of one host that are in the shared files."""
        return {
            key: value
            for key, value in self.settings.items()
            if is_host_setting(key, value) and self.file_of(key) != HOST_SETTINGS
        }

    def split(self, host_settings: Settings | None = None) -> Self:
        """Return a copy with the `combined_settings` moved to `HOST_SETTINGS`.

        ``host_settings`` are written there instead of them. Raises `DnslbError`.
        """
        texts = dict(self.edited({}, self.combined_settings).texts)
        if not self.includes_host_settings:
            entries = [HOST_SETTINGS, *self.include_entries]
            texts[SETTINGS] = edit_text(texts[SETTINGS], {INCLUDE_KEY: entries})
        moved = self.combined_settings if host_settings is None else host_settings
        texts[HOST_SETTINGS] = edit_text(texts.get(HOST_SETTINGS, _HOST_HEADER), moved)
        return type(self)(texts)


def _relative_name(path: Path, directory: Path) -> str:
    return str(path.relative_to(directory) if path.is_relative_to(directory) else path)


def is_host_setting(key: str, value: object) -> bool:
    """Return whether a top-level setting belongs to one member, and cannot be shared."""
    if key == "listen" and isinstance(value, str):
        return not (value.strip("[]") in ("", "0.0.0.0", "::") or is_loopback(value))
    return key in _HOST_KEYS


def edit_text(text: str, changes: Settings, dropped_keys: Collection[str] = ()) -> str:
    """Return TOML ``text`` with ``changes`` at the top, and without the old or dropped values.

    Raises `DnslbError` if the result would differ in any other setting.
    """
    old_settings = tomllib.loads(text)
    removed_keys = old_settings.keys() & {*changes, *dropped_keys}
    if not (changes or removed_keys):
        return text
    rest = _without_keys(text, removed_keys).lstrip()
    header = _HOST_HEADER if rest.startswith(_HOST_HEADER) else ""
    new_lines = "".join(f"{key} = {toml_value(value)}\n" for key, value in changes.items())
    new_text = "\n".join(filter(None, (header + new_lines, rest.removeprefix(header).lstrip())))
    expected = {key: value for key, value in old_settings.items() if key not in removed_keys}
    if not _is_valid_toml(new_text) or tomllib.loads(new_text) != {**expected, **changes}:
        raise DnslbError(
            "cannot rewrite the per-host settings in the configuration "
            f"({', '.join(sorted(removed_keys))}). Write each as key = value, not as a table"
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
