"""Parses BIND's named.conf to find its zones, and the TSIG keys that may update them.

``named-checkconf -p`` is not used, since it does not show which file contains each key.
`_NamedConfParser` discards all secrets. As in `named`, keywords and ACL names are case-insensitive.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from dnslb.cli.init.name_servers.local_zone_model import (
    DNS_PORT,
    NO_CHROOT,
    LocalZone,
    choose_query_address,
    expand_include,
    parse_port,
    read_config_text,
    resolve_in_chroot,
)
from dnslb.errors import DnslbError

INCLUDE_DEPTH_MAX = 10
BLOCK_DEPTH_MAX = 50
SESSION_KEY_PATH = Path("/run/named/session.key")
SESSION_KEY_NAME = "local-ddns"
_PRIMARY_TYPES = ("primary", "master")
_SECONDARY_TYPES = ("secondary", "slave")
_LOOPBACK_MATCHES = ("any", "localhost", "127.0.0.1", "0.0.0.0/0", "127.0.0.0/8")
_BLOCK_KEYWORDS = ("acl", "key", "options", "view", "zone")
_TOKEN_PATTERN = re.compile(
    r'\s+|/\*.*?\*/|//[^\n]*|\#[^\n]*|"((?:[^"\\]|\\.)*+)"|([{};])|((?!/\*)(?:(?!//)[^\s{};"#])+)',
    re.DOTALL,
)


class Statement(NamedTuple):
    """One named.conf statement, with the nested statements in its braces."""

    words: tuple[str, ...]
    """The keyword, in lower case, followed by its arguments."""
    block: tuple[Statement, ...]
    file: Path
    line_number: int = 1

    @property
    def location(self) -> str:
        return f"{self.file}:{self.line_number}"

    def find_all(self, keyword: str) -> Iterator[Statement]:
        """Yield the nested statements that begin with ``keyword``."""
        return (child for child in self.block if child.words[:1] == (keyword,))

    def last_value(self, keyword: str) -> str | None:
        """Return the value of the last nested ``keyword`` statement.

        Raises `DnslbError` if malformed.
        """
        value = None
        for child in self.find_all(keyword):
            if len(child.words) != 2:
                raise DnslbError(f"{child.location}: expected one value and ';' after {keyword}")
            value = child.words[1]
        return value


class _NamedConfToken(NamedTuple):
    text: str
    is_punctuation: bool
    """Whether the token is a brace or a semicolon."""
    line: int


def _tokenize(text: str, path: Path) -> Iterator[_NamedConfToken]:
    offset = 0
    line_number = 1
    while offset < len(text):
        match = _TOKEN_PATTERN.match(text, offset)
        if match is None:
            construct = "quotation mark" if text[offset] == '"' else "comment"
            raise DnslbError(f"{path}:{line_number}: a {construct} is never closed")
        if match.lastindex is not None:
            yield _NamedConfToken(match[match.lastindex], match[2] is not None, line_number)
        offset = match.end()
        line_number = line_number + match[0].count("\n")


def _ends_with_block(words: list[str], parents: tuple[Statement, ...]) -> bool:
    """Return whether only a semicolon may follow the block of the statement ``words``."""
    is_top_level = all(parent.words[:1] == ("view",) for parent in parents)
    return is_top_level and bool(words) and words[0] in _BLOCK_KEYWORDS


class _NamedConfParser:
    """Parses a named.conf and the files that it includes. Raises `DnslbError` for syntax errors."""

    def __init__(self, directory: Path, chroot: Path) -> None:
        # The base of relative include paths, inside the chroot. The `directory` option changes it.
        self._directory = directory
        self._chroot = chroot
        self._include_stack: list[Path] = []

    def parse_file(self, path: Path, parents: tuple[Statement, ...] = ()) -> list[Statement]:
        """Parse a BIND configuration file into statements.

        For an included file, ``parents`` lists the blocks that enclose the ``include`` statement.
        """
        if len(self._include_stack) > INCLUDE_DEPTH_MAX:
            raise DnslbError(f"{path} includes itself")
        self._include_stack.append(path)
        statements = self._parse_block(_tokenize(read_config_text(path), path), parents, None)
        self._include_stack.pop()
        return statements

    def _parse_block(
        self,
        tokens: Iterator[_NamedConfToken],
        parents: tuple[Statement, ...],
        opening_statement: Statement | None,
    ) -> list[Statement]:
        """Parse up to the closing brace of ``opening_statement``, or to end of file if None."""
        path = self._include_stack[-1]
        statements = list[Statement]()
        words: list[str] = []
        block: list[Statement] | None = None
        line = 0  # where the current statement starts; 0 between statements
        for token in tokens:
            char = token.text if token.is_punctuation else ""
            if char == ";":
                if line:
                    safe_words = words[:1] if words[:1] == ["secret"] else words
                    statement = Statement(tuple(safe_words), tuple(block or ()), path, line)
                    statements += self._expand(statement, parents)
                words = []
                block = None
                line = 0
            elif (char == "}" and line) or (block is not None and _ends_with_block(words, parents)):
                break
            elif char == "}":
                if opening_statement is None:
                    raise DnslbError(f"{path}:{token.line}: unexpected '}}'")
                return statements
            elif char == "{":
                if len(parents) >= BLOCK_DEPTH_MAX:
                    raise DnslbError(f"{path}:{token.line}: blocks are nested too deeply")
                head = Statement(tuple(words), (), path, token.line)
                block = self._parse_block(tokens, (*parents, head), head)
                line = line or token.line
            else:
                words.append(token.text if words else token.text.lower())
                line = line or token.line
        if line:
            raise DnslbError(f"{path}:{line}: missing ';' after the statement that starts here")
        if opening_statement is not None:
            raise DnslbError(f"{opening_statement.location}: '{{' is never closed")
        return statements

    def _expand(self, statement: Statement, parents: tuple[Statement, ...]) -> list[Statement]:
        """Return the statement itself or, for an include, the statements of the included files."""
        match statement.words:
            case ("include", pattern):
                files = expand_include(pattern, self._directory, self._chroot)
                return [child for file in files for child in self.parse_file(file, parents)]
            case ("include", *_):
                raise DnslbError(f"{statement.location}: expected one file and ';' after include")
            case ("directory", directory) if [parent.words for parent in parents] == [("options",)]:
                self._directory /= directory
        return [statement]


def bind_zones(path: Path, chroot: Path = NO_CHROOT) -> Iterator[LocalZone]:
    """Yield the zones in a BIND configuration file. Raises `DnslbError` if it is unreadable or
    invalid.

    ``path`` is the file's path as seen inside ``chroot``. The paths in the result are as seen from
    outside it.
    """
    statements = _NamedConfParser(path.parent, chroot).parse_file(resolve_in_chroot(chroot, path))
    root = Statement((), tuple(statements), path)
    options = next(root.find_all("options"), Statement((), (), path))
    views = list(root.find_all("view"))
    keys = _key_files_by_name([root, *views])
    directory = Path(options.last_value("directory") or ".")
    session_key = options.last_value("session-keyfile") or str(SESSION_KEY_PATH)
    if session_key.lower() != "none":
        name = _normalize_key_name(options.last_value("session-keyname") or SESSION_KEY_NAME)
        keys.setdefault(name, resolve_in_chroot(chroot, directory / session_key))
    acls = {acl.words[1].lower(): acl.block for acl in root.find_all("acl") if acl.words[1:]}
    address = _choose_listen_address(options)
    for scope in (root, *views):
        for zone in scope.find_all("zone"):
            zone_type = (zone.last_value("type") or "").lower()
            if len(zone.words) < 2 or zone_type not in (*_PRIMARY_TYPES, *_SECONDARY_TYPES):
                continue
            name = zone.words[1].lower().removesuffix(".")
            update_keys = _key_names_allowed_to_update(zone, (scope, options), acls, options)
            key_paths = tuple(dict.fromkeys(keys[key] for key in update_keys or () if key in keys))
            zone_file = zone.last_value("file")
            yield LocalZone(
                name,
                "named",
                address,
                None if zone_file is None else resolve_in_chroot(chroot, directory / zone_file),
                key_files=key_paths,
                is_dynamic=update_keys is not None,
                reload_command="rndc reload {zone}",
                primaries=_primary_addresses(zone, root) if zone_type in _SECONDARY_TYPES else (),
                view=scope.words[1] if scope.words[1:] else "",
            )


def _normalize_key_name(name: str) -> str:
    return name.lower().removesuffix(".")


def _key_files_by_name(scopes: Iterable[Statement]) -> dict[str, Path]:
    """Return the file that defines each TSIG key, by key name."""
    keys = (key for scope in scopes for key in scope.find_all("key") if key.words[1:] and key.block)
    return {_normalize_key_name(key.words[1]): key.file for key in keys}


def _key_names_allowed_to_update(
    zone_statement: Statement,
    outer_scopes: Iterable[Statement],
    acls_by_name: Mapping[str, tuple[Statement, ...]],
    options: Statement,
) -> list[str] | None:
    """Return the names of the keys that may update the zone, or None if the zone is static."""
    for policy in zone_statement.find_all("update-policy"):
        if [word.lower() for word in policy.words[1:]] == ["local"]:
            return [_normalize_key_name(options.last_value("session-keyname") or SESSION_KEY_NAME)]
        granted_keys = [grant.words[1] for grant in policy.find_all("grant") if grant.words[1:]]
        return list(dict.fromkeys(map(_normalize_key_name, granted_keys)))
    for scope in (zone_statement, *outer_scopes):
        for allow_update in scope.find_all("allow-update"):
            if all(element.words == ("none",) for element in allow_update.block):
                return None
            return list(dict.fromkeys(_key_names_in_match_list(allow_update.block, acls_by_name)))
    return None


def _key_names_in_match_list(
    elements: Sequence[Statement], acls_by_name: Mapping[str, tuple[Statement, ...]]
) -> Iterator[str]:
    """Yield the keys in an address match list. Each ACL is visited once, since they may loop."""
    stack = list(reversed(elements))
    seen_acls = set[str]()
    while stack:
        element = stack.pop()
        if element.words[:1] == ("key",) and element.words[1:]:
            yield _normalize_key_name(element.words[1])
        elif element.block:
            stack += reversed(element.block)
        elif element.words and element.words[0] not in seen_acls:
            seen_acls.add(element.words[0])
            stack += reversed(acls_by_name.get(element.words[0], ()))


def _primary_addresses(zone: Statement, root: Statement) -> tuple[str, ...]:
    list_keywords = ("primaries", "masters", "remote-servers")
    definitions = (statement for keyword in list_keywords for statement in root.find_all(keyword))
    blocks = {entry.words[1].lower(): entry.block for entry in definitions if entry.words[1:]}
    clauses = [clause for keyword in ("primaries", "masters") for clause in zone.find_all(keyword)]
    elements = [element.words[0] for clause in clauses for element in clause.block if element.words]
    groups = [[e.words[0] for e in blocks.get(name, ()) if e.words] or [name] for name in elements]
    return tuple(address for addr_list in groups for address in addr_list)


def _choose_listen_address(options_statement: Statement) -> tuple[str, int]:
    """Return where to query the server, preferring loopback. Raises `DnslbError`."""
    default_port = DNS_PORT
    for opt in options_statement.find_all("port"):
        default_port = parse_port(" ".join(opt.words[1:]), opt.location)
    listeners = []
    for opt in options_statement.find_all("listen-on"):
        words = [*(word.lower() for word in opt.words), ""]
        port = default_port
        if "port" in words:
            port = parse_port(words[words.index("port") + 1], opt.location)
        hosts = [element.words[0] for element in opt.block if element.words]
        listeners += [("127.0.0.1" if host in _LOOPBACK_MATCHES else host, port) for host in hosts]
    return choose_query_address([addr for addr in listeners if addr[0] != "none"], default_port)
