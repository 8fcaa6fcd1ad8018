"""Load balancers whose addresses belong to named servers."""

from dataclasses import replace

from tests.decide.controller_sim import make_balancer
from tests.decide.overrides.harness import WWW

WEB1 = ("192.0.2.1", "2001:db8::1")
WEB2 = ("192.0.2.2", "2001:db8::2")
NEW = ("192.0.2.9", "2001:db8::9")


def named(name, **addresses_by_server):
    pairs = tuple(
        (a, server) for server, addresses in addresses_by_server.items() for a in addresses
    )
    urls = (f"tcp://[{a}]:80" if ":" in a else f"tcp://{a}:80" for a, _ in pairs)
    return replace(make_balancer(name, *urls), server_names=pairs)


BOTH = named(WWW, web1=WEB1, web2=WEB2)


def published(sim, name=WWW):
    return {*sim.dns(name), *sim.dns(name, "AAAA")}
