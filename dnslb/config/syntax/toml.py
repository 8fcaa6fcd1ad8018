"""Reads a TOML file with a size limit, and finds the line number of each key for error messages."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property

from dnslb.config.syntax.errors import (
    KeyPath,
    Problem,
    format_key_path,
    lookalike_hint,
)
from dnslb.config.syntax.text_file import read_text_file

FILE_BYTES_MAX = 4 * 1024 * 1024
_ERROR_POSITION = re.compile(r" \(at (?:line (\d+), column (\d+)|end of document)\)")
_WORD_START = re.compile(r"[^\s=,\[{]*+\Z")
_WORD = re.compile(r"[^\s,\]}]*+")
_BOOLEAN_WORDS = ("true", "false", "yes", "no", "on", "off")


def read_document(path: str) -> Document | Problem:
    """Read and parse a TOML file, or return the error that prevents it."""
    name = path if path.isprintable() else repr(path)
    if isinstance(text := read_text_file(path, name, FILE_BYTES_MAX), Problem):
        return text
    document = parse_document(name, text)
    if isinstance(document, Problem) and path.endswith((".yaml", ".yml")):
        hint = f"to convert a YAML file of the Go program, run: dnslb config convert {name}"
        return Problem(document.place, f"{document.sentence}; {hint}")
    return document


def parse_document(name: str, text: str) -> Document | Problem:
    """Parse ``text`` as TOML, or return the error. ``name`` is the file name used in errors."""
    try:
        return Document(name, text, tomllib.loads(text))
    except RecursionError:
        return Problem(name, "invalid TOML: lists or tables are nested too deeply")
    except ValueError as error:
        # Besides TOMLDecodeError, tomllib raises plain ValueError from int() and for surrogates.
        message = str(error) if isinstance(error, tomllib.TOMLDecodeError) else "Invalid value"
        position = _ERROR_POSITION.search(message)
        sentence = _ERROR_POSITION.sub("", message)
        sentence = sentence[:1].lower() + sentence[1:]
        if position is None:
            return Problem(name, f"invalid TOML: {sentence}")
        line = int(position[1]) if position[1] else text.count("\n") + 1
        column = f" at column {position[2]}" if position[2] else " at the end of the file"
        line_text = text.split("\n")[line - 1]
        hint = lookalike_hint(line_text.partition("#")[0]) or _syntax_hint(
            line_text, int(position[2] or 0) - 1, sentence
        )
        if sentence.startswith(("cannot overwrite", "cannot declare")):
            sentence, column = "the key or table on this line is already defined", ""
        return Problem(f"{name}:{line}", f"invalid TOML: {sentence}{column}{hint}")


def _syntax_hint(line: str, col: int, sentence: str) -> str:
    """Return a hint for a common syntax error, such as INI or YAML syntax in TOML, or "".

    The hint never quotes the line, which may contain a secret.
    """
    if line.lstrip().startswith((";", "//")):
        return "; a comment begins with #"
    if line.lstrip().startswith("[provider.") and sentence.startswith("cannot overwrite"):
        return (
            "; replace the earlier 'provider = ...' with a [provider.NAME] table that has type = "
            "..."
        )
    if col < 0 or not sentence.startswith(("invalid value", "expected newline", "unclosed array")):
        return ""
    start = _WORD_START.search(line[:col])
    word_match = _WORD.match(line, start.start() if start else col)
    token = word_match[0] if word_match else ""
    if token.endswith(";"):
        return "; remove the semicolon"
    if sentence.startswith("unclosed array") and token.startswith(('"', "'")):
        position_hint = "before that column" if line[:col].strip() else "on the previous line"
        return f"; is a comma or a ] missing {position_hint}?"
    if token.lower() in _BOOLEAN_WORDS:
        return "; write true or false, in lower case"
    if not token or token[0] in "\"'#" or token.isdigit():
        return ""
    return "; strings must be quoted"


@dataclass(frozen=True)
class Document:
    """A parsed TOML file with its name and source text."""

    name: str
    text: str
    values: dict[str, object]

    @cached_property
    def _lines(self) -> dict[KeyPath, int]:
        return locate_keys(self.text)

    def where(self, path: KeyPath) -> str:
        """Return the location of a key, such as ``dnslb.toml:12: port``.

        Line numbers are computed on first use.
        """
        for length in range(len(path), 0, -1):
            if line := self._lines.get(path[:length]):
                return f"{self.name}:{line}: {format_key_path(path)}"
        return f"{self.name}: {format_key_path(path)}"


@dataclass(frozen=True, slots=True)
class FromFile:
    """The place in a TOML file where a value was set, for error messages."""

    document: Document
    path: KeyPath

    def where(self, *subpath: str | int) -> str:
        return self.document.where((*self.path, *subpath))

    def child(self, *path: str | int) -> FromFile:
        return FromFile(self.document, (*self.path, *path))


# The pattern never backtracks: it uses possessive quantifiers (*+) and atomic groups (?>...).
# Possessive groups are avoided because they are broken in Python 3.11.2 (Debian 12).
_TOKEN = re.compile(
    r"""
      (?P<blank>[ \t\r]++|\#[^\n]*+)
    | (?P<newline>\n)
    | (?P<string>
          \"{3}(?>(?:\\.|[^\\"]|"{1,2}(?!"))*)"{3,5}
        | '{3}(?>(?:[^']|'{1,2}(?!'))*)'{3,5}
        | "(?>(?:\\.|[^\\"\n])*)"
        | '[^'\n]*+'
      )
    | (?P<mark>[\[\]{},=.])
    | (?P<bare>[^\s\[\]{},=."'\#]++|.)
    """,
    re.VERBOSE | re.DOTALL,
)
_ESCAPE = re.compile(r"\\(?:u([0-9A-Fa-f]{4})|U([0-9A-Fa-f]{8})|(.))", re.DOTALL)
_ESCAPED_CHARS = {"b": "\b", "t": "\t", "n": "\n", "f": "\f", "r": "\r"}


def locate_keys(text: str) -> dict[KeyPath, int]:
    """Return the line number (from 1) of each key path and array element in a valid TOML document.

    Neither `tomllib` nor any other TOML library reports line numbers. The first occurrence of a key
    is used. A bug in this scanner can only produce a wrong line number, never a wrong value.
    """
    return _KeyLocator(text).locate()


class _KeyLocator:
    """A minimal TOML scanner that records the line of each key.

    ``_token`` is the next token, or "" at the end of the input.
    """

    def __init__(self, text: str) -> None:
        self._tokens = _tokens(text)
        self._lines: dict[KeyPath, int] = {}
        self._kind, self._token, self._line = next(self._tokens)

    def locate(self) -> dict[KeyPath, int]:
        table: KeyPath = ()
        array_indexes: dict[KeyPath, int] = {}
        while self._token:
            if self._kind == "newline":
                self._advance()
            elif self._is_punctuation("["):
                table = self._header(array_indexes)
            else:
                self._scan_key_value(table)
        return self._lines

    def _advance(self) -> None:
        self._kind, self._token, self._line = next(self._tokens)

    def _is_punctuation(self, marks: str) -> bool:
        """Return whether the next token is one of the punctuation characters in ``marks``.

        The end of the input also counts, so that a loop that waits for one of them always stops.
        """
        return not self._token or (self._kind == "mark" and self._token in marks)

    def _header(self, array_indexes: dict[KeyPath, int]) -> KeyPath:
        """Consume a ``[table]`` or ``[[table]]`` header and return its key path.

        ``array_indexes`` tracks the last index of each array of tables.
        """
        line, brackets = self._line, 0
        while self._token and self._is_punctuation("["):
            brackets += 1
            self._advance()
        path: KeyPath = ()
        for part in self._key("]"):
            if path in array_indexes:
                path = (*path, array_indexes[path])
            path = (*path, part)
        self._record_line(path, line)
        if brackets == 2:
            array_indexes[path] = array_indexes.get(path, -1) + 1
            path = (*path, array_indexes[path])
            self._record_line(path, line)
        while self._token and self._is_punctuation("]"):
            self._advance()
        return path

    def _key(self, terminator: str) -> list[str]:
        parts = []
        while not self._is_punctuation(terminator):
            if not self._is_punctuation("."):
                parts.append(_key_part(self._kind, self._token))
            self._advance()
        return parts if self._token else []

    def _scan_key_value(self, table: KeyPath) -> None:
        line = self._line
        path = (*table, *self._key("="))
        self._record_line(path, line)
        self._advance()
        self._value(path)

    def _value(self, path: KeyPath) -> None:
        if self._is_punctuation("["):
            self._advance()
            index = 0
            while not self._is_punctuation("]"):
                if self._kind == "newline" or self._is_punctuation(","):
                    self._advance()
                    continue
                self._record_line((*path, index), self._line)
                self._value((*path, index))
                index += 1
            self._advance()
        elif self._is_punctuation("{"):
            self._advance()
            while not self._is_punctuation("}"):
                if self._kind == "newline" or self._is_punctuation(","):
                    self._advance()
                else:
                    self._scan_key_value(path)
            self._advance()
        else:
            # A scalar such as 1.5 or 1979-05-27 07:32:00 spans several tokens.
            self._advance()
            while self._kind != "newline" and not self._is_punctuation(",]}"):
                self._advance()

    def _record_line(self, path: KeyPath, line: int) -> None:
        for length in range(len(path), 0, -1):
            if path[:length] in self._lines:
                break
            self._lines[path[:length]] = line


def _tokens(text: str) -> Iterator[tuple[str, str, int]]:
    """Yield the kind, text and line of each token, and then the end token indefinitely."""
    line = 1
    for match in _TOKEN.finditer(text):
        kind, token = match.lastgroup or "", match[0]
        if kind != "blank":
            yield kind, token, line
        line += token.count("\n")
    while True:
        yield "end", "", line


def _key_part(kind: str, token: str) -> str:
    if kind != "string" or token[0] == "'":
        return token.strip("'") if kind == "string" else token
    return _ESCAPE.sub(_unescape, token[1:-1])


def _unescape(match: re.Match[str]) -> str:
    digits = match[1] or match[2]
    return chr(int(digits, 16)) if digits else _ESCAPED_CHARS.get(match[3], match[3])
