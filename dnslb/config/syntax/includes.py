"""Reads a configuration file together with the files that its ``include`` key names.

The files are merged into one document. Several files may add to a top-level table such as ``[lb]``,
but each of its keys, such as a name, belongs to one file. No file overrides another, so their order
affects only the order of the names.
"""

import os
import stat
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from dnslb.config.syntax.errors import (
    KeyPath,
    ProblemCollector,
    describe_value,
    read_error_text,
)
from dnslb.config.syntax.toml import SizeBudget, TomlDocument, read_document
from dnslb.errors import Problem
from dnslb.net.system.file_io_timeouts import call_with_timeout
from dnslb.net.system.file_patterns import expand_pattern, is_pattern

INCLUDE_KEY = "include"
PATTERNS_MAX = 100
_READ_ATTEMPTS_MAX = 3
_EXPECTED = 'expected a list of files or patterns, such as ["conf.d/*.toml"]'


def read_files(
    path: Path, problems: ProblemCollector, optional: Path | None = None
) -> list[TomlDocument] | None:
    """Return the file at ``path`` and those that it includes, or None after recording errors.

    If a file is replaced meanwhile, as when Kubernetes updates a volume, all are read again. A name
    that moves from one file to another could otherwise be missed.

    The included file ``optional`` may be missing.
    """
    for _ in range(_READ_ATTEMPTS_MAX):
        attempt = _ReadAttempt(path, optional)
        documents = attempt.read()
        if attempt.is_consistent():
            break
    else:
        problems.error(str(path), "its files keep changing while they are read; try again")
        return None
    for warning in attempt.warnings:
        problems.warn(warning.place, warning.sentence)
    for error in attempt.errors:
        problems.add(error)
    return None if attempt.errors else documents


def merge_documents(documents: Sequence[TomlDocument], problems: ProblemCollector) -> TomlDocument:
    """Return one document with the keys of all, apart from ``include``. The first is the main one.

    A key that two files set is recorded as an error, and keeps its first value.
    """
    values: dict[str, object] = {}
    file_by_key: dict[KeyPath, TomlDocument] = {}

    def claim(path: KeyPath, document: TomlDocument) -> bool:
        owner = file_by_key.setdefault(path, document)
        if owner is not document:
            message = f"is also set in {owner.position_of(path)}; keep it in one file"
            problems.error(document.where(path), message)
        return owner is document

    for document in documents:
        for key, value in document.values.items():
            if key == INCLUDE_KEY:
                continue
            if key not in values:
                claim((key,), document)
                values[key] = {} if isinstance(value, dict) else value
            table = values[key]
            if isinstance(table, dict) and isinstance(value, dict):
                table.update(item for item in value.items() if claim((key, item[0]), document))
            else:
                claim((key,), document)
    return TomlDocument(documents[0].name, documents[0].text, values, file_by_key)


class _ReadAttempt:
    """Reads the main file and its included files once."""

    def __init__(self, path: Path, optional: Path | None) -> None:
        self._path = path
        self._optional = optional
        self._budget = SizeBudget()
        # The version of each file just before it was read.
        self._version_by_path: dict[str, object] = {}
        self.errors: list[Problem] = []
        self.warnings: list[Problem] = []

    def read(self) -> list[TomlDocument]:
        main = self._read_file(str(self._path))
        if isinstance(main, Problem):
            self.errors.append(main)
            return []
        documents = [main]
        for path, location in self._list_included(main):
            if Path(path) == self._optional and not os.path.lexists(path):
                continue
            if not path.isprintable():
                self.errors.append(
                    Problem(location, f"{path!a} has an unprintable name; rename it")
                )
                continue
            document = self._read_file(path)
            if isinstance(document, TomlDocument):
                documents.append(document)
            elif document.is_self_contained:  # The file is unreadable, so it has no line to name.
                self.errors.append(Problem(location, document.sentence))
            else:
                self.errors.append(document)
            if self._budget.is_exceeded:
                break
        message = f"an included file cannot include others; list them in {main.name}"
        nested = (document for document in documents[1:] if INCLUDE_KEY in document.values)
        self.errors += (Problem(document.where((INCLUDE_KEY,)), message) for document in nested)
        return documents

    def is_consistent(self) -> bool:
        """Return whether the files that were read belong together, because none has changed."""
        versions = self._version_by_path
        return len(versions) == 1 or all(_version_of(path) == versions[path] for path in versions)

    def _read_file(self, path: str) -> TomlDocument | Problem:
        self._version_by_path[path] = _version_of(path)
        return read_document(path, self._budget)

    def _list_included(self, main: TomlDocument) -> list[tuple[str, str]]:
        """Return each included file once, with the location of the entry that names it."""
        value = main.values.get(INCLUDE_KEY, [])
        patterns = value if isinstance(value, list) else [value]
        if len(patterns) > PATTERNS_MAX:
            message = f"has more than {PATTERNS_MAX} entries; use a pattern, such as conf.d/*.toml"
            self.errors.append(Problem(main.where((INCLUDE_KEY,)), message))
            return []
        found: dict[str, tuple[str, str]] = {}
        for index, pattern in enumerate(patterns):
            location = main.where((INCLUDE_KEY, index) if patterns is value else (INCLUDE_KEY,))
            for real_path, path in self._expand(pattern, location):
                found.setdefault(real_path, (path, location))
        return list(found.values())

    def _expand(self, pattern: object, location: str) -> list[tuple[str, str]]:
        if not (isinstance(pattern, str) and pattern and pattern.isprintable()):
            self.errors.append(Problem(location, f"{_EXPECTED}, {describe_value(pattern)}"))
            return []
        try:
            files = call_with_timeout(partial(_other_files, pattern, self._path))
        except OSError as error:
            path = error.filename or self._path.parent / pattern
            self.errors.append(Problem(location, read_error_text(path, error.strerror)))
            return []
        if not files and is_pattern(pattern):
            self.warnings.append(Problem(location, f"{pattern} matches no file"))
        return files


def _other_files(pattern: str, main_path: Path) -> list[tuple[str, str]]:
    """Return the real path and the path of each match, apart from the main file. Blocks."""
    files = ((os.path.realpath(path), path) for path in expand_pattern(pattern, main_path.parent))
    real_main_path = os.path.realpath(main_path)
    return [(real_path, path) for real_path, path in files if real_path != real_main_path]


def _version_of(path: str) -> object:
    """Return a value that changes when a file is replaced or rewritten."""
    try:
        status = call_with_timeout(partial(os.stat, path))
    except OSError, ValueError:
        return None  # Reading the file reports the error.
    if not stat.S_ISREG(status.st_mode):
        return None  # A pipe changes by being read, and cannot be read again.
    return status.st_ino, status.st_mtime_ns, status.st_size
