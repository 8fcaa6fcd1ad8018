"""The warnings about sources of names, and about the declarations that are refused. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import plural
from dnslb.discovery.kubernetes.advice import SourceProblem
from dnslb.discovery.names.admission import Refusal
from dnslb.model.balancers.discovered_names import decode_declarations, source_id, stored_names
from dnslb.model.balancers.merge_discovered_endpoints import DiscoveredTargets
from dnslb.model.sanitize_text import single_line, truncate

Problems = dict[tuple[Kind, str], SourceProblem]
"""The alerts to raise, by kind and subject."""
REFUSAL_ALERTS_MAX = 50
"""How many objects get a warning of their own."""
_TEXT_CHARS_MAX = 400


def unreadable_problem(
    source_key: str, problem: SourceProblem, stored_targets: DiscoveredTargets
) -> SourceProblem:
    """Add to the reason that a source cannot be read what this means for its names."""
    wanted_source_id = source_id(source_key)
    n_names = sum(
        any(declaration.source == wanted_source_id for declaration in decode_declarations(targets))
        for _, targets in stored_names(stored_targets)
    )
    impact = "no name is undeclared until it can be read"
    if n_names:
        impact = f"dnslb keeps health-checking the {plural(n_names, 'name')} that it last declared"
    return problem._replace(sentence=f"{problem.sentence}; {impact}")


def refusal_problems(refusals: Iterable[Refusal]) -> Problems:
    """Return one warning for each object, up to a limit that is shared fairly among namespaces."""
    by_object: dict[str, list[Refusal]] = {}
    for r in sorted(set(refusals)):
        by_object.setdefault(f"{r.label or _sanitize(r.name)} in {r.place}", []).append(r)
    namespace_counts, rank_by_subject = Counter[str](), {}
    for subject, (first_refusal, *_) in by_object.items():
        namespace = first_refusal.label.partition("/")[0]
        namespace_counts[namespace] += 1
        rank_by_subject[subject] = namespace_counts[namespace]
    problems_by_key: Problems = {
        (Kind.DECLARATION_REFUSED, subject): _describe_refusals(by_object[subject])
        for subject in sorted(rank_by_subject, key=rank_by_subject.__getitem__)[:REFUSAL_ALERTS_MAX]
    }
    if omitted_count := len(by_object) - len(problems_by_key):
        problems_by_key[Kind.DECLARATION_REFUSED, "more objects"] = SourceProblem(
            f"declarations of {plural(omitted_count, 'more object')} are refused",
            "fix the objects that the other warnings name, and these are listed next",
        )
    return problems_by_key


def _describe_refusals(refusals: list[Refusal]) -> SourceProblem:
    sample = refusals[0]
    summary = f"{sample.label} is invalid"
    if sample.name:
        summary = f"{sample.label or 'a targets file'} cannot declare {_sanitize(sample.name)}"
    suffix = f" (and {plural(len(refusals) - 1, 'more name')})" if refusals[1:] else ""
    impact = "the declaration is ignored"
    if sample.is_kept:
        impact = "its previous declaration stays in effect"
    object_kind = sample.label.split()[0] if sample.label else "file"
    advice = f"fix the {object_kind}, or remove the name from it"
    if sample.limit_kind == "table":
        advice = "remove unused names, or raise that limit in the [discover] table and reload dnslb"
    elif sample.limit_kind == "capacity":
        advice = "remove unused names or addresses, and run dnslbctl release for any released names"
    text = f"{summary}{suffix}: {_sanitize(sample.reason)}; {impact} (source: {sample.place})"
    return SourceProblem(text, advice)


def _sanitize(text: str) -> str:
    return truncate(single_line(text), _TEXT_CHARS_MAX)
