"""Which octoDNS classes may write, based on how they are known to apply changes."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from dnslb.errors import ProviderRefusal
from dnslb.providers.octodns.class_loader import apply_implementer, load_class
from dnslb.providers.octodns.write_behaviour import (
    KNOWN,
    WRITE_BEHAVIOURS,
    WriteBehaviour,
    check_write_behaviour,
)

DOCUMENT = Path(__file__).parents[3] / "docs" / "providers/octodns.md"
ORDER = {manner: WRITE_BEHAVIOURS[i:] for i, manner in enumerate(WRITE_BEHAVIOURS)}


@pytest.mark.parametrize("accepted", WRITE_BEHAVIOURS)
def test_accepted_write_behaviour_also_allows_safer_behaviours(accepted: WriteBehaviour) -> None:
    for writer, known in KNOWN.items():
        if known.behaviour is not None and accepted in ORDER[known.behaviour]:
            check_write_behaviour("a.B", writer, {}, accepted)
        else:
            with pytest.raises(ProviderRefusal, match=r"a\.B"):
                check_write_behaviour("a.B", writer, {}, accepted)


def test_unknown_class_is_assumed_to_rewrite_the_whole_zone() -> None:
    where = r"does not know how.*Review Y._apply in the package x\."
    for accepted in ("rrset", "gap"):
        with pytest.raises(ProviderRefusal, match=where):
            check_write_behaviour("x.Y", "x.Y", {}, accepted)
    check_write_behaviour("x.Y", "x.Y", {}, "zone")


def test_class_that_cannot_read_its_zone_is_always_refused() -> None:
    for accepted in WRITE_BEHAVIOURS:
        with pytest.raises(ProviderRefusal, match="would wipe it"):
            check_write_behaviour("a.B", "octodns_bind.ZoneFileProvider", {}, accepted)


def test_hetzner_is_accepted_only_with_the_hcloud_backend() -> None:
    hetzner = "octodns_hetzner.HetznerProvider"
    check_write_behaviour(hetzner, hetzner, {"backend": "hcloud"}, "rrset")
    with pytest.raises(ProviderRefusal, match=r'backend = "hcloud" in \[octodns\] avoids this'):
        check_write_behaviour(hetzner, hetzner, {}, "rrset")


def test_refusal_explains_the_risk_and_the_setting_that_accepts_it() -> None:
    with pytest.raises(ProviderRefusal) as raised:
        check_write_behaviour("octodns_ovh.OvhProvider", "octodns_ovh.OvhProvider", {}, "rrset")
    assert str(raised.value) == (
        "octodns_ovh.OvhProvider deletes a name's old records before it writes the new ones, "
        "so the name briefly has no address during each update, and resolvers may cache that "
        'for hours. To accept the risk, set dnslb-accept-writes = "gap" in [octodns]'
    )


@pytest.mark.parametrize(
    ("name", "writer"),
    [
        ("octodns.provider.yaml.YamlProvider", "octodns.YamlProvider"),
        ("octodns_bind.BindProvider", "octodns_bind.Rfc2136Provider"),
        ("octodns_bind.Rfc2136Provider", "octodns_bind.Rfc2136Provider"),
        ("octodns_bind.ZoneFileProvider", "octodns_bind.ZoneFileProvider"),
    ],
)
def test_class_is_identified_by_the_class_that_defines_its_apply(name: str, writer: str) -> None:
    assert apply_implementer(load_class(name)) == writer
    assert writer in KNOWN


def test_subclass_that_overrides_apply_is_unknown() -> None:
    base = load_class("octodns_bind.Rfc2136Provider")
    quiet = type("Quiet", (base,), {})
    other = type("Other", (base,), {"_apply": lambda self, plan: None})
    assert apply_implementer(quiet) == "octodns_bind.Rfc2136Provider"
    assert apply_implementer(other) not in KNOWN


def test_documentation_lists_the_reviewed_package_versions() -> None:
    text = DOCUMENT.read_text()
    for writer, known in KNOWN.items():
        package = writer.partition(".")[0].replace("_", "-")
        short = re.escape(package.removeprefix("octodns"))
        version = re.escape(known.version)
        pattern = rf"octodns{short} \| {version} \||(octodns)?{short} {version}"
        assert re.search(pattern, text), f"{package} {known.version} is not in {DOCUMENT.name}"
