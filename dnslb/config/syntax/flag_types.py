"""Defines `Flag`, the declaration of a setting, and the value types that a setting can have.

Every type parses text. TOML values are converted to text first, so a value means the same in a
flag, an environment variable and the file.
"""

import re
import shlex
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from ipaddress import ip_network
from pathlib import Path
from typing import Any, NamedTuple, cast, overload
from urllib.parse import urlsplit

from dnslb.api.host_port import split_host_port
from dnslb.api.text import join_words
from dnslb.config.syntax.errors import Origin, ProblemCollector, describe_value
from dnslb.config.syntax.toml import FromFile
from dnslb.config.syntax.value_parsing import (
    EXPECTED_DURATION,
    EXPECTED_PERCENTAGE,
    is_world_readable,
    parse_duration,
    parse_percentage,
    read_secret,
    world_readable_warning,
)
from dnslb.errors import InvalidValue
from dnslb.model.balancers.endpoint_input_parsing import normalize_url, parse_address
from dnslb.model.checks.monitor import Monitor
from dnslb.model.durations import format_duration
from dnslb.model.fingerprint import fingerprint_fields
from dnslb.model.names import to_name

LIST_LENGTH_MAX = 1000
TEXT_LENGTH_MAX = 4096
NAME_LENGTH_MAX = 255
_UNICODE_SPACE = r"[\u00a0\u1680\u2000-\u200a\u202f\u205f\u3000]"
_BOOL_BY_SPELLING = {  # the spellings that Go's strconv.ParseBool accepts
    **dict.fromkeys(("1", "t", "T", "true", "TRUE", "True"), True),
    **dict.fromkeys(("0", "f", "F", "false", "FALSE", "False"), False),
}
_HOST = re.compile(r"(?=.{1,253}\Z)[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?(\.[A-Za-z0-9_-]+)*\.?")


class SensitiveValueError(InvalidValue):
    """An invalid value that the error message must not quote, because it may contain a secret."""


class Address(NamedTuple):
    """A host (name or IP address without brackets) and a port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def fingerprint(self) -> str:
        """Return the text that `Config.destination_digest` hashes; see
        `dnslb.model.fingerprint`.
        """
        return fingerprint_fields("Address", {"host": self.host, "port": self.port})


@dataclass(frozen=True, slots=True)
class ValueKind[T]:
    """The type of a setting's value: how to parse it and how to describe it."""

    placeholder: str
    """The placeholder for the value in the help, such as ``PATH``."""
    expected: str
    """The description of a valid value, which follows "expected" in errors."""
    read: Callable[[str], Any]
    """The parser. It raises `InvalidValue` with a custom message, or another ValueError to report
    ``expected``.
    """
    toml_types: tuple[type, ...] = (str,)
    """The Python types that the value may have in TOML."""
    split: Callable[[str], list[str]] | None = None
    """For a list, the function that splits text into the items passed to ``read``."""
    is_switch: bool = False
    is_secret: bool = False
    is_table: bool = False
    """Whether the items have the form ``name=value`` and may be written as a TOML table."""
    choices: tuple[str, ...] = ()
    """All valid values, if they are a few fixed words. Shell completion offers them."""
    keeps_whitespace: bool = False
    """Whether leading and trailing whitespace is part of the value."""
    items_max: int = LIST_LENGTH_MAX
    """For a list, the greatest number of items."""

    def with_placeholder(self, placeholder: str) -> ValueKind[T]:
        """Return a copy of this type with a different placeholder in the help."""
        return replace(self, placeholder=placeholder)


def _split_commas(text: str) -> list[str]:
    return [item.strip() for item in text.split(",")]


def list_of[T](
    kind: ValueKind[T],
    split: Callable[[str], list[str]] = _split_commas,
    items_max: int = LIST_LENGTH_MAX,
) -> ValueKind[tuple[T, ...]]:
    """Return the type of a list of ``kind`` values.

    It is an array in TOML. Elsewhere, the flag is repeated or its text is divided by ``split``.
    """
    return replace(kind, split=split, items_max=items_max)  # type: ignore[return-value]


def repeated[T](kind: ValueKind[T]) -> ValueKind[tuple[T, ...]]:
    """Return the type of a list that is given only by repeating the flag, without separators."""
    return list_of(kind, lambda text: [text])


def _parse_boolean(text: str) -> bool:
    if (value := _BOOL_BY_SPELLING.get(text)) is None:
        raise ValueError
    return value


def _parse_on_off(text: str) -> bool:
    return _parse_boolean({"on": "true", "off": "false"}.get(text, text))


SWITCH: ValueKind[bool] = ValueKind("", "true or false", _parse_boolean, (bool,), is_switch=True)
ON_OFF: ValueKind[bool] = ValueKind("on|off", "on or off", _parse_on_off, (bool, str))
SECRET: ValueKind[Any] = ValueKind(
    "SECRET", "a string, env:NAME or file:PATH", lambda text: text, is_secret=True
)


def choice(*choices: str, explain_other: Callable[[str], None] | None = None) -> ValueKind[str]:
    """Return the kind of a setting that takes one of these words.

    ``explain_other`` gets any other word, and may raise `InvalidValue` with specific advice.
    """

    def parse(text: str) -> str:
        if text not in choices:
            if explain_other is not None:
                explain_other(text)
            raise ValueError
        return text

    return ValueKind("|".join(choices), join_words(choices, "or"), parse, choices=choices)


def integer(minimum: int, maximum: int, unit: str = "") -> ValueKind[int]:
    def parse(text: str) -> int:
        if not re.fullmatch(r"-?[0-9]{1,18}", text) or not minimum <= int(text) <= maximum:
            raise ValueError
        return int(text)

    description = f"a whole number of {unit}" if unit else "a whole number"
    return ValueKind("N", f"{description} from {minimum} to {maximum}", parse, (int,))


def duration(min_s: float, max_s: float) -> ValueKind[float]:
    bounds = f"from {format_duration(min_s)} to {format_duration(max_s)}"

    def parse(text: str) -> float:
        if not min_s <= (seconds := parse_duration(text)) <= max_s:
            raise InvalidValue(f"expected a duration {bounds}")
        return seconds

    return ValueKind("D", f"{EXPECTED_DURATION}, {bounds}", parse, (int, float, str))


def whole_seconds_kind(min_s: int, max_s: int) -> ValueKind[int]:
    """Return the kind of a duration without fractions of a second, such as a TTL."""

    def parse(text: str) -> int:
        try:
            seconds = round(parse_duration(text), 6)  # Round, because "1.1h" is inexact as a float.
        except InvalidValue as error:
            raise ValueError from error
        if not min_s <= seconds <= max_s or seconds % 1:
            raise ValueError
        return int(seconds)

    description = f'whole seconds from {min_s} to {max_s}, such as 60, "30s" or "5m"'
    return ValueKind("D", description, parse, (int, str))


PERCENTAGE: ValueKind[float] = ValueKind("N%", EXPECTED_PERCENTAGE, parse_percentage)


def count_or_percentage_kind(minimum: int, maximum: int) -> ValueKind[int | float]:
    """Return the type of a count (parsed as int) or a percentage (float, even for 0% and 100%)."""
    count_kind = integer(minimum, maximum)

    def parse(text: str) -> int | float:
        return parse_percentage(text) if text.endswith("%") else count_kind.read(text)

    return ValueKind("N|N%", f"{count_kind.expected}, or {EXPECTED_PERCENTAGE}", parse, (int, str))


def text_matching(pattern: str, expected: str, metavar: str, forbidden: str = "") -> ValueKind[str]:
    """Return the type of a string that fully matches ``pattern`` and is not ``forbidden``."""
    regex = re.compile(pattern)

    def parse(text: str) -> str:
        if text == forbidden or not regex.fullmatch(text):
            raise ValueError
        return text

    return ValueKind(metavar, expected, parse)


def _require_printable(text: str, length_max: int = TEXT_LENGTH_MAX) -> str:
    if len(text) > length_max:
        raise InvalidValue(f"expected at most {length_max} characters instead of {len(text)}")
    if not text.isprintable():
        raise ValueError
    return text


def page_text(length_max: int) -> ValueKind[str]:
    """Return the kind of a text from a web page, which may have spaces such as a no-break one."""

    def parse(text: str) -> str:
        _require_printable(re.sub(_UNICODE_SPACE, " ", text), length_max)
        return text

    return ValueKind("TEXT", "printable text", parse)


def _validate_command(text: str) -> str:
    if not shlex.split(_require_printable(text)):
        raise ValueError
    return text


def _parse_path(text: str) -> Path:
    # Bytes that the locale cannot decode become surrogates: unprintable, but valid in a path.
    if not text.isascii() and any("\ud800" <= c <= "\udfff" for c in text):
        text.encode(errors="surrogateescape")
    elif not text.isprintable():
        raise ValueError
    if len(text) > TEXT_LENGTH_MAX or "\0" in text:
        raise ValueError
    return Path(text)


TEXT: ValueKind[str] = ValueKind("TEXT", "printable text", _require_printable)
COMMAND: ValueKind[str] = ValueKind("TEXT", "a command and its arguments", _validate_command)
PATH: ValueKind[Path] = ValueKind("PATH", "a path", _parse_path)


def _parse_ip_address(text: str) -> str:
    try:
        return parse_address(text)
    except InvalidValue:
        raise ValueError from None


def _parse_network(text: str) -> str:
    if "%" in text:
        raise ValueError
    return str(ip_network(text))


NETWORK: ValueKind[str] = ValueKind("CIDR", "a network such as 192.0.2.0/24", _parse_network)


def _parse_host(text: str) -> str:
    text = text.strip()
    if not text.isascii():
        text = to_name(text)
    try:
        return _parse_ip_address(text.removeprefix("[").removesuffix("]"))
    except ValueError:
        # Reject a malformed IP address, which would otherwise be looked up as a host name.
        if not _HOST.fullmatch(text) or re.fullmatch(r"[0-9.]+", text):
            raise
        # With a trailing dot, resolvers look up localhost in DNS instead of /etc/hosts.
        return "localhost" if text.lower() == "localhost." else text.lower()


def _host_header(text: str) -> str:
    if not text.isascii():
        host, colon, port = text.partition(":")
        text = f"{to_name(host)}{colon}{port}"
    if not re.fullmatch(r"[\x21-\x7e]{1,255}", text):
        raise ValueError
    return text


def _parse_listen_host(text: str) -> str:
    if re.fullmatch(r"([\w.-]{0,253}|\[[0-9A-Fa-f:.]{2,45}\]):[0-9]{1,5}", text):
        raise InvalidValue(f"{text!r} includes a port; give only the host, and set port separately")
    return _parse_host(text)


HOST_HEADER: ValueKind[str] = ValueKind("HOST", "a host name, or host name:port", _host_header)
HOST: ValueKind[str] = ValueKind("HOST", "an IP address or a host name", _parse_host)
LISTEN_HOST: ValueKind[str] = replace(HOST, read=_parse_listen_host)


def host_port(default_port: int | None = None) -> ValueKind[Address]:
    """Return the type of a ``host:port`` value. The port is optional if ``default_port`` is set."""

    def read(text: str) -> Address:
        text = text.strip()
        host, port = split_host_port(text)
        if port is None and default_port is not None:
            return Address(_parse_host(text), default_port)
        if port is None or not re.fullmatch("[0-9]{1,5}", port) or int(port) > 65535:
            raise ValueError
        parse_host = _parse_ip_address if text.startswith("[") else _parse_host
        return Address(parse_host(host), int(port))

    if default_port is None:
        return ValueKind("HOST:PORT", "host:port, such as 192.0.2.1:443 or [2001:db8::1]:443", read)
    return ValueKind("HOST[:PORT]", f"a host or host:port (default port {default_port})", read)


def _parse_address_move(text: str) -> tuple[Address, Address]:
    old_address, separator, new_address = text.partition("=")
    if not separator:
        raise ValueError
    parse_host_port = host_port().read
    return parse_host_port(old_address.strip()), parse_host_port(new_address.strip())


ADDRESS_MOVE: ValueKind[tuple[Address, Address]] = ValueKind(
    "OLD=NEW", "OLD=NEW, each as host:port", _parse_address_move
)


def _parse_http_url(text: str) -> str:
    if "@" in text:
        advice = "set the user name and password with their own flags"
        raise SensitiveValueError(f"expected a URL without credentials; {advice}")
    text = text.strip()
    scheme, colon, remainder = text.partition(":")
    text = f"{scheme.lower()}{colon}{remainder}"
    if len(text) > TEXT_LENGTH_MAX or not re.fullmatch(r"https?://[\x21-\x7e]+", text):
        raise ValueError
    url_parts = urlsplit(text)
    if not url_parts.hostname or url_parts.query or url_parts.fragment or url_parts.port == 0:
        raise ValueError
    _parse_host(url_parts.hostname)
    return text.rstrip("/")


URL: ValueKind[str] = ValueKind("URL", "a URL such as https://HOST:PORT", _parse_http_url)


def _parse_anchor(text: str) -> Monitor:
    if "://" not in text:
        raise ValueError
    return Monitor.from_url(normalize_url(text.strip()))


ANCHOR: ValueKind[Monitor] = ValueKind("URL", "a URL such as tcp://192.0.2.1:53", _parse_anchor)


def split_lb_items(text: str) -> list[str]:
    # Commas separate endpoints, so load balancers are separated by semicolons or whitespace.
    return [item for item in re.split(r"[;\s]+", re.sub(r"\s*+([,=])\s*+", r"\1", text)) if item]


NAME = text_matching(
    r"[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?",
    "1 to 63 letters, digits, '-', '_' or '.', with a letter or digit at each end",
    "NAME",
)


def _parse_member(text: str) -> tuple[str, Address]:
    name, separator, address = text.partition("=")
    if not separator:
        raise ValueError
    return NAME.read(name.strip()), host_port().read(address)


MEMBER: ValueKind[tuple[str, Address]] = ValueKind(
    "ID=HOST:PORT", "ID=HOST:PORT of a member", _parse_member
)
# "monitors" is reserved: healthd stores the monitor list under that key, next to the agents' keys.
AGENT_NAME = text_matching(
    r"[A-Za-z0-9]([A-Za-z0-9._-]{0,251}[A-Za-z0-9])?",
    "an agent name (letters, digits, '-', '_' or '.'; \"monitors\" is reserved)",
    "NAME",
    forbidden="monitors",
)
_LABEL = r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
K8S_LABEL = text_matching(_LABEL, "a Kubernetes name without dots", "NAME")
K8S_NAME = text_matching(rf"(?=.{{1,253}}$){_LABEL}(\.{_LABEL})*", "a Kubernetes name", "NAME")
CLASS_NAME = text_matching(r"[A-Za-z_]\w*(\.[A-Za-z_]\w*)+", "a dotted class name", "CLASS")
LB_ITEM: ValueKind[str] = ValueKind("NAME=URL,...", "name=url,url,...", lambda text: text)


def table_of(placeholder: str, expected: str, parse: Callable[[str], Any]) -> ValueKind[Any]:
    """Return the type of a list of ``name=value`` items, which may be written as a TOML table."""
    return replace(list_of(ValueKind(placeholder, expected, parse)), is_table=True)


def _parse_zone_and_path(text: str) -> tuple[str, Path]:
    zone, separator, path = text.partition("=")
    if not separator or not path.strip():
        raise ValueError
    return to_name(zone.strip()), _parse_path(path.strip())


ZONE_FILES: ValueKind[Any] = table_of(
    "ZONE=FILE,...",
    'zones and their files, such as { "example.org" = "/etc/bind/db.example.org" }',
    _parse_zone_and_path,
)


def _parse_cloudflare_zone(text: str) -> tuple[str, str]:
    zone, _, zone_id = (part.strip().lower() for part in text.partition("="))
    if len(zone_id) != 32 or zone_id.strip("0123456789abcdef"):
        raise ValueError
    return to_name(zone), zone_id


CLOUDFLARE_ZONES: ValueKind[Any] = table_of(
    "ZONE=ID,...",
    'zones and their ids of 32 hexadecimal digits, such as { "example.org" = "023e..." }',
    _parse_cloudflare_zone,
)


def _parse_route53_zone(text: str) -> tuple[str, str]:
    zone, _, zone_id = (part.strip() for part in text.partition("="))
    # The AWS CLI prints ids with this prefix.
    zone_id = zone_id.removeprefix("/hostedzone/")
    if not re.fullmatch("[A-Z0-9]{1,32}", zone_id):
        raise ValueError
    return to_name(zone), zone_id


ROUTE53_ZONES: ValueKind[Any] = table_of(
    "ZONE=ID,...",
    'zones and their hosted zone ids, such as { "example.org" = "Z0123456789ABC" }',
    _parse_route53_zone,
)
VERIFY_OFF = Address("off", 53)
VERIFY_AUTHORITATIVE = Address("authoritative", 53)
VERIFY_SERVER: ValueKind[Address] = ValueKind("HOST,...|off", HOST.expected, host_port(53).read)


type Requirement = tuple[str, str]
"""The name of a flag and the value that it must have, where "" means any value."""


@dataclass(eq=False)
class Flag[T]:
    """The declaration of one setting, as a field of a configuration class.

    It is a descriptor: ``Config.port`` is the flag, and ``config.port`` is its value. A class whose
    settings apply only when another flag is set, such as ``--election raft``, names that flag in
    its ``needs`` attribute.
    """

    name: str
    kind: ValueKind[Any]
    default: T | None
    """The default value. None may also mean required or computed at load time; see
    ``shown_default``.
    """
    help: str
    """The help text."""
    shown_default: str = ""
    """The default as the help describes it, if it is not simply ``default``."""
    live: bool = False
    """Whether a reload applies a change. Otherwise a change requires a restart."""
    toml_key: str | None = None
    """The TOML key if it differs from the name, or "" if the setting is not allowed in a file."""
    is_provider_scoped: bool = False
    """Whether each [provider.NAME] table sets this flag separately, even though the flag applies to
    every type of provider.
    """
    field_name: str = field(default="", init=False)
    owner: type = field(default=object, init=False)
    requirement: Requirement | None = field(default=None, init=False)
    """The setting that must be present for this one to take effect."""

    def __set_name__(self, owner: type, name: str) -> None:
        self.field_name = name
        self.owner = owner
        requirement: Requirement | None = getattr(owner, "needs", None)
        self.requirement = requirement if requirement and requirement[0] != self.name else None

    @overload
    def __get__(self, config: None, owner: type) -> Flag[T]: ...
    @overload
    def __get__(self, config: object, owner: type) -> T: ...
    def __get__(self, config: object, owner: type) -> object:
        return self if config is None else vars(config)[self.field_name]

    def __set__(self, config: object, value: T) -> None:
        # When the field is omitted, the dataclass passes the descriptor itself as the default.
        is_given = cast("object", value) is not self
        vars(config)[self.field_name] = value if is_given else self.default

    @property
    def is_per_provider(self) -> bool:
        """Whether each provider has its own value of this setting, if there are several."""
        needs_provider = self.requirement is not None and self.requirement[0] == "provider"
        return self.is_provider_scoped or needs_provider

    @property
    def env_variable(self) -> str:
        """The name of the environment variable for this flag."""
        return self.name.upper().replace("-", "_")

    @property
    def key(self) -> str:
        """The TOML key for this flag, or "" if it has none."""
        return self.name if self.toml_key is None else self.toml_key


def flags_of(section_class: type) -> list[Flag[Any]]:
    """Return the flags of a configuration class in declaration order."""
    return [value for value in vars(section_class).values() if isinstance(value, Flag)]


def _flatten_table(table: dict[str, object]) -> list[object]:
    """Flatten a TOML table into ``name=value`` strings.

    TOML parses an unquoted name with dots as nested tables, so their keys are joined again.
    """
    pairs: list[object] = []
    stack = [("", table)]
    while stack:
        prefix, subtable = stack.pop()
        for key, value in subtable.items():
            name = f"{prefix}{key}"
            if isinstance(value, dict) and len(name) < NAME_LENGTH_MAX:
                stack.append((f"{name}.", value))
            else:
                pairs.append(f"{name}={value}" if isinstance(value, str) else value)
    return pairs


@dataclass(slots=True)
class ValueReader:
    """Parses the raw value of one setting according to its `ValueKind`, and records any errors.

    No error message quotes the value of a secret.
    """

    _kind: ValueKind[Any]
    _origin: Origin
    _problems: ProblemCollector
    _environ: Mapping[str, str] = field(repr=False)
    has_failed: bool = False

    def read(self, raw_values: tuple[object, ...]) -> object:
        if self._kind.split is None:
            return self._read_item(raw_values[-1])
        items = [item for text in raw_values for item in self._split_items(text)]
        if len(items) > self._kind.items_max:
            self._fail((), f"has {len(items)} entries; the limit is {self._kind.items_max}")
            return ()
        has_indexes = isinstance(raw_values[0], list)
        return tuple(
            self._read_item(item, (i,) if has_indexes else ()) for i, item in enumerate(items)
        )

    def _split_items(self, raw_value: object) -> list[object]:
        if isinstance(raw_value, list):
            return raw_value
        if isinstance(raw_value, dict) and self._kind.is_table:
            return _flatten_table(raw_value)
        if isinstance(raw_value, str) and self._kind.split is not None:
            return [*self._kind.split(raw_value)] or [""]
        self._fail((), f"expected a list, {describe_value(raw_value)}")
        return []

    def _read_item(self, raw: object, path: tuple[int, ...] = ()) -> object:
        secret_detail = "found an invalid value (not shown, because it is a secret)"
        detail = secret_detail if self._kind.is_secret and raw else describe_value(raw)
        text = self._to_text(raw)
        if not text:
            self._fail(path, f"expected {self._kind.expected}, {detail}{self._quoting_hint(raw)}")
            return None
        try:
            if self._kind.is_secret:
                secret = read_secret(text, self._environ)
                self._warn_if_world_readable(text)
                return secret
            return self._kind.read(text)
        except SensitiveValueError as error:
            self._fail(path, str(error))
        except InvalidValue as error:
            omits_detail = self._kind.is_secret or repr(text) in str(error)
            self._fail(path, str(error) if omits_detail else f"{error}, {detail}")
        except ValueError:
            self._fail(path, f"expected {self._kind.expected}, {detail}")
        return None

    def _warn_if_world_readable(self, text: str) -> None:
        """Warn if the file that holds the secret is world-readable."""
        if text.startswith("file:"):
            if is_world_readable(path := Path(text.removeprefix("file:"))):
                self._problems.warn(self._origin.where(), world_readable_warning(path))
        elif (
            isinstance(self._origin, FromFile)
            and not text.startswith("env:")
            and is_world_readable(Path(self._origin.file_name))
        ):
            self._problems.warn_once(
                self._origin.where(),
                "this value may be a secret, but the configuration file is world-readable; "
                "restrict the file with chmod o-r",
            )

    def _to_text(self, value: object) -> str | None:
        """Convert a raw value to text, or return None if it has the wrong TOML type."""
        if isinstance(self._origin, FromFile) and type(value) not in self._kind.toml_types:
            return None
        if isinstance(value, bool):
            return "true" if value else "false"
        if isinstance(value, int):
            return str(value) if value.bit_length() < 64 else None
        if isinstance(value, str):
            return value if self._kind.is_secret or self._kind.keeps_whitespace else value.strip()
        return repr(value)

    def _quoting_hint(self, raw: object) -> str:
        """Return a hint if the TOML value would be valid with quotes added or removed; otherwise
        "".
        """
        if not raw or not isinstance(raw, str | int | float) or type(raw) in self._kind.toml_types:
            return ""
        try:
            self._kind.read(str(raw))
        except ValueError:
            return ""
        preposition = "without" if isinstance(raw, str) else "in"
        return f"; write it {preposition} quotation marks"

    def _fail(self, subpath: tuple[int, ...], message: str) -> None:
        self.has_failed = True
        self._problems.error(self._origin.where(*subpath), message)
