"""Which octoDNS classes may write, based on how they are known to apply changes."""

import re
from pathlib import Path

import pytest

from dnslb.errors import ProviderRefusal
from dnslb.providers.octodns.class_loader import class_defining_apply, load_provider_class
from dnslb.providers.octodns.provider import OctodnsProvider
from dnslb.providers.octodns.write_behaviour import (
    KNOWN_WRITE_BEHAVIOURS,
    WRITE_BEHAVIOURS,
    WriteBehaviour,
    check_write_behaviour,
)

DOC_PATH = Path(__file__).parents[3] / "docs" / "providers/octodns.md"
ACCEPTING_SETTINGS_BY_BEHAVIOUR = {
    behaviour: WRITE_BEHAVIOURS[i:] for i, behaviour in enumerate(WRITE_BEHAVIOURS)
}


@pytest.mark.parametrize("accepted_behaviour", WRITE_BEHAVIOURS)
def test_accepted_write_behaviour_also_allows_safer_behaviours(
    accepted_behaviour: WriteBehaviour,
) -> None:
    for writer_name, known_class in KNOWN_WRITE_BEHAVIOURS.items():
        if (
            known_class.behaviour is not None
            and accepted_behaviour in ACCEPTING_SETTINGS_BY_BEHAVIOUR[known_class.behaviour]
        ):
            check_write_behaviour("a.B", writer_name, {}, accepted_behaviour)
        else:
            with pytest.raises(ProviderRefusal, match=r"a\.B"):
                check_write_behaviour("a.B", writer_name, {}, accepted_behaviour)


@pytest.mark.parametrize(
    ("class_name", "settings", "accepted_behaviour", "expected"),
    [
        ("octodns_easydns.EasyDnsProvider", {}, "gap", True),
        ("octodns_hetzner.HetznerProvider", {}, "gap", True),
        ("octodns_hetzner.HetznerProvider", {"backend": "hcloud"}, "gap", False),
        ("octodns_gandi.GandiProvider", {}, "rrset", False),
        ("octodns_gandi.GandiProvider", {}, "gap", True),
        ("octodns_desec.DesecProvider", {}, "zone", False),
        ("octodns.provider.yaml.YamlProvider", {"options": {}}, "zone", False),
        ("x.Y", {}, "zone", True),
    ],
)
def test_only_an_accepted_gap_counts_as_deleting_first(
    class_name: str, settings: dict[str, object], accepted_behaviour: WriteBehaviour, expected: bool
) -> None:
    provider = OctodnsProvider(class_name, settings, "owner", accepted_behaviour=accepted_behaviour)
    assert provider.capabilities.deletes_first == expected
    assert provider.capabilities.may_refuse_ttl


def test_unknown_class_is_assumed_to_rewrite_the_whole_zone() -> None:
    error_pattern = r"does not know how.*Review Y._apply in the package x\."
    for behaviour in ("rrset", "gap"):
        with pytest.raises(ProviderRefusal, match=error_pattern):
            check_write_behaviour("x.Y", "x.Y", {}, behaviour)
    check_write_behaviour("x.Y", "x.Y", {}, "zone")


def test_class_that_cannot_read_its_zone_is_always_refused() -> None:
    for behaviour in WRITE_BEHAVIOURS:
        with pytest.raises(ProviderRefusal, match="would wipe it"):
            check_write_behaviour("a.B", "octodns_bind.ZoneFileProvider", {}, behaviour)


def test_hetzner_is_accepted_only_with_the_hcloud_backend() -> None:
    class_name = "octodns_hetzner.HetznerProvider"
    check_write_behaviour(class_name, class_name, {"backend": "hcloud"}, "rrset")
    with pytest.raises(ProviderRefusal, match=r'backend = "hcloud" in \[octodns\] avoids this'):
        check_write_behaviour(class_name, class_name, {}, "rrset")


def test_refusal_explains_the_risk_and_the_setting_that_accepts_it() -> None:
    with pytest.raises(ProviderRefusal) as exc_info:
        check_write_behaviour("octodns_ovh.OvhProvider", "octodns_ovh.OvhProvider", {}, "rrset")
    assert str(exc_info.value) == (
        "octodns_ovh.OvhProvider deletes a name's old records before it writes the new ones, "
        "so the name briefly has no address during each update, and resolvers may cache that "
        'for hours. To accept the risk, set dnslb-accept-writes = "gap" in [octodns]'
    )


@pytest.mark.parametrize(
    ("name", "writer_class"),
    [
        ("octodns.provider.yaml.YamlProvider", "octodns.YamlProvider"),
        ("octodns_bind.BindProvider", "octodns_bind.Rfc2136Provider"),
        ("octodns_bind.Rfc2136Provider", "octodns_bind.Rfc2136Provider"),
        ("octodns_bind.ZoneFileProvider", "octodns_bind.ZoneFileProvider"),
    ],
)
def test_class_is_identified_by_the_class_that_defines_its_apply(
    name: str, writer_class: str
) -> None:
    assert class_defining_apply(load_provider_class(name)) == writer_class
    assert writer_class in KNOWN_WRITE_BEHAVIOURS


def test_subclass_that_overrides_apply_is_unknown() -> None:
    base_class = load_provider_class("octodns_bind.Rfc2136Provider")
    plain_subclass = type("Quiet", (base_class,), {})
    overriding_subclass = type("Other", (base_class,), {"_apply": lambda self, plan: None})
    assert class_defining_apply(plain_subclass) == "octodns_bind.Rfc2136Provider"
    assert class_defining_apply(overriding_subclass) not in KNOWN_WRITE_BEHAVIOURS


def test_documentation_lists_the_reviewed_package_versions() -> None:
    text = DOC_PATH.read_text()
    for writer_name, known_class in KNOWN_WRITE_BEHAVIOURS.items():
        package = writer_name.partition(".")[0].replace("_", "-")
        suffix_pattern = re.escape(package.removeprefix("octodns"))
        version = re.escape(known_class.version)
        pattern = rf"octodns{suffix_pattern} \| {version} \||(octodns)?{suffix_pattern} {version}"
        assert re.search(pattern, text), (
            f"{package} {known_class.version} is not in {DOC_PATH.name}"
        )


@pytest.mark.parametrize("version", ["1.1.0", "1.3.0", ""])
def test_in_place_updates_make_only_the_reviewed_version_safe(version: str) -> None:
    class_name = "octodns_gandi.GandiProvider"
    check_write_behaviour(class_name, class_name, {}, "rrset", "1.2.0")
    with pytest.raises(ProviderRefusal, match=r"Installing octodns-gandi==1\.2\.0 avoids this"):
        check_write_behaviour(class_name, class_name, {}, "rrset", version)
