"""Parses the ``k8s://`` URLs of ``endpoints-from``, and those that declare names in ``from``.

    k8s://nodes?check=tcp:80&selector=edge%3Dyes
    k8s://NAMESPACE/services/NAME?check=https:443/healthz&kubeconfig=/etc/dnslb/ams.yaml
    k8s://*/httproutes?check=https:443/&selector=dnslb%3Dyes

Errors never quote a whole URL or an unknown parameter's value, where a token may have been pasted.
"""

import re
from typing import Literal, NamedTuple
from urllib.parse import quote, unquote, unquote_plus

from dnslb.errors import InvalidValue
from dnslb.model.balancers.loadbalancer import PRIORITY_MAX
from dnslb.model.balancers.site_names import to_site
from dnslb.model.checks.monitor import HTTP_PORTS
from dnslb.model.sanitize_text import without_arguments
from dnslb.model.typo_hints import steering_hint, typo_hint

K8S = "k8s://"
K8S_FEATURE_NAME = "Endpoint discovery with k8s://"
type ResourceType = Literal[
    "nodes", "services", "ingresses", "gateways", "httproutes", "listenersets"
]
_NAME_SOURCE_RESOURCES: tuple[ResourceType, ...] = ("ingresses", "httproutes")
ALL_NAMESPACES = "*"
_NAMESPACED_RESOURCES: tuple[ResourceType, ...] = ("services", "ingresses", "gateways")
_QUERY_PARAMETERS = (
    "check",
    "check-address",
    "kubeconfig",
    "context",
    "site",
    "priority",
    "selector",
    "publish",
)
_URL_SYNTAX_HINT = (
    "expected k8s://nodes or k8s://NAMESPACE/RESOURCE/NAME, where RESOURCE is services, ingresses "
    "or gateways"
)
_NAME_SOURCE_SYNTAX_HINT = (
    "expected k8s://NAMESPACE/ingresses or k8s://NAMESPACE/httproutes, with * for all namespaces"
)
_CHECK_EXAMPLES = "check=tcp:80, check=http:80/ready or check=https:443/healthz"
_CHECK_PATTERN = re.compile(r"(tcp|https?)(?::([0-9]{1,5}))?(/.*)?")
NAMESPACE_PATTERN = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
_OBJECT_NAME_PATTERN = re.compile(r"[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?")
_KEY_RE = r"[A-Za-z0-9][-\w./]*"
_VAL_RE = r"[-\w.]*"
_REQUIREMENT_PATTERN = (
    rf"(! ?{_KEY_RE}|{_KEY_RE}( ?(==?|!=|<|>) ?{_VAL_RE}| (in|notin) ?\({_VAL_RE}(,{_VAL_RE})*\))?)"
)
_SELECTOR_PATTERN = re.compile(rf"{_REQUIREMENT_PATTERN}(,{_REQUIREMENT_PATTERN})*", re.ASCII)


class KubernetesSource(NamedTuple):
    """The Kubernetes objects that a discovery source reads, and how their addresses are used."""

    resource: ResourceType
    namespace: str = ""
    name: str = ""
    selector: str = ""
    """The label selector, unless one object is named; "" selects all."""
    publish: str = ""
    """Which addresses to publish: ``internal``, ``external``, or "" for the default.

    The default is a node's external address, and every address in another object's status.
    """
    checks_external_ip: bool = False
    """Whether a node is checked at its external address instead of its internal one."""
    kubeconfig: str = ""
    """The path of the kubeconfig; "" for the cluster in which dnslb runs."""
    context: str = ""
    """The kubeconfig's context; "" for the one that is current at startup."""
    site: str = ""
    """The site of all endpoints; "" takes a node's site from its zone label."""

    @property
    def declares_names(self) -> bool:
        """Whether it lists the objects of a namespace, or of all, for the names that they have."""
        return bool(self.namespace) and not self.name

    @property
    def place(self) -> str:
        """The canonical URL, under which the discovered endpoints are stored.

        It omits ``check`` and ``priority``, so that sources that differ only in them share a watch.
        """
        path = "/".join(filter(None, (self.namespace, self.resource, self.name)))
        parameters = {
            "selector": self.selector,
            "publish": self.publish,
            "check-address": "external" if self.checks_external_ip else "",
            "kubeconfig": self.kubeconfig,
            "context": self.context,
            "site": self.site,
        }
        query = "&".join(f"{key}={quote(value)}" for key, value in parameters.items() if value)
        return f"{K8S}{path}?{query}".removesuffix("?")


class SourceCheck(NamedTuple):
    """The health check and the priority of all endpoints of a source."""

    protocol: str
    port: int
    path: str
    priority: int = 0


def read_url(url: str, *, for_names: bool = False) -> tuple[KubernetesSource, SourceCheck]:
    """Parse a configured URL; ``for_names`` requires a source of names. Raises `InvalidValue`."""
    source = parse_url(url, _NAME_SOURCE_SYNTAX_HINT if for_names else _URL_SYNTAX_HINT)
    if source.declares_names != for_names:
        discover_hint = '; to discover names, list it in a table [discover."DOMAIN"]'
        hint = _NAME_SOURCE_SYNTAX_HINT if for_names else _URL_SYNTAX_HINT + discover_hint
        raise InvalidValue(f"invalid k8s:// URL: {hint}")
    parameters = _parse_query_parameters(url)
    if (check := parameters.get("check")) is None:
        advice = f"add a parameter such as {_CHECK_EXAMPLES}"
        raise InvalidValue(f"the source {source.place} has no health check; {advice}")
    priority_text = parameters.get("priority", "0")
    if not (re.fullmatch("[0-9]{1,4}", priority_text) and int(priority_text) <= PRIORITY_MAX):
        raise InvalidValue(
            f"invalid parameter priority: expected a whole number from 0 to {PRIORITY_MAX}"
        )
    return source, _parse_check(check)._replace(priority=int(priority_text))


def parse_url(url: str, syntax_hint: str = _URL_SYNTAX_HINT) -> KubernetesSource:
    """Parse a ``k8s://`` URL, ignoring its health check. Raises `InvalidValue`."""
    source = _parse_url_path(url.removeprefix(K8S).partition("?")[0], syntax_hint)
    parameters = _parse_query_parameters(url)
    for key in ("check-address",) if source.declares_names else ("selector", "check-address"):
        if key in parameters and source.resource != "nodes":
            raise InvalidValue(f"the parameter {key} applies only to k8s://nodes; remove it")
    for key in ("publish", "check-address"):
        if parameters.get(key, "external") not in ("internal", "external"):
            raise InvalidValue(f"invalid parameter {key}: expected internal or external")
    address_type = parameters.get("publish", "")
    if not parameters.get("kubeconfig", "/").startswith("/"):
        raise InvalidValue(
            "invalid parameter kubeconfig: expected an absolute path, such as /etc/dnslb/ams.yaml"
        )
    return source._replace(
        selector=_parse_selector(parameters["selector"]) if "selector" in parameters else "",
        publish="" if (source.resource, address_type) == ("nodes", "external") else address_type,
        checks_external_ip=parameters.get("check-address") == "external",
        context=parameters.get("context", ""),
        kubeconfig=parameters.get("kubeconfig", ""),
        site=to_site(parameters["site"]) if "site" in parameters else "",
    )


def _parse_url_path(path: str, syntax_hint: str) -> KubernetesSource:
    if "@" in path or ":" in path:
        raise InvalidValue(
            "a k8s:// URL cannot contain a server or credentials; to read another cluster, add "
            "the parameter kubeconfig=/PATH"
        )
    match path.removesuffix("/").split("/"):
        case ["nodes"]:
            return KubernetesSource("nodes")
        case [namespace, segment, *object_names] if len(object_names) < 2:
            resources = _NAMESPACED_RESOURCES if object_names else _NAME_SOURCE_RESOURCES
            resource = next((candidate for candidate in resources if candidate == segment), None)
            if resource is None:
                hint = typo_hint(segment.lower(), resources)
                raise InvalidValue(f"invalid k8s:// URL: {syntax_hint}{hint}")
            if object_names or namespace != ALL_NAMESPACES:
                _validate_name("namespace", namespace, NAMESPACE_PATTERN)
            for name in object_names:
                _validate_name("object name", name, _OBJECT_NAME_PATTERN)
            return KubernetesSource(resource, namespace, "".join(object_names))
        case _:
            raise InvalidValue(f"invalid k8s:// URL: {syntax_hint}")


def _validate_name(description: str, text: str, pattern: re.Pattern[str]) -> None:
    if not pattern.fullmatch(text):
        raise InvalidValue(
            f"invalid {description} {without_arguments(text)[:80]!r} in a k8s:// URL: "
            "expected a Kubernetes name of lower-case letters, digits and hyphens"
        )


def _parse_query_parameters(url: str) -> dict[str, str]:
    parameters: dict[str, str] = {}
    for pair in filter(None, url.partition("?")[2].split("&")):
        key, _, text = pair.partition("=")
        if key not in _QUERY_PARAMETERS:
            hint = steering_hint(key) or typo_hint(key.lower(), _QUERY_PARAMETERS)
            hint = hint or f"; expected {', '.join(_QUERY_PARAMETERS)}"
            raise InvalidValue(f"unknown parameter {key[:20]!r} in a k8s:// URL{hint}")
        if key in parameters:
            raise InvalidValue(f"the parameter {key} appears twice in a k8s:// URL")
        # Decode "+" as a space only in the selector; a file or URL path may contain a real "+".
        parameters[key] = (unquote_plus if key == "selector" else unquote)(text).strip()
        if not (parameters[key] and parameters[key].isprintable()):
            raise InvalidValue(f"the parameter {key} in a k8s:// URL is empty or not printable")
    return parameters


def _parse_selector(text: str) -> str:
    selector = re.sub(r" ?, ?|\( | \)", lambda match: match[0].strip(), " ".join(text.split()))
    if not _SELECTOR_PATTERN.fullmatch(selector):
        raise InvalidValue(
            f"invalid label selector {text[:80]!r}: expected the syntax of kubectl get nodes -l, "
            "such as selector=edge=yes,pool!=spot"
        )
    return selector


def _parse_check(text: str) -> SourceCheck:
    if match := _CHECK_PATTERN.fullmatch(text):
        protocol = match[1]
        path = match[3] or ""
        port = int(match[2] or next((p for name, p in HTTP_PORTS.items() if name == protocol), 0))
        if 0 < port <= 65535 and not (path and protocol == "tcp"):
            return SourceCheck(protocol, port, path)
    raise InvalidValue(
        f"invalid check {without_arguments(text)[:80]!r} in a k8s:// URL: expected tcp, http or "
        f"https and a port, such as {_CHECK_EXAMPLES}"
    )
