"""Parsing of the ``k8s://`` URLs in ``endpoints-from``."""

import pytest

from dnslb.config.tables.cname import find_errors
from dnslb.config.tables.endpoint_sources import read_sources
from dnslb.discovery.kubernetes.source_url import KubernetesSource, parse_url, read_url
from dnslb.errors import InvalidValue

SECRET = "eyJhbGciOiJSUzI1NiJ9"


@pytest.mark.parametrize(
    ("url", "expected_source", "monitor"),
    [
        (
            "k8s://nodes?selector=edge%3Dyes&check=tcp:80",
            KubernetesSource("nodes", selector="edge=yes"),
            "tcp://0.0.0.0:80",
        ),
        (
            "k8s://nodes/?check=http/ready%3Ffull=1&selector=a.io/b+in+(x, y), !c&publish=internal",
            KubernetesSource("nodes", selector="a.io/b in (x,y),!c", publish="internal"),
            "http://0.0.0.0:80/ready?full=1",
        ),
        (
            "k8s://shop/gateways/front?check=https:443/healthz&kubeconfig=/a+b%26.yaml&site=AMS",
            KubernetesSource("gateways", "shop", "front", kubeconfig="/a+b&.yaml", site="ams"),
            "https://0.0.0.0:443/healthz",
        ),
        (
            "k8s://nodes?check=tcp:1&check-address=external&context=arn:aws:eks/a@b",
            KubernetesSource("nodes", checks_external_ip=True, context="arn:aws:eks/a@b"),
            "tcp://0.0.0.0:1",
        ),
        (
            "k8s://shop/ingresses/a?check=tcp:1&publish=external",
            KubernetesSource("ingresses", "shop", "a", publish="external"),
            "tcp://0.0.0.0:1",
        ),
        (
            "k8s://nodes/services/a.b?check=tcp:1",
            KubernetesSource("services", "nodes", "a.b"),
            "tcp://0.0.0.0:1",
        ),
    ],
)
def test_url_gives_the_objects_and_the_check(
    url: str, expected_source: KubernetesSource, monitor: str
) -> None:
    (parsed_source,) = read_sources(url, {}, {})
    assert parse_url(parsed_source.place) == expected_source
    assert [template.monitor.secret_url for template in parsed_source.patterns] == [monitor]


def test_priority_applies_to_the_endpoints_and_keeps_what_was_discovered() -> None:
    (source,) = read_sources("k8s://nodes?check=tcp:80&priority=2", {}, {})
    assert (source.place, source.patterns[0].priority) == ("k8s://nodes", 2)


def test_spelling_and_check_do_not_change_which_watch_a_source_uses() -> None:
    queries = ("selector=edge=yes&check=tcp:80", "check=https&publish=external&selector=edge%3dyes")
    source_keys = {read_url(f"k8s://nodes?{query}")[0].place for query in queries}
    assert source_keys == {"k8s://nodes?selector=edge%3Dyes"}


@pytest.mark.parametrize(
    ("url", "error"),
    [
        ("", "expected k8s://nodes or k8s://NAMESPACE/RESOURCE/NAME"),
        ("services/front?check=tcp:80", "expected k8s://nodes or"),
        ("shop/service/front?check=tcp:80", "did you mean services?"),
        ("Shop/services/front?check=tcp:80", "invalid namespace 'Shop'"),
        ("shop/services/..?check=tcp:80", "invalid object name '..'"),
        ("nodes", "has no health check; add a parameter such as check=tcp:80"),
        ("nodes?check=tcp", "invalid check 'tcp'"),
        ("nodes?check=tcp:0", "invalid check"),
        ("nodes?check=tcp:65536", "invalid check"),
        ("nodes?check=tcp:80/path", "invalid check"),
        ("nodes?check=exec:1/bin/true", "expected tcp, http or https"),
        ("nodes?check=tcp:80&check=tcp:81", "check appears twice"),
        ("nodes?check=tcp:80&selecter=a", "did you mean selector?"),
        ("nodes?check=tcp:80&selector=", "selector in a k8s:// URL is empty"),
        ("nodes?check=tcp:80&selector=edge:yes", "invalid label selector 'edge:yes'"),
        ("nodes?check=tcp:80&selector=a=b&c=d", "unknown parameter 'c'"),
        ("nodes?check=tcp:80&Weight=3", "see docs/guides/weights-and-geo.md"),
        ("nodes?check=tcp:80&priority=-1", "whole number from 0 to 1000"),
        ("nodes?check=tcp:80&priority=1001", "whole number from 0 to 1000"),
        ("nodes?check=tcp:80&check-address=10.0.0.1", "expected internal or external"),
        ("shop/services/a?check=tcp:80&check-address=external", "applies only to k8s://nodes"),
        ("nodes?check=tcp:80&publish=both", "expected internal or external"),
        ("nodes?check=tcp:80&kubeconfig=~/.kube/config", "expected an absolute path"),
        ("nodes?check=tcp:80&kubeconfig=/a%00", "not printable"),
        ("nodes?check=tcp:80&site=a/b", "invalid site name"),
        ("shop/services/front?check=tcp:80&selector=a", "applies only to k8s://nodes"),
        (f"nodes?check=tcp:80&token={SECRET}", "unknown parameter 'token'"),
        (f"admin:{SECRET}@api.example/nodes?check=tcp:80", "cannot contain a server"),
        (f"nodes?check=tcp:80&token={SECRET * 60}", "at most 1024 characters"),
    ],
)
def test_invalid_url_is_refused_with_its_reason_and_without_a_secret(url: str, error: str) -> None:
    with pytest.raises(InvalidValue) as exc_info:
        read_sources(f"k8s://{url}", {}, {})
    assert error in str(exc_info.value)
    assert SECRET not in str(exc_info.value)


def test_cname_accepts_objects_with_host_names_but_not_nodes() -> None:
    def cname_errors(url: str) -> list[str]:
        return [text for _, text in find_errors("www.example.org", {"endpoints-from": [url]}, ())]

    assert cname_errors("k8s://nodes/services/front?check=tcp:80") == []
    (error,) = cname_errors("k8s://nodes?check=tcp:80")
    assert "provides only IP addresses, but a CNAME needs a host name" in error
