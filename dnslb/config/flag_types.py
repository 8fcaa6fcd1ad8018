"""What a flag is, and the kinds of value that it can have.

Every kind reads text. A TOML value is read by way of the same text, so a flag means the same
wherever it is given.
"""

from __future__ import annotations

import ipaddress
import re
import shlex
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Generic, NamedTuple, TypeVar, cast, overload
from urllib.parse import urlsplit

from dnslb.config.errors import Findings, Origin, found
from dnslb.config.toml import FromFile
from dnslb.config.value_parsing import (
    EXPECTED_DURATION,
    EXPECTED_SHARE,
    format_duration,
    is_open_to_all,
    open_to_all,
    parse_duration,
    parse_share,
    read_secret,
)
from dnslb.errors import InvalidValue
from dnslb.model.fingerprint import record
from dnslb.model.loadbalancer import Monitor
from dnslb.model.names import to_name
from dnslb.model.normalize import read_address, read_url

T = TypeVar("T")
LIST_LENGTH_MAX = 1000
TEXT_LENGTH_MAX = 4096
NAME_LENGTH_MAX = 255
_BOOLEANS = {  # as Go's strconv.ParseBool has them
    **dict.fromkeys(("1", "t", "T", "true", "TRUE", "True"), True),
    **dict.fromkeys(("0", "f", "F", "false", "FALSE", "False"), False),
}
_HOST = re.compile(r"(?=.{1,253}\Z)[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?(\.[A-Za-z0-9_-]+)*\.?")


class Unshown(InvalidValue):
    """The message must not quote the value, since that may hold a secret."""


class Address(NamedTuple):
    """A host (name or IP address without brackets) and a port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def fingerprint(self) -> str:
        """Return the text that `Config.place` hashes; see `dnslb.model.fingerprint`."""
        return record("Address", {"host": self.host, "port": self.port})


@dataclass(frozen=True, slots=True)
class Kind(Generic[T]):
    """``read`` raises `InvalidValue` with a message of its own, or any other ValueError; then the
    message is made of ``expected``. ``split`` cuts the text of a list into the items for ``read``.
    ``word`` stands for the value in the help. ``toml_types``: the types that it may have in TOML.
    ``is_table``: the items are ``name=value``, and may be a table in TOML.
    """

    word: str
    expected: str
    read: Callable[[str], Any]
    toml_types: tuple[type, ...] = (str,)
    split: Callable[[str], list[str]] | None = None
    is_switch: bool = False
    is_secret: bool = False
    is_table: bool = False
    choices: tuple[str, ...] = ()
    """All valid values, if they are a few fixed words. Shell completion offers them."""

    def called(self, word: str) -> Kind[T]:
        """The same with another word in the help."""
        return replace(self, word=word)


def _commas(text: str) -> list[str]:
    return [item.strip() for item in text.split(",")]


def listed(kind: Kind[T], split: Callable[[str], list[str]] = _commas) -> Kind[tuple[T, ...]]:
    """Several of a kind: a list in TOML, elsewhere repeated or separated as ``split`` says."""
    return replace(kind, split=split)  # type: ignore[return-value]


def repeated(kind: Kind[T]) -> Kind[tuple[T, ...]]:
    """Several of a kind, each with a flag of its own."""
    return listed(kind, lambda text: [text])


def _boolean(text: str) -> bool:
    if (value := _BOOLEANS.get(text)) is None:
        raise ValueError
    return value


def _on_off(text: str) -> bool:
    return _boolean({"on": "true", "off": "false"}.get(text, text))


SWITCH: Kind[bool] = Kind("", "true or false", _boolean, (bool,), is_switch=True)
ON_OFF: Kind[bool] = Kind("on|off", "on or off", _on_off, (bool, str))
SECRET: Kind[Any] = Kind(
    "SECRET", "a string, env:NAME or file:PATH", lambda text: text, is_secret=True
)


def choice(*words: str) -> Kind[str]:
    def read(text: str) -> str:
        if text not in words:
            raise ValueError
        return text

    return Kind("|".join(words), f"{', '.join(words[:-1])} or {words[-1]}", read, choices=words)


def integer(low: int, high: int) -> Kind[int]:
    def read(text: str) -> int:
        if not re.fullmatch(r"-?[0-9]{1,18}", text) or not low <= int(text) <= high:
            raise ValueError
        return int(text)

    return Kind("N", f"a whole number from {low} to {high}", read, (int,))


def duration(low_s: float, high_s: float) -> Kind[float]:
    bounds = f"from {format_duration(low_s)} to {format_duration(high_s)}"

    def read(text: str) -> float:
        if not low_s <= (seconds := parse_duration(text)) <= high_s:
            raise InvalidValue(f"expected a duration {bounds}")
        return seconds

    return Kind("D", f"{EXPECTED_DURATION}, {bounds}", read, (int, float, str))


def whole_seconds(low: int, high: int) -> Kind[int]:
    """Return the kind of a duration without fractions of a second, such as a TTL."""

    def read(text: str) -> int:
        try:
            seconds = round(parse_duration(text), 6)  # "1.1h" is not exact in binary
        except InvalidValue as error:
            raise ValueError from error
        if not low <= seconds <= high or seconds % 1:
            raise ValueError
        return int(seconds)

    expected = f'whole seconds from {low} to {high}, such as 60, "30s" or "5m"'
    return Kind("D", expected, read, (int, str))


SHARE: Kind[float] = Kind("N%", EXPECTED_SHARE, parse_share)


def number_or_share(low: int, high: int) -> Kind[int | float]:
    """A share is a float, also where it is 0% or 100%."""
    number = integer(low, high)

    def read(text: str) -> int | float:
        return parse_share(text) if text.endswith("%") else number.read(text)

    return Kind("N|N%", f"{number.expected}, or {EXPECTED_SHARE}", read, (int, str))


def word(pattern: str, expected: str, hint: str, refused: str = "") -> Kind[str]:
    """Text that matches ``pattern`` whole and is not ``refused``."""
    compiled = re.compile(pattern)

    def read(text: str) -> str:
        if text == refused or not compiled.fullmatch(text):
            raise ValueError
        return text

    return Kind(hint, expected, read)


def _printable(text: str) -> str:
    if len(text) > TEXT_LENGTH_MAX or not text.isprintable():
        raise ValueError
    return text


def _command(text: str) -> str:
    if not shlex.split(_printable(text)):
        raise ValueError
    return text


def _path(text: str) -> Path:
    # Bytes that are no text in this locale become surrogates, which are not printable.
    if not text.isascii() and any("\ud800" <= c <= "\udfff" for c in text):
        text.encode(errors="surrogateescape")
    elif not text.isprintable():
        raise ValueError
    if len(text) > TEXT_LENGTH_MAX or "\0" in text:
        raise ValueError
    return Path(text)


TEXT: Kind[str] = Kind("TEXT", "printable text", _printable)
COMMAND: Kind[str] = Kind("TEXT", "a command and its arguments", _command)
PATH: Kind[Path] = Kind("PATH", "the path of a file or directory", _path)


def _ip_address(text: str) -> str:
    try:
        return read_address(text)
    except InvalidValue:
        raise ValueError from None


def _host(text: str) -> str:
    text = text.strip()
    if not text.isascii():
        text = to_name(text)
    try:
        return _ip_address(text.removeprefix("[").removesuffix("]"))
    except ValueError:
        # Numbers and dots would be looked up as a name, and never found.
        if not _HOST.fullmatch(text) or re.fullmatch(r"[0-9.]+", text):
            raise
        # With the full stop, resolvers look for it in DNS instead of /etc/hosts.
        return "localhost" if text.lower() == "localhost." else text.lower()


def _host_header(text: str) -> str:
    if not text.isascii():
        host, colon, port = text.partition(":")
        text = f"{to_name(host)}{colon}{port}"
    if not re.fullmatch(r"[\x21-\x7e]{1,255}", text):
        raise ValueError
    return text


HOST_HEADER: Kind[str] = Kind("HOST", "a host name, or host name:port", _host_header)
IP_ADDRESS: Kind[str] = Kind("ADDRESS", "an IPv4 or IPv6 address", _ip_address)
HOST: Kind[str] = Kind("HOST", "an IP address or a host name", _host)


def is_name(host: str) -> bool:
    """Whether the host has to be looked up."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return True
    return False


def is_loopback(host: str) -> bool:
    """Whether an address or name is this machine's own, as far as its text shows."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host.rstrip(".") == "localhost"


def host_port(default_port: int | None = None) -> Kind[Address]:
    """``host:port``; the port may be left out where there is a default for it."""

    def read(text: str) -> Address:
        text = text.strip()
        host, colon, port = text.rpartition(":")
        unbracketed_v6 = ":" in host and not (host.startswith("[") and host.endswith("]"))
        if default_port is not None and (not colon or unbracketed_v6 or text.endswith("]")):
            return Address(_host(text), default_port)
        if unbracketed_v6 or not re.fullmatch("[0-9]{1,5}", port) or int(port) > 65535:
            raise ValueError
        return Address(_host(host), int(port))

    if default_port is None:
        return Kind("HOST:PORT", "host:port, such as 192.0.2.1:443 or [2001:db8::1]:443", read)
    return Kind("HOST[:PORT]", f"a host or host:port (default port {default_port})", read)


def _moved(text: str) -> tuple[Address, Address]:
    old, equals, new = text.partition("=")
    if not equals:
        raise ValueError
    read = host_port().read
    return read(old.strip()), read(new.strip())


MOVED: Kind[tuple[Address, Address]] = Kind("OLD=NEW", "OLD=NEW, each as host:port", _moved)


def _url(text: str) -> str:
    if "@" in text:
        raise Unshown(
            "expected a URL without credentials; set the user name and password with their own "
            "flags"
        )
    text = text.strip()
    protocol, colon, rest = text.partition(":")
    text = f"{protocol.lower()}{colon}{rest}"
    if len(text) > TEXT_LENGTH_MAX or not re.fullmatch(r"https?://[\x21-\x7e]+", text):
        raise ValueError
    parts = urlsplit(text)
    if not parts.hostname or parts.query or parts.fragment or parts.port == 0:
        raise ValueError
    _host(parts.hostname)
    return text.rstrip("/")


URL: Kind[str] = Kind("URL", "a URL such as https://192.0.2.1:2379", _url)


def _anchor(text: str) -> Monitor:
    return Monitor.from_url(read_url(text.strip()))


ANCHOR: Kind[Monitor] = Kind("URL", "a URL such as tcp://192.0.2.1:53", _anchor)


def lb_items(text: str) -> list[str]:
    # A comma separates endpoints, so several load balancers in one text need something else.
    return [item for item in re.split(r"[;\s]+", re.sub(r"\s*+([,=])\s*+", r"\1", text)) if item]


NAME = word(
    r"[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?",
    "1 to 63 letters, digits, '-', '_' or '.', with a letter or digit at each end",
    "NAME",
)


def _member(text: str) -> tuple[str, Address]:
    name, equals, address = text.partition("=")
    if not equals:
        raise ValueError
    return NAME.read(name.strip()), host_port().read(address)


MEMBER: Kind[tuple[str, Address]] = Kind("ID=HOST:PORT", "ID=HOST:PORT of a member", _member)
# `monitors` is where healthd keeps the list of monitors, beside the agents' own keys.
AGENT_NAME = word(
    r"[A-Za-z0-9]([A-Za-z0-9._-]{0,251}[A-Za-z0-9])?",
    "an agent name (letters, digits, '-', '_' or '.'; \"monitors\" is reserved)",
    "NAME",
    refused="monitors",
)
_LABEL = r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
LABEL = word(_LABEL, "a Kubernetes name without dots", "NAME")
SUBDOMAIN = word(rf"(?=.{{1,253}}$){_LABEL}(\.{_LABEL})*", "a Kubernetes name", "NAME")
CLASS = word(r"[A-Za-z_]\w*(\.[A-Za-z_]\w*)+", "a dotted class name", "CLASS")
LB_ITEM: Kind[str] = Kind("NAME=URL,...", "name=url,url,...", lambda text: text)


def _zone_file(text: str) -> tuple[str, Path]:
    zone, equals, path = text.partition("=")
    if not equals or not path.strip():
        raise ValueError
    return to_name(zone.strip()), _path(path.strip())


ZONE_FILES: Kind[Any] = replace(
    listed(
        Kind(
            "ZONE=FILE,...",
            'zones and their files, such as { "example.org" = "/etc/bind/db.example.org" }',
            _zone_file,
        )
    ),
    is_table=True,
)
VERIFY_OFF = Address("off", 53)
VERIFY_SERVER: Kind[Address] = Kind("HOST,...|off", HOST.expected, host_port(53).read)


Requirement = tuple[str, str]
"""A flag and its value, or "" for any value."""


@dataclass(eq=False)
class Flag(Generic[T]):
    """One setting, declared as a field of a configuration class.

    It is a descriptor: ``Config.port`` is the flag, ``config.port`` its value. A class whose
    settings have no effect without another one names that in ``needs``.

    ``default`` None where T has no None: there is no default, or it is worked out when the
    configuration is loaded; ``shown_default`` tells which. ``live``: a reload puts a change into
    force; else it takes a restart. ``toml_key``: the key in a file where it is not the name; ""
    for none.
    """

    name: str
    kind: Kind[Any]
    default: T | None
    meaning: str
    shown_default: str = ""
    live: bool = False
    toml_key: str | None = None
    for_provider: bool = False
    field_name: str = field(default="", init=False)
    owner: type = field(default=object, init=False)
    belongs_to: Requirement | None = field(default=None, init=False)

    def __set_name__(self, owner: type, name: str) -> None:
        self.field_name, self.owner = name, owner
        needs: Requirement | None = getattr(owner, "needs", None)
        self.belongs_to = needs if needs and needs[0] != self.name else None

    @overload
    def __get__(self, config: None, owner: type) -> Flag[T]: ...
    @overload
    def __get__(self, config: object, owner: type) -> T: ...
    def __get__(self, config: object, owner: type) -> object:
        return self if config is None else vars(config)[self.field_name]

    def __set__(self, config: object, value: T) -> None:
        # For a field that is not given, a dataclass passes the descriptor itself.
        is_given = cast("object", value) is not self
        vars(config)[self.field_name] = value if is_given else self.default

    @property
    def is_of_provider(self) -> bool:
        """Whether each provider has its own, where there are several."""
        return self.for_provider or (
            self.belongs_to is not None and self.belongs_to[0] == "provider"
        )

    @property
    def variable(self) -> str:
        """The environment variable that means this flag."""
        return self.name.upper().replace("-", "_")

    @property
    def key(self) -> str:
        """The key that means this flag in a TOML file; "" for none."""
        return self.name if self.toml_key is None else self.toml_key


def flags_of(part: type) -> list[Flag[Any]]:
    """The settings that a configuration class declares, in their order."""
    return [value for value in vars(part).values() if isinstance(value, Flag)]


def _pairs(table: dict[str, object]) -> list[object]:
    """``name=value`` for each entry. A name with dots may lack its quotation marks: then TOML has
    made tables of it."""
    pairs: list[object] = []
    open_ = [("", table)]
    while open_:
        above, inner = open_.pop()
        for key, value in inner.items():
            name = f"{above}{key}"
            if isinstance(value, dict) and len(name) < NAME_LENGTH_MAX:
                open_.append((f"{name}.", value))
            else:
                pairs.append(f"{name}={value}" if isinstance(value, str) else value)
    return pairs


class Reader:
    """Turns what was given into values of one kind, and notes what does not fit.

    No message quotes what was given for a secret.
    """

    def __init__(
        self,
        kind: Kind[Any],
        origin: Origin,
        findings: Findings,
        environ: Mapping[str, str],
    ) -> None:
        self._kind = kind
        self._origin = origin
        self._environ = environ
        self._findings = findings
        self.failed = False

    def read(self, raw: tuple[object, ...]) -> object:
        if self._kind.split is None:
            return self._read_one(raw[-1])
        items = [item for text in raw for item in self._items(text)]
        if len(items) > LIST_LENGTH_MAX:
            self._fail((), f"has more than {LIST_LENGTH_MAX} entries")
            return ()
        has_indexes = isinstance(raw[0], list)
        return tuple(
            self._read_one(item, (i,) if has_indexes else ()) for i, item in enumerate(items)
        )

    def _items(self, raw: object) -> list[object]:
        if isinstance(raw, list):
            return raw
        if isinstance(raw, dict) and self._kind.is_table:
            return _pairs(raw)
        if isinstance(raw, str) and self._kind.split is not None:
            return [*self._kind.split(raw)] or [""]
        self._fail((), f"expected a list, {found(raw)}")
        return []

    def _read_one(self, raw: object, below: tuple[int, ...] = ()) -> object:
        shown = "found another value (not shown)" if self._kind.is_secret and raw else found(raw)
        text = self._text(raw)
        if not text:
            self._fail(below, f"expected {self._kind.expected}, {shown}{self._quotes(raw)}")
            return None
        try:
            if self._kind.is_secret:
                secret = read_secret(text, self._environ)
                self._warn_if_open(text)
                return secret
            return self._kind.read(text)
        except Unshown as error:
            self._fail(below, str(error))
        except InvalidValue as error:
            self._fail(below, str(error) if self._kind.is_secret else f"{error}, {shown}")
        except ValueError:
            self._fail(below, f"expected {self._kind.expected}, {shown}")
        return None

    def _warn_if_open(self, text: str) -> None:
        """Of a file with a secret in it that everybody here can read."""
        path = None
        if text.startswith("file:"):
            path = Path(text.removeprefix("file:"))
        elif isinstance(self._origin, FromFile) and not text.startswith("env:"):
            path = Path(self._origin.document.name)
        if path is not None and is_open_to_all(path):
            self._findings.warn(self._origin.place(), open_to_all(path))

    def _text(self, raw: object) -> str | None:
        """A fitting value as text; None for one of a wrong type."""
        if isinstance(self._origin, FromFile) and type(raw) not in self._kind.toml_types:
            return None
        if isinstance(raw, bool):
            return "true" if raw else "false"
        if isinstance(raw, int):
            return str(raw) if raw.bit_length() < 64 else None
        if isinstance(raw, str):
            return raw if self._kind.is_secret else raw.strip()
        return repr(raw)

    def _quotes(self, raw: object) -> str:
        """Advice for a fitting value that only has, or lacks, quotation marks in TOML."""
        if not raw or not isinstance(raw, str | int | float) or type(raw) in self._kind.toml_types:
            return ""
        try:
            self._kind.read(str(raw))
        except ValueError:
            return ""
        marks = "without" if isinstance(raw, str) else "in"
        return f"; write it {marks} quotation marks"

    def _fail(self, below: tuple[int, ...], sentence: str) -> None:
        self.failed = True
        self._findings.error(self._origin.place(*below), sentence)
