"""The warnings about sources of names, and about the declarations that are refused. No I/O."""

from collections import Counter
from collections.abc import Iterable

from dnslb.api.alert_key import object_in_source
from dnslb.api.alert_kinds import Kind
from dnslb.api.text import plural
from dnslb.discovery.declaring_object import namespace_of
from dnslb.discovery.kubernetes.advice import SourceProblem
from dnslb.discovery.refusal import Refusal, RefusalKind
from dnslb.model.balancers.discovered_names import (
    DeclaredNames,
    source_id,
)
from dnslb.model.balancers.source_scope import only_namespace_of
from dnslb.model.sanitize_text import single_line, truncate

type Problems = dict[tuple[Kind, str], SourceProblem]
"""The alerts to raise, by kind and subject."""
REFUSAL_ALERTS_MAX = 50
"""How many objects get a warning of their own."""
_TEXT_CHARS_MAX = 400
_EXPLAINED_REFUSALS_MAX = 5
_ADVICE_BY_KIND: dict[RefusalKind, str] = {
    "table-limit": (
        "remove unused names, or raise that limit in the [discover] table and reload dnslb"
    ),
    "capacity": "remove unused names or addresses, and run dnslbctl release for any released names",
    "unusable-address": "remove or replace that address",
    "no-listener": "check the route's parentRefs, and each listener's hostname and allowedRoutes",
    "rejected": "run kubectl describe on the route and on its parent to see why",
    "listener-certificate": (
        "provide the listener's certificate; if an HTTP-01 challenge is to issue it, attach the "
        "route to the HTTP listener too"
    ),
    "missing-parent": "correct the reference to the parent, or create the parent",
    "unreadable-parent": "check the parent, and that dnslb may list and watch objects of its kind",
    "ambiguous-listener": "name each listener in the route's parentRefs, with sectionName",
}


def unreadable_problem(
    source_key: str, problem: SourceProblem, declarations: DeclaredNames
) -> SourceProblem:
    """Add to the reason that a source cannot be read what this means for its names."""
    wanted_source_id = source_id(source_key)
    n_names = sum(
        any(declaration.source == wanted_source_id for declaration in entries)
        for entries in declarations.values()
    )
    impact = "no name is undeclared until it can be read"
    if namespace := only_namespace_of(source_key):
        impact = f"no name of the namespace {namespace} is undeclared until it can be read"
    if n_names:
        impact = f"dnslb keeps health-checking the {plural(n_names, 'name')} that it last declared"
    return problem._replace(sentence=f"{problem.sentence}; {impact}")


def refusal_problems(refusals: Iterable[Refusal], capacity_note: str = "") -> Problems:
    """Return one warning for each object, up to a limit that is shared fairly among namespaces.

    ``capacity_note`` names those who use most of the built-in limits.
    """
    by_object: dict[tuple[str, str], set[Refusal]] = {}
    for refusal in refusals:
        if not refusal.awaits_controller:
            by_object.setdefault((refusal.label or refusal.name, refusal.place), set()).add(refusal)
    namespace_counts = Counter[str]()
    rank_by_object = {}
    for identity, place in sorted(by_object):
        namespace = identity.partition("/")[0] if "/" in identity else place
        namespace_counts[namespace] += 1
        rank_by_object[identity, place] = namespace_counts[namespace]
    problems_by_key: Problems = {}
    for key in sorted(rank_by_object, key=rank_by_object.__getitem__)[:REFUSAL_ALERTS_MAX]:
        problem = _describe_refusals(by_object[key], capacity_note)
        identity, place = key
        subject = object_in_source(_sanitize(identity), place)
        problems_by_key[Kind.DECLARATION_REFUSED, subject] = problem
    if omitted_count := len(by_object) - len(problems_by_key):
        problems_by_key[Kind.DECLARATION_REFUSED, "more objects"] = SourceProblem(
            f"declarations of {plural(omitted_count, 'more object')} are refused",
            "fix the objects that the other warnings name, and these are listed next",
        )
    return problems_by_key


def explain_refusals(refusals: Iterable[Refusal], name: str) -> list[str]:
    """Return a sentence with a next step for each of the first few refusals of a name."""
    sentences = []
    for refusal in sorted(refusals)[:_EXPLAINED_REFUSALS_MAX]:
        if refusal.awaits_controller:
            sentences.append(f"{refusal.label} lists {name}, but {_sanitize(refusal.reason)}")
        else:
            problem = _describe_refusals({refusal}, "")
            sentences.append(f"{problem.sentence}; {problem.step}")
    return sentences


def _describe_refusals(refusals: set[Refusal], capacity_note: str) -> SourceProblem:
    sample = min(refusals)
    subject = sample.label or "a targets file"
    summary = f"{subject} cannot declare {_sanitize(sample.name)}"
    if not sample.name:
        summary = f"{subject} is invalid"
    impact = "the declaration is ignored"
    if sample.kind == "unusable-address":
        summary = f"{subject} has an unusable address for {_sanitize(sample.name)}"
        impact = "that address is ignored"
    elif sample.is_kept:
        impact = "its previous declaration stays in effect"
    elif sample.kind == "taken" and sample.label:
        impact = "dnslb ignores it, but an ingress controller may still route the host to it"
    other_count = len({refusal.name for refusal in refusals}) - 1
    suffix = f" (and {plural(other_count, 'more name')})" if other_count else ""
    advice = _advice_for(sample)
    if sample.kind == "capacity" and capacity_note:
        advice += f"; {capacity_note}"
    text = f"{summary}{suffix}: {_sanitize(sample.reason)}; {impact} (source: {sample.place})"
    return SourceProblem(text, advice, namespace=namespace_of(sample.label))


def _advice_for(refusal: Refusal) -> str:
    object_kind = refusal.label.split()[0] if refusal.label else "file"
    if refusal.kind == "recently-taken":
        return (
            f"if the name is meant to move, wait, or run dnslbctl release {refusal.name} to end "
            f"the reservation now; otherwise remove the name from the {object_kind}"
        )
    if refusal.kind == "taken-by-file":
        return (
            f"remove the name from the {object_kind}; to share it, set the label "
            f'"namespace" of the targets file\'s groups to the namespace of the {object_kind}'
        )
    if refusal.kind == "taken":
        return (
            f"remove the name from the {object_kind}; if it is meant to move, remove it from the "
            f"other namespace in every cluster, and then run dnslbctl release {refusal.name}"
        )
    return _ADVICE_BY_KIND.get(refusal.kind, f"fix the {object_kind}, or remove the name from it")


def _sanitize(text: str) -> str:
    return truncate(single_line(text), _TEXT_CHARS_MAX)
