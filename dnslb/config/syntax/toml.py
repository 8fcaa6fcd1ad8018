"""Reads a TOML file with a size limit, and finds the line number of each key for error messages."""

import re
import tomllib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property

from dnslb.config.syntax.errors import KeyPath, format_key_path
from dnslb.config.syntax.text_file import read_text_file
from dnslb.errors import Problem
from dnslb.model.typo_hints import lookalike_hint

FILE_BYTES_MAX = 4 * 1024 * 1024
KEY_PARTS_MAX = 16
"""The most parts of a dotted key. `tomllib` needs time and memory that are quadratic in them."""
CONTAINERS_MAX = 200_000
"""The most tables and lists: ten for each of 20,000 names. `tomllib` needs 1 kB for each."""
DIGITS_MAX = 1000
"""The most digits after 0x, 0o or 0b. `tomllib` accepts numbers there that Python cannot print."""
_OVERLONG_NUMBER_RE = re.compile(rf"0(?<!\w0)[xob](?:_?[0-9a-fA-F]){{{DIGITS_MAX + 1}}}")
_OVERLONG_KEY_RE = re.compile(r"\.[^.\n\[\]{},=]*+" * KEY_PARTS_MAX)
_MESSAGE_BY_OVERLONG_RE = {
    _OVERLONG_KEY_RE: (
        f"a key or unquoted value has more than {KEY_PARTS_MAX} parts separated by dots"
    ),
    _OVERLONG_NUMBER_RE: f"a number has more than {DIGITS_MAX} digits",
}
_WORD_START_RE = re.compile(r"(?<![^\s=,\[{])[^\s=,\[{]*+\Z")
_WORD_RE = re.compile(r"[^\s,\]}]*+")
_BOOLEAN_WORDS = ("true", "false", "yes", "no", "on", "off")


@dataclass(slots=True)
class SizeBudget:
    """The part of the size limits that a configuration's files have used together."""

    file_count: int = 0
    byte_count: int = 0
    container_count: int = 0

    @property
    def is_exceeded(self) -> bool:
        return self.byte_count > FILE_BYTES_MAX or self.container_count > CONTAINERS_MAX


def read_document(path: str, budget: SizeBudget | None = None) -> TomlDocument | Problem:
    """Read and parse a TOML file, or return the error that prevents it."""
    name = path if path.isprintable() else repr(path)
    if isinstance(text := read_text_file(path, name, FILE_BYTES_MAX), Problem):
        return text
    document = parse_document(name, text, budget)
    if isinstance(document, Problem) and path.endswith((".yaml", ".yml")):
        hint = f"to convert a YAML file of the Go program, run: dnslb config convert {name}"
        return Problem(document.place, f"{document.sentence}; {hint}")
    return document


def parse_document(
    name: str, text: str, budget: SizeBudget | None = None
) -> TomlDocument | Problem:
    """Parse ``text`` as TOML, or return the error. ``name`` is the file name used in errors."""
    if problem := _size_problem(name, text, budget or SizeBudget()):
        return problem
    try:
        return TomlDocument(name, text, tomllib.loads(text))
    except RecursionError:
        return Problem(name, "invalid TOML: lists or tables are nested too deeply")
    except tomllib.TOMLDecodeError as error:
        return _syntax_problem(name, error)
    except ValueError:  # from int(), and for surrogates
        return Problem(name, "invalid TOML: invalid value")


def _syntax_problem(name: str, error: tomllib.TOMLDecodeError) -> Problem:
    reason = error.msg[:1].lower() + error.msg[1:]
    is_at_end = error.pos >= len(error.doc)
    column_text = " at the end of the file" if is_at_end else f" at column {error.colno}"
    line_text = error.doc.split("\n")[error.lineno - 1]
    hint = lookalike_hint(line_text.partition("#")[0])
    hint = hint or _syntax_hint(line_text, -1 if is_at_end else error.colno - 1, reason)
    if reason.startswith(("cannot overwrite", "cannot declare")):
        reason = "the key or table on this line is already defined"
        column_text = ""
    return Problem(f"{name}:{error.lineno}", f"invalid TOML: {reason}{column_text}{hint}")


def _size_problem(name: str, text: str, budget: SizeBudget) -> Problem | None:
    """Add ``text`` to ``budget``; return an error if parsing needs too much time or memory."""
    subject = "with this file, the configuration " if budget.file_count else ""
    budget.file_count += 1
    budget.byte_count += len(text.encode(errors="replace"))
    if budget.byte_count > FILE_BYTES_MAX:
        return Problem(name, f"{subject}is larger than {FILE_BYTES_MAX // 1024 // 1024} MiB")
    structure = _STRING_OR_COMMENT_RE.sub(lambda m: "\n" * m[0].count("\n"), _mask_escapes(text))
    for pattern, message in _MESSAGE_BY_OVERLONG_RE.items():
        if match := pattern.search(structure):
            line_number = structure.count("\n", 0, match.start()) + 1
            return Problem(f"{name}:{line_number}", message)
    budget.container_count += sum(map(structure.count, "[{."))
    if budget.container_count > CONTAINERS_MAX:
        message = f"has more than {CONTAINERS_MAX} tables and lists (a dot in a key opens a table)"
        return Problem(name, subject + message)
    return None


def _syntax_hint(line: str, col: int, reason: str) -> str:
    """Return a hint for a common syntax error, such as INI or YAML syntax in TOML, or "".

    The hint never quotes the line, which may contain a secret.
    """
    if line.lstrip().startswith((";", "//")):
        return "; a comment begins with #"
    if line.lstrip().startswith("[provider.") and reason.startswith("cannot overwrite"):
        replacement = "a [provider.NAME] table that has type = ..."
        return f"; replace the earlier 'provider = ...' with {replacement}"
    if line.lstrip().startswith("[") and reason.startswith("cannot declare"):
        return "; a table's header may appear only once, so move these keys below the earlier one"
    if col < 0 or not reason.startswith(("invalid value", "expected newline", "unclosed array")):
        return ""
    start_match = _WORD_START_RE.search(line[:col])
    word_match = _WORD_RE.match(line, start_match.start() if start_match else col)
    token = word_match[0] if word_match else ""
    if token.endswith(";"):
        return "; remove the semicolon"
    if reason.startswith("unclosed array") and token.startswith(('"', "'")):
        position_hint = "before that column" if line[:col].strip() else "on the previous line"
        return f"; is a comma or a ] missing {position_hint}?"
    if token.lower() in _BOOLEAN_WORDS:
        return "; write true or false, in lower case"
    if not token or token[0] in "\"'#" or token.isdigit():
        return ""
    return "; strings must be quoted"


@dataclass(frozen=True)
class TomlDocument:
    """A parsed TOML file with its name and source text, or a main file merged with others."""

    name: str
    text: str
    values: dict[str, object]
    file_by_key: Mapping[KeyPath, TomlDocument] = field(default=frozendict(), repr=False)
    """In a merged document, the file of each top-level key, and of each key directly below one."""

    @cached_property
    def _line_by_key(self) -> dict[KeyPath, int]:
        return locate_keys(self.text)

    def file_of(self, path: KeyPath) -> TomlDocument:
        """Return the file that has a key, or else its nearest parent."""
        return self.file_by_key.get(path[:2]) or self.file_by_key.get(path[:1]) or self

    def where(self, path: KeyPath) -> str:
        """Return the location of a key, such as ``dnslb.toml:12: port``."""
        return f"{self.position_of(path)}: {format_key_path(path)}"

    def position_of(self, path: KeyPath) -> str:
        """Return the file and line of a key, such as ``dnslb.toml:12``."""
        name = self.file_of(path).name
        line_number = self.line_of(path)
        return f"{name}:{line_number}" if line_number else name

    def line_of(self, path: KeyPath) -> int:
        """Return the line of a key or of its nearest parent; 0 if the file has neither.

        Line numbers are computed on first use.
        """
        line_by_key = self.file_of(path)._line_by_key
        for length in range(len(path), 0, -1):
            if line_number := line_by_key.get(path[:length]):
                return line_number
        return 0


@dataclass(frozen=True, slots=True)
class FromFile:
    """The place in a TOML file where a value was set, for error messages."""

    document: TomlDocument
    path: KeyPath

    def where(self, *subpath: str | int) -> str:
        return self.document.where((*self.path, *subpath))

    @property
    def file_name(self) -> str:
        return self.document.file_of(self.path).name

    def child(self, *path: str | int) -> FromFile:
        return FromFile(self.document, (*self.path, *path))


# The patterns repeat no group, because each repetition would take some 200 bytes. An unterminated
# string matches too, so that invalid TOML is also scanned in linear time.
_STRING = r"""
      "{3}.*?(?:"{3,5}|\Z)
    | '{3}.*?(?:'{3,5}|\Z)
    | "[^"\n]*+"?
    | '[^'\n]*+'?
"""
_STRING_OR_COMMENT_RE = re.compile(rf"{_STRING} | \#[^\n]*+", re.VERBOSE | re.DOTALL)
_TOKEN_RE = re.compile(
    rf"""
      (?P<blank>[ \t\r]++|\#[^\n]*+)
    | (?P<newline>\n)
    | (?P<string>{_STRING})
    | (?P<mark>[\[\]{{}},=.])
    | (?P<bare>[^\s\[\]{{}},=."'\#]++|.)
    """,
    re.VERBOSE | re.DOTALL,
)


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
        self._tokens = _tokenize(text)
        self._line_by_key: dict[KeyPath, int] = {}
        self._token_kind, self._token, self._line_number = next(self._tokens)

    def locate(self) -> dict[KeyPath, int]:
        table_path: KeyPath = ()
        indexes_by_path: dict[KeyPath, int] = {}
        while self._token:
            if self._token_kind == "newline":
                self._advance()
            elif self._is_punctuation("["):
                table_path = self._scan_header(indexes_by_path)
            else:
                self._scan_key_value(table_path)
        return self._line_by_key

    def _advance(self) -> None:
        self._token_kind, self._token, self._line_number = next(self._tokens)

    def _is_punctuation(self, chars: str) -> bool:
        """Return whether the next token is one of the punctuation characters in ``chars``.

        The end of the input also counts, so that a loop that waits for one of them always stops.
        """
        return not self._token or (self._token_kind == "mark" and self._token in chars)

    def _scan_header(self, indexes_by_path: dict[KeyPath, int]) -> KeyPath:
        """Consume a ``[table]`` or ``[[table]]`` header and return its key path.

        ``indexes_by_path`` tracks the last index of each array of tables.
        """
        line_number = self._line_number
        bracket_count = 0
        while self._token and self._is_punctuation("["):
            bracket_count += 1
            self._advance()
        path: KeyPath = ()
        for part in self._scan_key("]"):
            if path in indexes_by_path:
                path = (*path, indexes_by_path[path])
            path = (*path, part)
        self._record_line(path, line_number)
        if bracket_count == 2:
            indexes_by_path[path] = indexes_by_path.get(path, -1) + 1
            path = (*path, indexes_by_path[path])
            self._record_line(path, line_number)
        while self._token and self._is_punctuation("]"):
            self._advance()
        return path

    def _scan_key(self, terminator: str) -> list[str]:
        key_parts = []
        while not self._is_punctuation(terminator):
            if not self._is_punctuation("."):
                is_quoted = self._token_kind == "string"
                key_parts.append(_unquote_key(self._token) if is_quoted else self._token)
            self._advance()
        return key_parts if self._token else []

    def _scan_key_value(self, table_path: KeyPath) -> None:
        line_number = self._line_number
        path = (*table_path, *self._scan_key("="))
        self._record_line(path, line_number)
        self._advance()
        self._scan_value(path)

    def _scan_value(self, path: KeyPath) -> None:
        if self._is_punctuation("["):
            self._advance()
            index = 0
            while not self._is_punctuation("]"):
                if self._token_kind == "newline" or self._is_punctuation(","):
                    self._advance()
                    continue
                self._record_line((*path, index), self._line_number)
                self._scan_value((*path, index))
                index += 1
            self._advance()
        elif self._is_punctuation("{"):
            self._advance()
            while not self._is_punctuation("}"):
                if self._token_kind == "newline" or self._is_punctuation(","):
                    self._advance()
                else:
                    self._scan_key_value(path)
            self._advance()
        else:
            # A scalar such as 1.5 or 1979-05-27 07:32:00 spans several tokens.
            self._advance()
            while self._token_kind != "newline" and not self._is_punctuation(",]}"):
                self._advance()

    def _record_line(self, path: KeyPath, line_number: int) -> None:
        for length in range(len(path), 0, -1):
            if path[:length] in self._line_by_key:
                break
            self._line_by_key[path[:length]] = line_number


def _mask_escapes(text: str) -> str:
    """Hide the escapes that affect where a string ends, without moving any other character."""
    return text.replace("\\\\", "__").replace('\\"', "__")


def _tokenize(text: str) -> Iterator[tuple[str, str, int]]:
    """Yield the kind, text and line of each token, and then the end token indefinitely."""
    line_number = 1
    for match in _TOKEN_RE.finditer(_mask_escapes(text)):
        kind = match.lastgroup or ""
        token = text[match.start() : match.end()]
        if kind != "blank":
            yield kind, token, line_number
        line_number += token.count("\n")
    while True:
        yield "end", "", line_number


def _unquote_key(token: str) -> str:
    try:
        return next(iter(tomllib.loads(f"{token} = 0")), token)
    except tomllib.TOMLDecodeError:  # Only an invalid document has such a key.
        return token
