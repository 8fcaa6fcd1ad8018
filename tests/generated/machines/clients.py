"""Works out where clients may connect, from the answers that name servers have given."""

import math
from collections import defaultdict
from collections.abc import Callable, Mapping

type Answers = Mapping[tuple[str, str], int]
"""The TTL of each pair of a name and an address or CNAME target."""


class Clients:
    """Clients whose resolvers have cached every answer at the last possible moment."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._answers_by_server: dict[str, Answers] = {}
        self._cached_until: dict[tuple[str, str], float] = {}

    def observe(self, name_server: str, answers: Answers) -> None:
        """Note what a name server returns from now on."""
        for record, ttl in self._answers_by_server.get(name_server, {}).items():
            earlier = self._cached_until.get(record, -math.inf)
            self._cached_until[record] = max(earlier, self._now() + ttl)
        self._answers_by_server[name_server] = answers

    def served(self) -> defaultdict[str, set[str]]:
        """Return the values that any name server returns, by name."""
        values_by_name = defaultdict(set)
        for answers in self._answers_by_server.values():
            for name, value in answers:
                values_by_name[name].add(value)
        return values_by_name

    def find_route(self, names: list[str], addresses: set[str]) -> list[str]:
        """Return a chain of served or cached answers from a name to an address, or nothing."""
        values_by_name = self.served()
        for (name, value), expires_at in self._cached_until.items():
            if expires_at > self._now():
                values_by_name[name].add(value)
        routes = [[name] for name in names]
        while routes:
            route = routes.pop()
            if route[-1] in addresses:
                return route
            routes += [[*route, value] for value in sorted(values_by_name[route[-1]] - {*route})]
        return []
