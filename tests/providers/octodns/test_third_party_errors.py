"""Exceptions from third-party classes: their messages, and whether they are retried."""

import importlib.util
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from dnslb.errors import ProviderRefusal, ProviderTemporary
from dnslb.providers.octodns import class_loader
from dnslb.providers.octodns.class_loader import ProviderClassError
from dnslb.providers.octodns.installation import PACKAGED_CLASS_DIR
from dnslb.providers.octodns.worker import TaskExecutor
from dnslb.providers.octodns.worker_protocol import ListZonesTask, ProviderSpec
from tests.doubles.octodns_shelf import NAME
from tests.providers.octodns.harness import WWW_KEY, OctodnsHarness

PIP_INSTALL_COMMAND = f"{sys.executable} -m pip install"


def refusal_message(name: str, **settings: Any) -> str:
    with pytest.raises((ProviderRefusal, ProviderClassError)) as exc_info:
        TaskExecutor(ProviderSpec(name, settings, "zone")).run(ListZonesTask())
    error = exc_info.value
    if isinstance(error, ProviderClassError):
        assert error.failure.kind == "refused"
        return f"{error.failure.sentence}: {error.failure.detail}"
    return str(error)


def test_missing_package_or_class_error_names_what_to_install() -> None:
    assert refusal_message("octodns_nowhere.NowhereProvider") == (
        "the octoDNS provider octodns_nowhere.NowhereProvider needs the package octodns_nowhere, "
        f"which is not installed: {PIP_INSTALL_COMMAND} 'dnslb[octodns]' octodns-nowhere"
    )
    assert refusal_message("nowhere.X").endswith(
        f"is not installed: {PIP_INSTALL_COMMAND} 'dnslb[octodns]'"
    )
    assert refusal_message("octodns_bind.nowhere.X") == (
        "the octoDNS provider octodns_bind.nowhere.X needs the module octodns_bind.nowhere, "
        f"which is not installed: {PIP_INSTALL_COMMAND} 'dnslb[octodns]' octodns-bind==1.1.0"
    )
    assert refusal_message("octodns_bind.Rfc2137Provider") == (
        "the module octodns_bind has no class Rfc2137Provider; available: BindProvider, "
        "Rfc2136Provider, ZoneFileProvider"
    )
    assert "can write zones" in refusal_message("octodns_bind.AxfrSource")
    assert "can write zones" in refusal_message("octodns_bind.isdir")


def test_missing_octodns_error_shows_the_install_command(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(importlib.util, "find_spec", lambda name: None)
    assert refusal_message("octodns_route53.Route53Provider") == (
        f"octoDNS is not installed: {PIP_INSTALL_COMMAND} 'dnslb[octodns]' octodns-route53==1.3.1"
    )
    assert refusal_message("octodns.provider.yaml.YamlProvider") == (
        f"octoDNS is not installed: {PIP_INSTALL_COMMAND} 'dnslb[octodns]'"
    )
    monkeypatch.setattr(sys, "path", [*sys.path, PACKAGED_CLASS_DIR])
    assert refusal_message("octodns_route53.Route53Provider").endswith(
        ": /usr/lib/dnslb/current/bin/python3 -m pip install --upgrade"
        f" --target {PACKAGED_CLASS_DIR} octodns octodns-route53==1.3.1"
    )


def test_missing_dependency_of_provider_class_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "octodns_needy.py").write_text("import boto17\n")
    monkeypatch.syspath_prepend(tmp_path)
    assert refusal_message("octodns_needy.X") == (
        "the octoDNS provider octodns_needy.X needs the module boto17, which is not installed"
    )


def test_settings_rejected_by_provider_class_are_a_refusal(tmp_path: Path) -> None:
    message = refusal_message(NAME, path=str(tmp_path), pat="x")
    assert message.startswith(f"{NAME} rejected its settings in [octodns]: TypeError: ")
    assert "'pat'" in message


def test_rejected_credentials_are_permanent_and_network_errors_temporary(tmp_path: Path) -> None:
    with pytest.raises(ProviderRefusal, match="wrong token"):
        OctodnsHarness(tmp_path, fault="unauthorized at populate").read_snapshot(WWW_KEY.name)
    with pytest.raises(ProviderTemporary, match="no route"):
        OctodnsHarness(tmp_path, fault="offline").read_snapshot(WWW_KEY.name)


@pytest.mark.parametrize(
    ("name", "status", "failure_kind"),
    [
        ("HTTPError", 403, "refused"),
        ("HTTPError", 401, "refused"),
        ("HTTPError", 500, "temporary"),
        ("SupportsException", None, "refused"),
        ("CloudflareAuthenticationError", None, "refused"),
        ("ConnectTimeout", None, "temporary"),
    ],
)
def test_exceptions_are_classified_as_permanent_or_temporary(
    name: str, status: int | None, failure_kind: str
) -> None:
    error = type(name, (Exception,), {"response": SimpleNamespace(status_code=status)})
    with (
        pytest.raises(ProviderClassError) as exc_info,
        class_loader.convert_provider_errors("It failed"),
    ):
        raise error
    assert exc_info.value.failure.kind == failure_kind


def test_unprintable_exception_is_reported_by_its_type() -> None:
    class UnprintableError(Exception):
        def __str__(self) -> str:
            raise ValueError

    with (
        pytest.raises(ProviderClassError) as exc_info,
        class_loader.convert_provider_errors("It failed"),
    ):
        raise UnprintableError
    assert (exc_info.value.failure.sentence, exc_info.value.failure.detail) == (
        "It failed",
        "UnprintableError",
    )
