"""An alert about the API server recommends a next step that fits the error."""

from pathlib import Path

import pytest
import trio
import trio.lowlevel
from trio.testing import MockClock

from dnslb.election.kubernetes.api_codec import ObjectKind
from dnslb.election.kubernetes.client import KubernetesClient
from dnslb.election.kubernetes.error_advice import advice_for_error
from dnslb.election.kubernetes.state_store import STATE_ALERT_KIND
from dnslb.errors import (
    DnslbError,
    KubernetesAdmissionRefusal,
    KubernetesError,
    KubernetesInvalidResponse,
    KubernetesOutcomeUnknown,
    KubernetesRefusal,
    KubernetesTemporary,
    KubernetesThrottled,
    StoreError,
)
from dnslb.net.kubernetes.session import make_connector
from tests.conformance.state_store import PublishedStates
from tests.doubles.kubernetes_api.calls_and_faults import Fault
from tests.doubles.kubernetes_api.direct import CallFault
from tests.doubles.kubernetes_api.serving import running_api
from tests.election.kubernetes.elector_harness import Member
from tests.election.kubernetes.memory_api import InMemoryApiServer
from tests.election.kubernetes.state_store_harness import NAME, NAMESPACE, ConfigMapStoreHarness

ROLE_ADVICE = "dnslb's Role"
ADVICE_CASES: list[tuple[DnslbError, str]] = [
    (KubernetesTemporary("nothing listens there."), "network path to it, and TLS"),
    (KubernetesOutcomeUnknown("the line broke."), "network path to it, and TLS"),
    (KubernetesThrottled("429."), "load on the API server"),
    (KubernetesInvalidResponse("of no use."), "a proxy or another server may"),
    (KubernetesRefusal("no credentials."), "credentials in the kubeconfig"),
    (KubernetesRefusal("401.", 401), "credentials in the kubeconfig"),
    (KubernetesRefusal("403.", 403), ROLE_ADVICE),
    (KubernetesRefusal("404.", 404), "namespace dns"),
    (KubernetesAdmissionRefusal("exceeded quota.", 403), "resourcequota -n dns"),
    (StoreError("damaged."), "kubectl get configmap -n dns"),
]


@pytest.mark.parametrize(("error", "expected_advice"), ADVICE_CASES)
def test_advice_matches_the_error_and_mentions_the_role_only_if_forbidden(
    error: DnslbError, expected_advice: str
) -> None:
    advice = advice_for_error(error, NAMESPACE)
    assert expected_advice in advice
    assert (ROLE_ADVICE in advice) == (expected_advice == ROLE_ADVICE)


@pytest.mark.parametrize(("error", "expected_advice"), ADVICE_CASES[:-1])
async def test_state_alert_includes_the_advice_for_the_api_error(
    autojump_clock: MockClock, error: DnslbError, expected_advice: str
) -> None:
    assert isinstance(error, KubernetesError)
    holder = ConfigMapStoreHarness().add_holder("a")
    holder.api_client.call_faults = [CallFault("get", error)]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(holder.store.run, PublishedStates())
        await trio.sleep(0.1)
        advice = holder.alerts.next_steps_by_kind[STATE_ALERT_KIND]
        assert expected_advice in advice
        assert advice.endswith("; until then, DNS is not updated by this instance")
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("error", "expected_advice"), ADVICE_CASES[:-1])
async def test_lease_and_watch_alerts_include_the_advice_for_the_api_error(
    autojump_clock: MockClock,
    monkeypatch: pytest.MonkeyPatch,
    error: DnslbError,
    expected_advice: str,
) -> None:
    def failing_watch(kind: ObjectKind, name: str) -> None:
        raise error

    async def failing_read(kind: ObjectKind, name: str) -> None:
        await trio.lowlevel.checkpoint()
        raise error

    member = Member(InMemoryApiServer(), "a")
    monkeypatch.setattr(member.api_client, "watch", failing_watch)
    monkeypatch.setattr(member.api_client, "read", failing_read)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(member.run)
        await trio.sleep(60)
        assert expected_advice in member.alerts.next_steps_by_kind["kubernetes"]
        assert "only if another instance holds it" in member.alerts.next_steps_by_kind["kubernetes"]
        if isinstance(error, KubernetesRefusal):
            assert expected_advice in member.alerts.next_steps_by_kind["kubernetes-watch"]
        nursery.cancel_scope.cancel()


def test_advice_for_an_unclaimed_state_follows_the_underlying_cause() -> None:
    for cause, expected_advice in ADVICE_CASES[:-1]:
        error = StoreError("is not claimed.")
        error.__cause__ = cause
        assert expected_advice in advice_for_error(error, NAMESPACE)


@pytest.mark.slow
async def test_errors_from_real_client_calls_get_the_matching_advice(tmp_path: Path) -> None:
    """The errors come from real calls: a refused connection, an invalid token, a missing
    permission.
    """
    async with running_api(tmp_path) as kube_api:
        errors_by_cause: dict[int | str, KubernetesError] = {}
        for status in (401, 403):
            kube_api.api.faults.append(Fault(status=status, body=b"", times=2))
            with pytest.raises(KubernetesRefusal) as refusal_info:
                await kube_api.make_client().read(ObjectKind.LEASE, NAME)
            errors_by_cause[status] = refusal_info.value
            kube_api.api.faults.clear()
        path = kube_api.client_files.write_kubeconfig(
            "gone", {"token": "x"}, server="https://127.0.0.1:1"
        )
        with pytest.raises(KubernetesTemporary) as exc_info:
            await KubernetesClient(NAMESPACE, make_connector(path)).read(ObjectKind.LEASE, NAME)
        errors_by_cause["gone"] = exc_info.value
        advice_by_cause = {
            cause: advice_for_error(error, NAMESPACE) for cause, error in errors_by_cause.items()
        }
        assert "credentials" in advice_by_cause[401]
        assert ROLE_ADVICE in advice_by_cause[403]
        assert "network" in advice_by_cause["gone"]
