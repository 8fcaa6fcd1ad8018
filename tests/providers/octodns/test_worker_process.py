"""Starting and stopping a worker, and the error for a process that is not a worker."""

import os
import signal
import subprocess
import sys
import traceback
from pathlib import Path

import pytest
import trio

from dnslb.errors import (
    ConfigError,
    ProviderError,
    ProviderTemporary,
)
from dnslb.providers.octodns import worker_pool as process
from dnslb.providers.octodns.class_loader import SecretScrubber
from dnslb.providers.octodns.provider import OctodnsProvider
from dnslb.providers.octodns.worker_pool import PROCESSES_MAX, Worker, WorkerJob, WorkerPool
from dnslb.providers.octodns.worker_protocol import ListZonesResult, ListZonesTask, ProviderSpec
from tests.patience import WAIT_TIMEOUT_S
from tests.providers.octodns.harness import (
    NEW_RRSET,
    OLD_RRSET,
    SECRET,
    WWW_KEY,
    ZONE,
    OctodnsHarness,
    has_exited,
    prepared_write,
    worker_of,
)


@pytest.mark.slow
async def test_worker_exits_when_its_stdin_closes(tmp_path: Path) -> None:
    async with prepared_write(OctodnsHarness(tmp_path)) as write:
        process = worker_of(write)._process
        assert process.stdin is not None
        await process.stdin.aclose()
        with trio.fail_after(WAIT_TIMEOUT_S):
            assert await process.wait() == 1


@pytest.mark.slow
async def test_sigterm_and_sigint_do_not_interrupt_a_worker_write(tmp_path: Path) -> None:
    harness = OctodnsHarness(tmp_path)
    async with prepared_write(harness) as write:
        for signum in (signal.SIGTERM, signal.SIGINT):
            os.kill(worker_of(write)._process.pid, signum)
        assert (await write.send()).rrsets == (NEW_RRSET,)


@pytest.mark.slow
async def test_secrets_are_absent_from_worker_command_line_and_environment(tmp_path: Path) -> None:
    async with prepared_write(OctodnsHarness(tmp_path, token=SECRET)) as write:
        proc_dir = Path(f"/proc/{worker_of(write)._process.pid}")
        for name in ("cmdline", "environ"):
            assert SECRET.encode() not in (proc_dir / name).read_bytes()


@pytest.mark.slow
async def test_settings_files_are_reread_after_a_failure(tmp_path: Path) -> None:
    harness = OctodnsHarness(tmp_path)
    valid_settings, harness.settings = harness.settings, {"path": str(tmp_path / "missing")}
    reload_calls: list[object] = []

    def reload_settings() -> tuple[dict[str, object], list[str]] | None:
        reload_calls.append(None)
        return (valid_settings, [SECRET]) if len(reload_calls) == 2 else None

    provider = harness.provider(reload_settings=reload_settings)
    with pytest.raises(ProviderError, match="missing"):
        await provider.read(ZONE, frozenset({WWW_KEY.name}))
    reading = await provider.read(ZONE, frozenset({WWW_KEY.name}))
    assert reading.rrsets == {WWW_KEY: OLD_RRSET}


@pytest.mark.slow
async def test_concurrent_jobs_are_all_repeated_with_the_new_settings(tmp_path: Path) -> None:
    harness = OctodnsHarness(tmp_path)
    renewals = iter([(harness.settings, [SECRET])])
    harness.settings = {"path": str(tmp_path / "missing")}
    provider = harness.provider(reload_settings=lambda: next(renewals, None))

    async def read() -> None:
        reading = await provider.read(ZONE, frozenset({WWW_KEY.name}))
        assert reading.rrsets == {WWW_KEY: OLD_RRSET}

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        nursery.start_soon(read)


# --------------------------------------------------------------------- processes of other kinds


async def run_failing_worker(
    monkeypatch: pytest.MonkeyPatch, source_code: str, deadline_s: float = WAIT_TIMEOUT_S
) -> str:
    """Run this program as the worker, and return the resulting error."""
    monkeypatch.setattr(process, "WORKER_COMMAND", (sys.executable, "-c", source_code))
    worker = await Worker.start(SecretScrubber((), {}))
    try:
        with pytest.raises(ProviderError) as exc_info:
            await worker.run_task(ListZonesTask(), ListZonesResult, deadline_s, "Trying")
    finally:
        await worker.aclose()
    assert has_exited(worker._process)
    return str(exc_info.value)


@pytest.mark.slow
async def test_hanging_worker_is_killed_by_its_own_timer(monkeypatch: pytest.MonkeyPatch) -> None:
    script = (
        "import signal\n"
        "from dnslb.providers.octodns.worker import DaemonChannel, configure_process\n"
        "signal.signal(signal.SIGALRM, signal.SIG_IGN)\n"
        "configure_process(); channel = DaemonChannel(); channel.set_kill_timer(1)\n"
        "while True: pass"
    )
    assert "timed out and was killed" in await run_failing_worker(monkeypatch, script)


async def test_response_of_the_wrong_type_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    script = 'print(\'{"type": "Planned"}\')'
    assert "a response of the wrong type" in await run_failing_worker(monkeypatch, script)


async def test_output_without_newline_is_not_a_response(monkeypatch: pytest.MonkeyPatch) -> None:
    assert "exited with code 0 without responding" in await run_failing_worker(
        monkeypatch, "import sys; sys.stdin.readline(); sys.stdout.write('{}')"
    )


async def test_worker_that_closes_stdout_but_keeps_running_is_killed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(process, "EXIT_TIMEOUT_S", 0.1)
    script = "import os, time; os.close(1); time.sleep(3600)"
    assert "did not respond" in await run_failing_worker(monkeypatch, script)


async def test_failure_to_start_the_worker_is_a_temporary_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(process, "WORKER_COMMAND", ("/nonexistent/python",))
    with pytest.raises(ProviderTemporary, match="cannot start"):
        await Worker.start(SecretScrubber((), {}))


async def test_number_of_concurrent_workers_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        process, "WORKER_COMMAND", ("sh", "-c", 'while read line; do echo "{}"; done')
    )
    pool = WorkerPool(ProviderSpec("a.B", {}), SecretScrubber((), {}))
    jobs = [WorkerJob(pool) for _ in range(PROCESSES_MAX + 1)]

    async def run_job(job: WorkerJob) -> None:
        with pytest.raises(ProviderError, match="sent an invalid response"):
            await job.run_task(ListZonesTask(), ListZonesResult, WAIT_TIMEOUT_S, "Trying")

    for job in jobs[:-1]:
        await run_job(job)
    with trio.move_on_after(0.05) as timeout_scope:
        await run_job(jobs[-1])
    assert timeout_scope.cancelled_caught
    assert pool.process_limiter.borrowed_tokens == PROCESSES_MAX
    await jobs[0].aclose()
    await run_job(jobs[-1])
    for job in jobs:
        await job.aclose()
        await job.aclose()
    assert pool.process_limiter.borrowed_tokens == 0


def test_non_utf8_setting_is_a_config_error_that_hides_the_value() -> None:
    # As an environment variable has it whose bytes are no text.
    with pytest.raises(ConfigError, match="not valid UTF-8") as exc_info:
        OctodnsProvider("a.B", {"a": [f"{SECRET}\udc80"]}, "o")
    traceback_text = "".join(traceback.format_exception(exc_info.value))
    assert SECRET not in traceback_text


@pytest.mark.slow
def test_octodns_is_not_loaded_into_the_daemon() -> None:
    script = "import sys, dnslb.providers.octodns.provider; print('octodns' in sys.modules)"
    result = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, check=True
    )
    assert result.stdout == "False\n"
