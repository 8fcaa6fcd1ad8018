"""Parses discovery sources: a host name in an endpoint's URL, or an ``endpoints-from`` entry."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from dnslb.config.syntax.errors import describe_value
from dnslb.discovery.kubernetes.source_url import K8S, read_url
from dnslb.errors import InvalidValue
from dnslb.model.balancers.host_names import SRV, normalize_host_name
from dnslb.model.balancers.loadbalancer import ANY_ADDRESS, EndpointSource, EndpointSpec
from dnslb.model.checks.monitor import HTTP_PROTOCOLS, Monitor

SOURCES_MAX = 20
"""Maximum number of ``endpoints-from`` entries per load balancer."""
SOURCE_LENGTH_MAX = 1024
EXPECTED_SOURCE = (
    'the absolute path of a file, such as "/etc/dnslb/web.json", '
    'an SRV record, such as "srv://_http._tcp.web.example.org", '
    'or Kubernetes objects, such as "k8s://nodes?check=tcp:80"'
)
EXPECTED_NAME_SOURCE = (
    'the absolute path of a file, such as "/etc/dnslb/names.json", '
    'or Kubernetes objects, such as "k8s://shop/ingresses?check=https:443/"'
)


def read_sources(
    raw_value: object,
    plain: Mapping[str, Any],
    http: Mapping[str, Any],
    *,
    for_names: bool = False,
    **options: Any,
) -> tuple[EndpointSource, ...]:
    """Parse the value of ``endpoints-from``, or with ``for_names`` that of ``from``, into sources.

    ``plain`` and ``http`` are the `Monitor` options for TCP and HTTP checks, and ``options`` are
    the `EndpointSpec` options. Raises `InvalidValue`.
    """
    texts = raw_value if isinstance(raw_value, list) else [raw_value]
    expected_text = EXPECTED_NAME_SOURCE if for_names else EXPECTED_SOURCE
    if not texts:
        raise InvalidValue(f"expected {expected_text}, found an empty list")
    if for_names:
        for text in texts:
            if not (isinstance(text, str) and text.startswith((K8S, "/"))):
                raise InvalidValue(f"expected {expected_text}, {describe_value(text)}")
    if len(texts) > SOURCES_MAX:
        raise InvalidValue(f"expected at most {SOURCES_MAX} discovery sources, found {len(texts)}")
    sources = tuple(_read_source(text, plain, http, options, for_names=for_names) for text in texts)
    if len({source.place for source in sources}) < len(sources):
        raise InvalidValue("a discovery source is listed twice")
    return sources


def _read_source(
    text: object,
    tcp_options: Mapping[str, Any],
    http_options: Mapping[str, Any],
    endpoint_options: Mapping[str, Any],
    *,
    for_names: bool,
) -> EndpointSource:
    def template(protocol: str, path: str = "", port: int = 1) -> EndpointSpec:
        check_options = http_options if protocol in HTTP_PROTOCOLS else tcp_options
        monitor = Monitor.from_url(f"{protocol}://{ANY_ADDRESS}:{port}{path}", **check_options)
        return EndpointSpec(monitor, ANY_ADDRESS, **endpoint_options)

    if isinstance(text, str) and text.startswith(K8S):
        if len(text) > SOURCE_LENGTH_MAX:
            raise InvalidValue(f"a k8s:// URL may have at most {SOURCE_LENGTH_MAX} characters")
        source, check = read_url(text, for_names=for_names)
        endpoint = template(check.protocol, check.path, check.port)
        return EndpointSource(source.place, (replace(endpoint, priority=check.priority),))
    if isinstance(text, str) and len(text) <= SOURCE_LENGTH_MAX and text.isprintable():
        if text.startswith("/"):
            return EndpointSource(text, (template("tcp"), template("http")))
        if text.startswith(SRV):
            name, slash, path = text.removeprefix(SRV).partition("/")
            if not name:
                raise InvalidValue("srv:// needs a name, such as srv://_http._tcp.web.example.org")
            name = normalize_host_name(name)
            return EndpointSource(SRV + name, (template(_srv_protocol(name, slash), slash + path),))
    raise InvalidValue(f"expected {EXPECTED_SOURCE}, {describe_value(text)}")


def _srv_protocol(name: str, slash: str) -> str:
    """Return the health check protocol for SRV targets, based on the service name."""
    service_labels = name.split(".")[:2]
    if "_https" in service_labels:
        return "https"
    return "http" if "_http" in service_labels or slash else "tcp"
