"""Queries one name server for a steered name, and judges whether its pools explain the answers.

Usually, what the pools have at the provider explains them, and two queries suffice. Otherwise the
server may merely be ahead or behind. The name is then queried again, between two queries for each
pool at the same server, so that a pool's change cannot look like a fault. A CNAME to a pool
costs one more query, which follows it at the same server.
"""

from collections.abc import Iterator, Mapping, Sequence

import trio

from dnslb.api.text import join_limited
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.cname import ADDRESS_RTYPES, CNAME
from dnslb.model.steering import ServerFinding, SteeringProbe
from dnslb.verify.dns_query import (
    Answer,
    DnsQueryClient,
    NameServer,
    QueryFailure,
    Question,
    Records,
)
from dnslb.verify.servers import QUERY_S_MAX

SAMPLES = 16
"""The queries for each record type in a thorough check. A weighted record answers at random."""
CHECK_S_MAX = 60.0
_OTHER_ZONE_RCODES = ("REFUSED", "NOERROR", "NXDOMAIN")
"""The response codes of a `QueryFailure` from a server that is not authoritative for the name."""

type _Samples = Sequence[tuple[str, Answer]]
"""Answers for the steered name, each with the queried record type."""
type _PoolValues = Mapping[str, frozenset[str]]


class _NoEvidence(Exception):
    """A query failed in a way that says nothing about the steering record."""

    def __init__(self, name: str, failure: QueryFailure) -> None:
        super().__init__(f"{failure} (query for {name})")
        self.is_unreachable = failure.is_unreachable


async def check_server(
    client: DnsQueryClient, server: NameServer, probe: SteeringProbe
) -> ServerFinding | None:
    """Check one server, one query at a time. Return None if there is no route to it."""
    try:
        with trio.fail_after(CHECK_S_MAX):
            return await _check(client, server, probe)
    except trio.TooSlowError:
        return ServerFinding("unknown", f"{server} responds too slowly")
    except _NoEvidence as error:
        return None if error.is_unreachable else ServerFinding("unknown", f"{server} {error}")


async def _check(client: DnsQueryClient, server: NameServer, probe: SteeringProbe) -> ServerFinding:
    name = probe.steered.name
    pool_states = [probe.published_by_pool]
    samples = await _sample(client, server, name, 1)
    if probe.is_thorough or any(_find_problems(probe, samples, pool_states)):
        pool_states.append(await _query_pools(client, server, probe))
        samples = await _sample(client, server, name, SAMPLES)
        pool_states.append(await _query_pools(client, server, probe))
    records = [answer for _, answer in samples if isinstance(answer, Records) and _values(answer)]
    ttl = max((r.ttl for r in records if not _points_to_pool(r, probe)), default=0)
    if problem := min(_find_problems(probe, samples, pool_states), default=""):
        return ServerFinding("wrong", f"{server} {problem}", ttl)
    if not records:
        return ServerFinding("unknown", f"{server} has no addresses for {name} or its pools")
    targets = {
        Question(answer.cname.lower(), rtype)
        for rtype, answer in samples
        if isinstance(answer, Records) and answer.cname and _points_to_pool(answer, probe)
    }
    for target in sorted(targets):
        if pool_problem := await _follow_cname(client, server, probe, target):
            return ServerFinding("wrong", f"{server} {pool_problem}", ttl)
    used_names = {pool.name for pool in probe.steered.used_pools}
    if unused_names := {target.name for target in targets} - used_names:
        problem = f"{server} still sends clients to {min(unused_names)}, which should get none"
        return ServerFinding("outdated", problem, ttl)
    return ServerFinding("explained", address_ttl=ttl)


async def _follow_cname(
    client: DnsQueryClient, server: NameServer, probe: SteeringProbe, target: Question
) -> str | None:
    """Return the problem if the server lacks records of a type that the pool publishes.

    Whether they are up to date is left to the verification of the pool itself.
    """
    rtypes = set(map(rtype_of, probe.published_by_pool[target.name]))
    rtype = CNAME if CNAME in rtypes else target.rtype
    if rtype not in rtypes or (target.name, rtype) in probe.unsettled_rrsets:
        return None
    answer = await _query(client, server, target)
    cname_text = f"returns a CNAME from {probe.steered.name} to its pool {target.name}"
    if isinstance(answer, Records):
        return None if _values(answer) else f"{cname_text}, but none of the pool's {rtype} records"
    if answer.rcode in _OTHER_ZONE_RCODES:
        return None
    if not answer.not_serving:
        raise _NoEvidence(target.name, answer)
    return f"{cname_text}, but {answer} for the pool"


async def _sample(client: DnsQueryClient, server: NameServer, name: str, count: int) -> _Samples:
    samples: list[tuple[str, Answer]] = []
    for rtype in ADDRESS_RTYPES * count:
        answer = await _query(client, server, Question(name, rtype))
        samples.append((rtype, answer))
        if isinstance(answer, QueryFailure):
            if not answer.not_serving or answer.rcode in _OTHER_ZONE_RCODES:
                raise _NoEvidence(name, answer)
            break  # Each further error would only add a line to the server's log.
    return samples


async def _query_pools(
    client: DnsQueryClient, server: NameServer, probe: SteeringProbe
) -> _PoolValues:
    values_by_pool = dict.fromkeys(probe.steered.pool_names, frozenset[str]())
    for pool in values_by_pool:
        for rtype in ADDRESS_RTYPES:
            answer = await _query(client, server, Question(pool, rtype))
            if isinstance(answer, Records):
                values_by_pool[pool] |= _values(answer)
            elif answer.rcode in _OTHER_ZONE_RCODES:
                values_by_pool[pool] |= probe.published_by_pool[pool]
            else:
                raise _NoEvidence(pool, answer)
    return values_by_pool


async def _query(client: DnsQueryClient, server: NameServer, question: Question) -> Answer:
    """Query with one retry, so that a lost packet does not void a whole check."""
    answer = await client.query(server, question, QUERY_S_MAX / 2)
    if isinstance(answer, QueryFailure) and not answer.rcode:
        return await client.query(server, question, QUERY_S_MAX)
    return answer


def _values(records: Records) -> frozenset[str]:
    return frozenset(records.values if records.cname is None else [f"{records.cname.lower()}."])


def _points_to_pool(records: Records, probe: SteeringProbe) -> bool:
    return (records.cname or "").lower() in probe.steered.pool_names


def _find_problems(
    probe: SteeringProbe, samples: _Samples, pool_states: Sequence[_PoolValues]
) -> Iterator[str]:
    """Describe each answer that none of the known states of the pools explains."""
    name = probe.steered.name
    known_values = probe.recent_values.union(*(v for state in pool_states for v in state.values()))
    used_names = [pool.name for pool in probe.steered.used_pools]
    if all(answer == Records() for _, answer in samples):
        if all(any(state[pool] for pool in used_names) for state in pool_states):
            yield f"returns no records for {name}, although its pools have addresses"
        return
    # A pool without one address family explains an empty answer for that family.
    required_rtypes = set(ADDRESS_RTYPES).intersection(
        *(map(rtype_of, state[pool]) for state in pool_states for pool in used_names)
    )
    for rtype, answer in samples:
        if isinstance(answer, QueryFailure):
            yield f"{answer} for {name}"
        elif answer.cname is not None:
            if not (_points_to_pool(answer, probe) or _values(answer) <= known_values):
                yield f"returns a CNAME from {name} to {answer.cname}, which is not its pool"
        elif foreign := sorted(_values(answer) - known_values):
            yield f"returns {join_limited(foreign, 3)} for {name}, which its pools do not publish"
        elif not answer.values and rtype in required_rtypes:
            yield f"returns no {rtype} records for {name}, although its pools have some"
