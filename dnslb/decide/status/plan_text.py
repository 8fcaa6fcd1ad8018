"""Words the reasons of the planner and the startup gate: why a change is made, waits or is held."""

from collections.abc import Mapping, Sequence

from dnslb.api.server_names import (
    server_labels,
)
from dnslb.api.text import is_or_are, join_limited, join_words, plural
from dnslb.decide.changes import reasons
from dnslb.decide.changes.record_diff import RRsetDifference
from dnslb.decide.guard.startup_gate import GateState, StartupGate
from dnslb.decide.status.explanations import describe_external_edit, describe_pending_failback
from dnslb.decide.status.selection_text import describe_causing_override, describe_selection
from dnslb.model.explanation import Explanation, format_explanation
from dnslb.model.grouping import group_pairs
from dnslb.model.names import plain_name
from dnslb.model.operator_commands import Pause
from dnslb.model.state.decision_settings import Settings

_OVERRIDES_SHOWN_MAX = _ADDRESSES_SHOWN_MAX = 3
_DELETION_TEXTS = {
    "other-family": "{} still has addresses of the other IP version",
    "when-all-down": 'no address is healthy, and the policy is when-all-down = "none"',
    "release": "deleted at the request of {}",
    "undeclared": "deleted, because the name is no longer declared and delete-after has passed",
}
_TEST_WRITE = "test write to check that the name servers load the zone file; no address is changed"
_SERIAL_BUMP_TEXT = (
    "the zone was edited without raising its serial, so secondaries would miss the edit; "
    "dnslb increments the serial"
)


def describe_reason(reason: reasons.Reason) -> str:
    """Return the text for one of the planner's reasons."""
    match reason:
        case reasons.LimitHold():
            text = _describe_limit_hold(reason)
        case reasons.OwnershipHold(diff):
            text = _describe_ownership_hold(diff)
        case reasons.WholeNameHold(name, old_values, new_values):
            text = (
                f"{name} has existing records ({join_limited(old_values)}) that dnslb does not "
                f"manage yet; approval would replace them with {join_limited(new_values) or 'none'}"
            )
        case reasons.WildcardHold():
            text = _describe_wildcard_hold(reason)
        case reasons.ConfigurationHold():
            text = _describe_configuration_hold(reason)
        case reasons.FailbackHold(name, address):
            text = describe_pending_failback([f"{address.removesuffix('.')} of {name}"])
        case reasons.DeletionHold(name, domain):
            text = (
                f"deleting the records of {name} requires approval, because more than half of the "
                f"names below {domain} disappeared within delete-after"
            )
        case reasons.Deletion(kind, subject):
            text = _DELETION_TEXTS[kind].format(subject)
        case reasons.SerialBump(is_test_write):
            text = _TEST_WRITE if is_test_write else _SERIAL_BUMP_TEXT
        case reasons.StallWait(settings):
            text = describe_gate_wait(GateState.AFTER_STALL, settings)
        case Pause():
            text = f"waiting, because updates are paused by {reason.by}"
    return text


def describe_gate_wait(state: GateState, settings: Settings) -> str:
    """Say what a gate that is not open waits for. The text is constant while the state lasts."""
    if state is GateState.UNCONFIGURED:
        return "the configuration is not loaded yet"
    subject = "DNS updates"
    total = len(settings.agents)
    if state is GateState.AFTER_STALL:
        subject = "dnslb was briefly unresponsive (event loop stall), so withdrawals"
    if total <= 1:
        return f"{subject} wait until every endpoint has been checked"
    return f"{subject} wait until {settings.quorum} of {total} agents have checked every endpoint"


def describe_gate(gate: StartupGate, settings: Settings) -> str | None:
    """Say what the gate waits for, with the agents' progress; None if it is open."""
    if not gate.is_waiting:
        return None
    text = describe_gate_wait(gate.state, settings)
    has_count = gate.waiting_since_mono is not None and len(settings.agents) > 1
    return f"{text} ({gate.finished_agent_count} finished so far)" if has_count else text


def explain_update(update: reasons.Update) -> Explanation:
    """Explain why these addresses change, including any override that caused it."""
    diff, added, withdrawn = update
    explanation = _explain_difference(diff, added, withdrawn)
    if diff.ownership == "drifted":
        return explanation
    if diff.rrset is not None and not added and not withdrawn:
        return (f"from {diff.rrset.ttl} to {diff.ttl} s",)
    text_by_ip = {
        address: override
        for address in (*added, *withdrawn)
        if (override := describe_causing_override(diff.balancer, address, is_add=address in added))
    }
    if not text_by_ip:
        return explanation
    return (describe_overrides(text_by_ip, added, withdrawn), "; ", *explanation)


def _explain_difference(
    d: RRsetDifference, added: Sequence[str], withdrawn: Sequence[str]
) -> Explanation:
    """Explain part of a difference: an external edit, a removed address, or the health decision."""
    if d.ownership == "drifted":
        return ("reverting a change made outside dnslb",)
    balancer = d.balancer
    selection = describe_selection(d.balancer)
    if not (unconfigured_addrs := sorted(d.stray_values.intersection(withdrawn))):
        return selection
    # Avoid "no longer": an address that was added outside dnslb was never configured.
    location = "among the discovered endpoints" if balancer.lb.sources else "in the configuration"
    text = f"{_clause_subject(unconfigured_addrs, added, withdrawn)} not {location}"
    if d.ownership == "unmanaged":
        text = "replacing an unmanaged record"
    # Healthy addresses that take their place need no explanation of their own.
    are_healthy = balancer.choice.rule == "verdict" and balancer.healthy.issuperset(added)
    explains_all = len(unconfigured_addrs) == len(withdrawn) and (are_healthy or not added)
    return (text,) if explains_all else (text, "; ", *selection)


def _clause_subject(
    addresses: Sequence[str], added_addrs: Sequence[str], withdrawn_addrs: Sequence[str]
) -> str:
    """Return the start of a clause about some addresses of a change, e.g. ``192.0.2.1 is``.

    The change's description already lists its addresses, so a pronoun stands for all of them.
    """
    if set(addresses) == {*added_addrs, *withdrawn_addrs}:
        return "it is" if len(addresses) == 1 else "they are"
    return f"{join_limited(addresses, _ADDRESSES_SHOWN_MAX)} {is_or_are(addresses)}"


def describe_overrides(
    text_by_ip: Mapping[str, str], added_ips: Sequence[str], removed_ips: Sequence[str]
) -> str:
    """Describe the overrides that caused a change, each listed once.

    ``text_by_ip`` maps addresses to descriptions of their overrides. The text says which addresses
    an override applies to, unless it applies to all that change.
    """
    addrs_by_override = group_pairs((text, address) for address, text in text_by_ip.items())
    is_shared = len(addrs_by_override) == 1 and len(text_by_ip) == len(added_ips) + len(removed_ips)
    clauses = [
        text if is_shared else f"{_clause_subject(addrs, added_ips, removed_ips)} {text}"
        for text, addrs in addrs_by_override.items()
    ]
    if (omitted_count := len(clauses) - _OVERRIDES_SHOWN_MAX) > 0:
        clauses[_OVERRIDES_SHOWN_MAX:] = [plural(omitted_count, "more override")]
    return "; ".join(clauses)


def _describe_ownership_hold(d: RRsetDifference) -> str:
    effect = f"set it to {join_limited(d.wanted)}"
    if not d.wanted:
        family = "IPv6" if d.key.rtype == "AAAA" else "IPv4"
        effect = f"delete it, because dnslb has no {family} address to publish"
    elif d.rrset is not None and d.before == d.wanted:
        effect = f"change only its TTL, from {d.rrset.ttl} to {d.ttl} s"
    state = f"was changed outside dnslb{describe_external_edit(d.before, d.wanted)}"
    if d.ownership == "unmanaged":
        state = f"({join_limited(d.before)}) is an existing record that dnslb does not manage yet"
    return f"{d.key} {state}; approval would {effect}"


def _describe_wildcard_hold(hold: reasons.WildcardHold) -> str:
    differences, wildcard = hold
    owner = differences[0].key.name
    values = [value for d in differences for value in d.wanted]
    branch = wildcard.top_ancestor(name := plain_name(owner))
    scope = f"names below {name}" if branch == name else f"{branch} and other names below it"
    text = (
        f"{owner} is currently answered by the wildcard {wildcard.owner}; its own record "
        f"({join_limited(values)}) would override the wildcard, and {scope} would stop resolving"
    )
    rtypes = wildcard.lost_rtypes(d.key.rtype for d in differences)
    return f"{text}. The name would lose its {', '.join(rtypes)} records" if rtypes else text


def _describe_configuration_hold(hold: reasons.ConfigurationHold) -> str:
    changes = (("withdraw", hold.withdrawn_addresses), ("add", hold.added_addresses))
    phrases = [f"{action} {join_limited(addresses)}" for action, addresses in changes if addresses]
    if hold.ttl is not None:
        phrases.append(f"set the TTL to {hold.ttl}")
    return (
        f"the leader's new configuration of {hold.name} would {join_words(phrases)}, but not all "
        "Raft voters have that configuration yet"
    )


def _describe_limit_hold(hold: reasons.LimitHold) -> str:
    (d, addresses, limit) = hold
    detail = ""
    if limit is not None:
        setting_key = "max-withdraw-total" if limit.is_global else "max-withdraw"
        window_text = "minute" if limit.window_s == 60 else f"{limit.window_s:g} s"
        detail = f" ({setting_key} = {limit.share * 100:g}% per {window_text})"
    labels = server_labels(addresses, d.balancer.lb.server_by_address)
    return (
        f"withdrawing {join_limited(labels)} from {d.key} exceeds the withdrawal limit{detail} "
        f"and needs approval; {format_explanation(_explain_difference(d, (), addresses))}"
    )
