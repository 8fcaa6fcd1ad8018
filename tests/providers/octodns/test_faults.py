"""Workers are cleaned up and errors reported when a class crashes, hangs, prints or is killed."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import trio

from dnslb.errors import (
    OutcomeUnknown,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.providers.octodns import provider, worker_pool
from dnslb.providers.octodns.worker_pool import Worker
from dnslb.providers.octodns.worker_protocol import (
    ApplyPlanResult,
    ApplyPlanTask,
    PlanEditsResult,
    PlanEditsTask,
    ReadZoneResult,
    ReadZoneTask,
    Task,
)
from tests.fake_clock import FakeClock
from tests.patience import WAIT_TIMEOUT_S
from tests.providers.octodns.harness import (
    FAILOVER_EDIT,
    FAILOVER_PLAN,
    OLD_RRSET,
    SECRET,
    TOKEN,
    WWW_KEY,
    ZONE,
    OctodnsHarness,
    has_exited,
    initial_zone,
    prepared_write,
    worker_of,
)

pytestmark = pytest.mark.usefixtures("fast_worker_startup")
NAMES = frozenset({WWW_KEY.name})


async def wait_until(condition: Callable[[], bool]) -> None:
    for _ in range(int(WAIT_TIMEOUT_S / 0.01)):
        if condition():
            return
        await trio.sleep(0.01)
    pytest.fail("it did not happen")


async def read_error_message(harness: OctodnsHarness) -> str:
    with pytest.raises(ProviderTemporary) as exc_info:
        await harness.provider(secrets=[SECRET]).read(ZONE, NAMES)
    return str(exc_info.value)


# ----------------------------------------------------------------------------- how classes fail


async def test_worker_crash_is_temporary_error_with_redacted_stderr(
    tmp_path: Path,
) -> None:
    message = await read_error_message(
        OctodnsHarness(tmp_path, fault="crashes at populate", token=SECRET)
    )
    assert message == (
        "the octoDNS worker exited with code 7 without responding while reading example.org "
        "(stderr: dying with ***)"
    )


async def test_exception_is_reported_with_secrets_redacted(tmp_path: Path) -> None:
    message = await read_error_message(
        OctodnsHarness(tmp_path, fault="raises at populate", token=SECRET)
    )
    assert message == (
        "tests.doubles.octodns_shelf.Shelf could not read example.org: RuntimeError: no luck with "
        "*** today"
    )


async def test_excessive_worker_output_is_truncated_without_leaking_secrets(tmp_path: Path) -> None:
    message = await read_error_message(
        OctodnsHarness(tmp_path, fault="shouts at populate", token=SECRET)
    )
    assert "code 8" in message
    assert re.fullmatch(r".* without responding .* \(stderr: [*]{200,300}[.]*\)", message)


async def test_invalid_worker_response_is_an_error(tmp_path: Path) -> None:
    message = await read_error_message(OctodnsHarness(tmp_path, fault="babbles at populate"))
    assert "sent an invalid response" in message


async def test_oversized_worker_response_is_an_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(worker_pool, "LINE_BYTES_MAX", 1_000_000)
    message = await read_error_message(OctodnsHarness(tmp_path, fault="never ends at populate"))
    assert "exceeds the size limit" in message


async def test_output_printed_by_provider_class_does_not_corrupt_the_response(
    tmp_path: Path,
) -> None:
    reading = (
        await OctodnsHarness(tmp_path, fault="prints at populate").provider().read(ZONE, NAMES)
    )
    assert reading.rrsets == {WWW_KEY: OLD_RRSET}


async def test_hanging_read_is_killed_after_timeout(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(provider, "READ_TIMEOUT_S", 0.5)
    message = await read_error_message(OctodnsHarness(tmp_path, fault="hangs at populate"))
    assert "timed out after 0.5 s and was killed" in message


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ("crashes at apply", "exited with code 7"),
        ("is killed at apply", "was killed by signal 9"),
        ("babbles at apply", "sent an invalid response"),
        ("raises at apply", "failed while updating example.org: RuntimeError"),
    ],
)
async def test_failure_during_write_has_unknown_outcome(
    tmp_path: Path, fault: str, message: str
) -> None:
    async with prepared_write(OctodnsHarness(tmp_path, fault=fault, token=SECRET)) as write:
        with pytest.raises(OutcomeUnknown) as exc_info:
            await write.send()
    assert message in str(exc_info.value)
    assert SECRET not in str(exc_info.value)


async def test_zone_that_suddenly_reads_as_empty_is_a_temporary_error(tmp_path: Path) -> None:
    harness = OctodnsHarness(tmp_path)
    provider = harness.provider()
    await provider.read(ZONE, NAMES)
    harness.path.write_text("{}")
    with pytest.raises(ProviderTemporary, match="does not trust this response"):
        await provider.read(ZONE, NAMES)


# ------------------------------------------------------------------------------ being cut off


async def test_a_write_that_hangs_is_killed_when_it_is_cancelled(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(worker_pool, "CANCEL_GRACE_S", 0.05)
    harness = OctodnsHarness(tmp_path, fault="hangs at apply")
    async with prepared_write(harness) as write, trio.open_nursery() as nursery:
        worker = worker_of(write)
        nursery.start_soon(write.send)
        await wait_until(lambda: "apply www.example.org." in harness.calls)
        nursery.cancel_scope.cancel()
    assert has_exited(worker._process)
    assert harness.zone == initial_zone()


async def test_cancelled_write_in_progress_may_finish_within_the_grace_period(
    tmp_path: Path,
) -> None:
    harness = OctodnsHarness(tmp_path, fault="waits at apply")
    async with prepared_write(harness) as write, trio.open_nursery() as nursery:
        worker = worker_of(write)
        nursery.start_soon(write.send)
        await wait_until(lambda: "apply www.example.org." in harness.calls)
        nursery.cancel_scope.cancel()
        harness.path.with_suffix(".go").touch()
    assert has_exited(worker._process)
    assert harness.zone["www"]["A"] == [60, ["192.0.2.1"]]


async def test_nothing_is_written_when_lease_is_lost_before_commit(tmp_path: Path) -> None:
    harness = OctodnsHarness(tmp_path)
    async with prepared_write(harness) as write:
        worker = worker_of(write)
        with trio.CancelScope() as scope:
            await worker.run_task(
                ReadZoneTask(ZONE, NAMES), ReadZoneResult, WAIT_TIMEOUT_S, "Trying"
            )
            await worker.run_task(
                PlanEditsTask((FAILOVER_EDIT,)), PlanEditsResult, WAIT_TIMEOUT_S, "Trying"
            )
            scope.cancel()
            await worker.run_task(
                ApplyPlanTask(), ApplyPlanResult, WAIT_TIMEOUT_S, "Trying", writes=True
            )
        assert scope.cancelled_caught
    assert has_exited(worker._process)
    assert not [call for call in harness.calls if call.startswith("apply")]


async def test_nothing_is_written_when_host_was_suspended_before_commit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    harness, clock = OctodnsHarness(tmp_path), FakeClock()
    real_run_task = Worker.run_task

    async def run_then_suspend(self: Worker, task: Task, *args: Any, **kwargs: Any) -> Any:
        result = await real_run_task(self, task, *args, **kwargs)
        if isinstance(task, PlanEditsTask):
            clock.suspend(30)
        return result

    monkeypatch.setattr(Worker, "run_task", run_then_suspend)
    write = await harness.provider(clock=clock).prepare(FAILOVER_PLAN, TOKEN)
    with pytest.raises(ProviderTemporary, match="was suspended"):
        await write.send()
    await write.aclose()
    assert harness.zone == initial_zone()


async def test_closing_an_unsent_write_stops_its_worker(tmp_path: Path) -> None:
    harness = OctodnsHarness(tmp_path)
    async with prepared_write(harness) as write:
        worker = worker_of(write)
        await write.aclose()
        assert has_exited(worker._process)
    assert harness.calls == []


async def test_refusal_during_prepare_stops_the_worker(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    harness = OctodnsHarness(tmp_path)
    closed_workers: list[Worker] = []
    real_aclose = Worker.aclose

    async def recording_aclose(self: Worker) -> None:
        closed_workers.append(self)
        await real_aclose(self)

    monkeypatch.setattr(Worker, "aclose", recording_aclose)
    with pytest.raises(ProviderRefusal, match="does not know how"):
        await harness.provider(accepted_behaviour="rrset").prepare(FAILOVER_PLAN, TOKEN)
    assert [has_exited(worker._process) for worker in closed_workers] == [True]
