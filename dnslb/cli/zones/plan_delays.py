"""Lets ``dnslb plan`` show the result of `up-after` and `down-after` without waiting for them."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, fields, replace
from functools import cache

from dnslb.config.config import Config
from dnslb.model.balancers.loadbalancer import LoadBalancer, Policy
from dnslb.model.durations import format_duration


@dataclass(frozen=True, slots=True, kw_only=True)
class _UndelayedPolicy(Policy):
    """A policy whose delays are zero, and that otherwise stands for the configured one."""

    configured: Policy

    def fingerprint(self) -> str:
        # With another digest, changes would be held as if the cluster's configuration differed.
        return self.configured.fingerprint()


def without_delays(config: Config) -> Config:
    """Return ``config`` with every health state taking effect at once."""
    return replace(
        config,
        loadbalancers=_undelayed_lbs(config.loadbalancers),
        name_tables=tuple(
            replace(table, templates=_undelayed_lbs(table.templates))
            for table in config.name_tables
        ),
        providers=tuple(map(without_delays, config.providers)),
    )


def _undelayed_lbs(lbs: Iterable[LoadBalancer]) -> tuple[LoadBalancer, ...]:
    shared_undelayed_policy = cache(_undelayed_policy)
    return tuple(replace(lb, policy=shared_undelayed_policy(lb.policy)) for lb in lbs)


def _undelayed_policy(policy: Policy) -> Policy:
    values = {field.name: getattr(policy, field.name) for field in fields(Policy)}
    values.update(up_after_s=0.0, down_after_s=0.0)
    return _UndelayedPolicy(**values, configured=policy)


def delay_notes(policy: Policy, *, adds: bool, removes: bool) -> Iterator[str]:
    """Yield the configured delays that a change may have to wait for, although a plan did not."""
    if not isinstance(policy, _UndelayedPolicy):
        return
    configured = policy.configured
    if adds and configured.up_after_s and not configured.returns_at_once:
        delay = format_duration(configured.up_after_s)
        yield f"an address is published once it has been up for {delay} (up-after)"
    if removes and configured.down_after_s:
        delay = format_duration(configured.down_after_s)
        yield f"a failed address is withdrawn once it has been down for {delay} (down-after)"
