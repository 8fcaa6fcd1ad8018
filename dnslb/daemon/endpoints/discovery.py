"""The former path of `EndpointDiscovery`."""

from dnslb.discovery.endpoints import EndpointDiscovery

__all__ = ["EndpointDiscovery"]
