"""Recognizes the lines of ``[lb]`` that do not define the load balancer that they seem to."""

from collections.abc import Container, Iterator
from itertools import starmap
from typing import NamedTuple

from dnslb.config.syntax.toml_values import toml_value
from dnslb.config.tables.endpoint_advice import entry_text
from dnslb.config.tables.foreign_keys import endpoint_setting_hint, is_foreign_lb_key
from dnslb.config.tables.server_references import FAMILIES
from dnslb.config.tables.table_keys import ALL_LB_KEYS, ENDPOINT_KEYS
from dnslb.model.names import is_ip_address
from dnslb.model.typo_hints import typo_hint

DNS_LABELS_MAX = 127
_SPLIT_HORIZON_ADVICE = (
    "For split-horizon DNS, move each provider's keys into its own table, such as "
    '[provider.inside] with type = "bind" and [provider.outside] with type = "cloudflare". '
    "Then give each endpoint its address at the providers that publish it, as in "
    '{ monitor = "tcp://10.0.0.1:443", address = { inside = "10.0.0.1", outside = "192.0.2.1" } }; '
    'see "One zone at several providers" in docs/reference/configuration.md'
)


class UnquotedName(NamedTuple):
    """A DNS name that lacks quotes, and that TOML has therefore parsed as nested tables."""

    labels: tuple[str, ...]
    value: object

    @property
    def error(self) -> str:
        name = toml_value(".".join(self.labels))
        if isinstance(self.value, dict):
            correction = f"[lb.{name}]"
        else:
            correction = f"{name} = [{entry_text(self.value) or '...'}]"
        return f"a name that contains dots must be quoted: write {correction}"


def find_unquoted_names(key: str, lb_value: object) -> list[UnquotedName]:
    """Find DNS names that lack quotes, as in ``www.example.org = [...]``."""
    if "." in key:
        return []
    unquoted_names = []
    # Beside a load balancer's keys, a string is more likely the value of an unknown key.
    has_lb_keys = isinstance(lb_value, dict) and any(
        _is_lb_key(label, child) or _is_endpoints_typo(label) for label, child in lb_value.items()
    )
    stack: list[tuple[tuple[str, ...], object]] = [((key,), lb_value)]
    while stack:
        path, table = stack.pop()
        if not isinstance(table, dict) or len(path) > DNS_LABELS_MAX:
            continue
        for label, child in table.items():
            if _is_lb_key(label, child) or _is_endpoints_typo(label):
                continue
            is_lb_table = isinstance(child, dict) and any(starmap(_is_lb_key, child.items()))
            is_endpoint = isinstance(child, str) and not has_lb_keys
            if is_lb_table or is_endpoint or isinstance(child, list):
                unquoted_names.append(UnquotedName((*path, label), child))
            else:
                stack.append(((*path, label), child))
    return unquoted_names


def _is_lb_key(key: str, value: object) -> bool:
    """Return whether ``key`` is meant as a load balancer's key, not as a label of its name."""
    return key in ALL_LB_KEYS or (key == "servers" and isinstance(value, list))


def _is_endpoints_typo(key: str) -> bool:
    return bool(typo_hint(key, ("endpoints",)))


def table_array_error(key: str, lb_value: object) -> str:
    """Return an error if ``[[lb.NAME]]``, an endpoint, is used as a name's table; or ""."""
    if not isinstance(lb_value, list):
        return ""
    tables = [entry for entry in lb_value if isinstance(entry, dict)]
    has_provider = any("provider" in table for table in tables)
    if not has_provider and not any("endpoints" in table for table in tables):
        return ""
    header = f"[lb.{toml_value(key)}]"
    message = f"a name has one table for all its endpoints; write {header}, with single brackets"
    if has_provider or len(tables) > 1:
        return f"{message}. {_SPLIT_HORIZON_ADVICE}"
    return message


def key_as_name_warning(key: str, endpoints: object) -> str:
    """Return a warning if a load balancer's name was probably meant as a key; or ""."""
    if "." in key or not (key in (*ALL_LB_KEYS, *ENDPOINT_KEYS) or is_foreign_lb_key(key)):
        return ""
    hint = endpoint_setting_hint(key, {key: endpoints})
    return f'this defines a load balancer for the DNS name "{key}", and changes no other name' + (
        hint or '; a name\'s keys belong in its own table, [lb."NAME"]'
    )


def find_names_as_endpoints(
    name: str, endpoints: list[object], lb_names: Container[str]
) -> Iterator[tuple[int, str]]:
    """Yield the position and the error of each endpoint that is another load balancer's name."""
    for position, entry in enumerate(endpoints):
        text = entry.get("address") if isinstance(entry, dict) else entry
        target = comparable_name(text) if isinstance(text, str) else ""
        if target == name or target not in lb_names or _may_be_server(target):
            continue
        advice = "list its servers here instead"
        # A name with another load balancer below it is usually an apex, which cannot be a CNAME.
        if len(endpoints) == 1 and not target.endswith(f".{name}"):
            advice = (
                f"to follow it, remove this load balancer, and add the plain record {name}. CNAME "
                f"{target}. to the zone. At a zone's apex, {advice}"
            )
        yield position, f"{target} is a load balancer, not a server; {advice}"


def _may_be_server(text: str) -> bool:
    return "." not in text or text.rpartition(".")[2] in FAMILIES or is_ip_address(text)


def comparable_name(text: str) -> str:
    """Return a DNS name, which has not been validated, in lower case and without a final dot."""
    return text.lower().removesuffix(".")
