"""Finds the region for which requests to a Route 53 endpoint must be signed."""

from functools import cache
from itertools import product
from urllib.parse import urlsplit

lazy from botocore.endpoint_provider import EndpointProvider
lazy from botocore.exceptions import EndpointResolutionError
lazy from botocore.loaders import Loader

DEFAULT_REGION = "us-east-1"


@cache
def signing_region(url: str) -> str:
    """Return the signing region that botocore's endpoint rules give for ``url``. This blocks.

    A host that the rules do not know, such as a VPC endpoint, gets the region of the endpoint with
    which it shares the longest domain, or else `DEFAULT_REGION`.
    """
    loader = Loader()
    host = urlsplit(url).hostname or ""
    partitions = loader.load_data("partitions")
    rule_set = loader.load_service_model("route53", "endpoint-rule-set-1")
    resolver = EndpointProvider(rule_set, partitions)
    regions_by_suffix = {"": DEFAULT_REGION}
    for partition, is_dual_stack in product(partitions["partitions"], (False, True)):
        for region in list(partition["regions"])[:1]:
            try:
                endpoint = resolver.resolve_endpoint(Region=region, UseDualStack=is_dual_stack)
            except EndpointResolutionError:
                continue  # This partition has no dual-stack endpoint.
            scheme = endpoint.properties.get("authSchemes", [{}])[0]
            domain = endpoint.url.partition(".")[2].removeprefix("global.")
            regions_by_suffix[f".{domain}"] = scheme.get("signingRegion", region)
    return regions_by_suffix[max(filter(host.endswith, regions_by_suffix), key=len)]
