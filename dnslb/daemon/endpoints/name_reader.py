"""The former path of `make_resolver`."""

from dnslb.discovery.names.reader import make_resolver

__all__ = ["make_resolver"]
