"""Reads a TOML file within limits, and finds the lines of its keys."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property

from dnslb.config.errors import KeyPath, Problem, key_text, lookalike
from dnslb.net.file_access import read_file, to_text

FILE_BYTES_MAX = 4 * 1024 * 1024
_AT = re.compile(r" \(at (?:line (\d+), column (\d+)|end of document)\)")
_WORD_START = re.compile(r"[^\s=,\[{]*+\Z")
_WORD = re.compile(r"[^\s,\]}]*+")
_SWITCHES = ("true", "false", "yes", "no", "on", "off")


def read_document(path: str) -> Document | Problem:
    """The file's values and text, or why there are none."""
    name = path if path.isprintable() else repr(path)
    try:
        content = read_file(path, FILE_BYTES_MAX)
    except OSError as error:
        return Problem(name, f"cannot be read: {error.strerror or error}")
    if len(content) > FILE_BYTES_MAX:
        return Problem(name, f"is larger than {FILE_BYTES_MAX // 1024 // 1024} MiB")
    try:
        text = to_text(content)
    except UnicodeDecodeError as error:
        line = content.count(b"\n", 0, error.start) + 1
        return Problem(f"{name}:{line}", "invalid UTF-8; save the file as UTF-8")
    document = parse_document(name, text)
    if isinstance(document, Problem) and path.endswith((".yaml", ".yml")):
        hint = f"to convert a YAML file of the Go program, run: dnslb config convert {name}"
        return Problem(document.place, f"{document.sentence}; {hint}")
    return document


def parse_document(name: str, text: str) -> Document | Problem:
    """``text`` as TOML; ``name`` stands for the file in sentences."""
    try:
        return Document(name, text, tomllib.loads(text))
    except RecursionError:
        return Problem(name, "invalid TOML: lists or tables are nested too deeply")
    except ValueError as error:
        # tomllib lets ValueErrors of int() and of surrogates through beside its own.
        message = str(error) if isinstance(error, tomllib.TOMLDecodeError) else "Invalid value"
        at = _AT.search(message)
        sentence = _AT.sub("", message)
        sentence = sentence[:1].lower() + sentence[1:]
        if at is None:
            return Problem(name, f"invalid TOML: {sentence}")
        line = int(at[1]) if at[1] else text.count("\n") + 1
        column = f", column {at[2]}" if at[2] else ""
        written = text.split("\n")[line - 1]
        hint = lookalike(written.partition("#")[0]) or _hint(written, int(at[2] or 0) - 1, sentence)
        return Problem(f"{name}:{line}", f"invalid TOML: {sentence}{column}{hint}")


def _hint(line: str, at: int, sentence: str) -> str:
    """Advice for what other formats allow. It repeats nothing of the line: that may be a secret."""
    if line.lstrip().startswith((";", "//")):
        return "; a comment begins with #"
    if line.lstrip().startswith("[provider.") and sentence.startswith("cannot overwrite"):
        return (
            "; replace the earlier 'provider = ...' with a [provider.NAME] table that has type = "
            "..."
        )
    if at < 0 or not sentence.startswith(("invalid value", "expected newline", "unclosed array")):
        return ""
    start = _WORD_START.search(line[:at])
    word = _WORD.match(line, start.start() if start else at)
    written = word[0] if word else ""
    if written.endswith(";"):
        return "; remove the semicolon"
    if sentence.startswith("unclosed array") and written.startswith(('"', "'")):
        return "; is a comma or a ] missing before it?"
    if written.lower() in _SWITCHES:
        return "; write true or false, in lower case"
    if not written or written[0] in "\"'#" or written.isdigit():
        return ""
    return "; strings must be quoted"


@dataclass(frozen=True)
class Document:
    """A TOML file that was read: its name, its text, and its values."""

    name: str
    text: str
    values: dict[str, object]

    @cached_property
    def _lines(self) -> dict[KeyPath, int]:
        return locate(self.text)

    def place(self, path: KeyPath) -> str:
        """``dnslb.toml:12: port``. The file is searched for lines only when one is asked for."""
        for length in range(len(path), 0, -1):
            if line := self._lines.get(path[:length]):
                return f"{self.name}:{line}: {key_text(path)}"
        return f"{self.name}: {key_text(path)}"


@dataclass(frozen=True, slots=True)
class FromFile:
    """The origin of a value in a file."""

    document: Document
    path: KeyPath

    def place(self, *below: str | int) -> str:
        return self.document.place((*self.path, *below))

    def below(self, *path: str | int) -> FromFile:
        return FromFile(self.document, (*self.path, *path))


# No input makes the scan go back over what it has read: quantifiers are possessive (*+), and groups
# atomic (?>...): possessive ones go wrong in Python 3.11.2, that of Debian 12.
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
_ESCAPED = {"b": "\b", "t": "\t", "n": "\n", "f": "\f", "r": "\r"}


def locate(text: str) -> dict[KeyPath, int]:
    """Key path → line, from 1, of a document that `tomllib` accepts; elements of lists by index.

    `tomllib` does not tell lines, and no other TOML library does. The first mention of a key
    counts. A document that is read differently here costs a wrong line, never a wrong value.
    """
    return _Locator(text).locate()


class _Locator:
    """Reads a document token by token; ``_token`` is the next one, "" at the end."""

    def __init__(self, text: str) -> None:
        self._tokens = _tokens(text)
        self._lines: dict[KeyPath, int] = {}
        self._kind, self._token, self._line = next(self._tokens)

    def locate(self) -> dict[KeyPath, int]:
        table: KeyPath = ()
        elements: dict[KeyPath, int] = {}
        while self._token:
            if self._kind == "newline":
                self._advance()
            elif self._is_mark("["):
                table = self._header(elements)
            else:
                self._pair(table)
        return self._lines

    def _advance(self) -> None:
        self._kind, self._token, self._line = next(self._tokens)

    def _is_mark(self, marks: str) -> bool:
        """Also true at the end, so that no loop runs past it."""
        return not self._token or (self._kind == "mark" and self._token in marks)

    def _header(self, elements: dict[KeyPath, int]) -> KeyPath:
        """``[table]`` or ``[[table]]``. ``elements``: the last index of each list of tables."""
        line, brackets = self._line, 0
        while self._token and self._is_mark("["):
            brackets += 1
            self._advance()
        path: KeyPath = ()
        for part in self._key("]"):
            if path in elements:
                path = (*path, elements[path])
            path = (*path, part)
        self._note(path, line)
        if brackets == 2:
            elements[path] = elements.get(path, -1) + 1
            path = (*path, elements[path])
            self._note(path, line)
        while self._token and self._is_mark("]"):
            self._advance()
        return path

    def _key(self, end: str) -> list[str]:
        parts = []
        while not self._is_mark(end):
            if not self._is_mark("."):
                parts.append(_key_part(self._kind, self._token))
            self._advance()
        return parts if self._token else []

    def _pair(self, table: KeyPath) -> None:
        line = self._line
        path = (*table, *self._key("="))
        self._note(path, line)
        self._advance()
        self._value(path)

    def _value(self, path: KeyPath) -> None:
        if self._is_mark("["):
            self._advance()
            index = 0
            while not self._is_mark("]"):
                if self._kind == "newline" or self._is_mark(","):
                    self._advance()
                    continue
                self._note((*path, index), self._line)
                self._value((*path, index))
                index += 1
            self._advance()
        elif self._is_mark("{"):
            self._advance()
            while not self._is_mark("}"):
                if self._kind == "newline" or self._is_mark(","):
                    self._advance()
                else:
                    self._pair(path)
            self._advance()
        else:
            # 1.5 and 1979-05-27 07:32:00 are several tokens.
            self._advance()
            while self._kind != "newline" and not self._is_mark(",]}"):
                self._advance()

    def _note(self, path: KeyPath, line: int) -> None:
        for length in range(len(path), 0, -1):
            if path[:length] in self._lines:
                break
            self._lines[path[:length]] = line


def _tokens(text: str) -> Iterator[tuple[str, str, int]]:
    """Kind, text and line of each token, then the end for ever."""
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
    return chr(int(digits, 16)) if digits else _ESCAPED.get(match[3], match[3])
