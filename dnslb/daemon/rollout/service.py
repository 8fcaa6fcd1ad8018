"""Serves every kind of reload request, and carries the steps of a rollout between members.

A query between members may take only a few seconds, and parsing can take longer. So each step runs
in the background, and the member that asked repeats its query until the result is there. For the
same reason, a rollout continues if the operator's client goes away.
"""

import logging
import secrets
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

import msgspec
import trio

from dnslb.config.config import Config
from dnslb.control.reload_requests import ROLLOUT_PATH, ReloadOptions
from dnslb.daemon.instance import Instance
from dnslb.daemon.reload import Reloader
from dnslb.daemon.rollout.leader import DIGEST_LENGTH_SHOWN, Rollout
from dnslb.daemon.rollout.member import RolloutMember
from dnslb.daemon.rollout.steps import StepRequest, StepResult
from dnslb.errors import CommandRefused, NoLeader, describe_internal_error
from dnslb.model.operator_commands import CommandReply
from dnslb.net.system.sdnotify import SystemdNotifier

QUERY_WAIT_S = 2.0
"""How long one query waits for a step's result; well below the time limit of queries."""
STEP_S_MAX = 120.0
"""How long the leader waits for a member that responds, but does not finish a step."""
RESULT_KEPT_S = 2 * STEP_S_MAX
"""How long a member keeps a result, and a held configuration, in case the leader is lost."""
ROLLOUTS_MAX = 20
"""How many rollouts may wait for their turn on the leader."""
LEASE_ADVICE = (
    "replicas with a Kubernetes Lease cannot reload together, so nothing was changed. Roll out the "
    "new configuration with helm upgrade, or update it and run kubectl rollout restart"
)

log = logging.getLogger(__name__)


@dataclass(eq=False)
class _Job:
    """A step that this member has started."""

    done_event: trio.Event = field(default_factory=trio.Event)
    result: StepResult | None = None


@dataclass(frozen=True)
class _Running:
    """The state that exists only during `ReloadService.run`."""

    instance: Instance
    member: RolloutMember
    nursery: trio.Nursery


class ReloadService:
    """Implements `dnslb.control.reload_requests.Reloads`. ``load_config`` rereads the files."""

    def __init__(self, load_config: Callable[[], Config], notifier: SystemdNotifier) -> None:
        self.reloader = Reloader(load_config, notifier)
        self._load_config = load_config
        self._state: _Running | None = None
        self._jobs: dict[StepRequest, _Job] = {}
        self._rollout_lock = trio.Lock()

    async def run(self, instance: Instance) -> None:
        """Serve requests to reload ``instance`` until cancelled."""
        async with trio.open_nursery() as nursery:
            self._state = _Running(instance, RolloutMember(instance, self._load_config), nursery)
            try:
                await self.reloader.run(instance)
            finally:
                self._state = None

    @property
    def _running(self) -> _Running:
        if self._state is None:
            raise CommandRefused("dnslb is starting or stopping; try again")
        return self._state

    # -------------------------------------------------------------------------- from the operator

    async def reload(self, options: ReloadOptions) -> CommandReply:
        if options.is_cluster_wide:
            election = self._running.instance.config.election
            if election == "k8s":
                raise CommandRefused(LEASE_ADVICE)
            if election == "raft":
                return await self._reload_cluster(options)
        if not options.is_check:
            return await self.reloader.request_and_wait()
        _, result = await self._running.member.check()
        if not result.ok:
            return CommandReply(False, ("the check failed; nothing was reloaded:", *result.lines))
        digest = result.digest[:DIGEST_LENGTH_SHOWN]
        headline = f"this instance's files have configuration {digest}: {result.changes}"
        return CommandReply(True, (headline, *result.lines))

    async def _reload_cluster(self, options: ReloadOptions) -> CommandReply:
        instance = self._running.instance
        member_id = instance.config.instance_id
        if instance.config.dry_run:
            raise CommandRefused(f"{member_id} runs with --dry-run; use another member")
        if (leader := instance.parts.coordinator.cluster.view().leader) is None:
            raise NoLeader(
                f"{member_id} cannot find a leader, so nothing was changed; dnslbctl status shows "
                "why. Without --all, dnslbctl reload needs no leader"
            )
        rollout_id = secrets.token_hex(16)
        request = StepRequest(rollout_id, "lead", options.is_check, options.skips_unreachable)
        try:
            result = await self._take_step(leader[0], request)
        except CommandRefused as error:
            outcome = "nothing was changed" if options.is_check else "members may have reloaded"
            raise CommandRefused(
                f"no result from the leader {leader[0]} ({error}); {outcome}. Repeat the command"
            ) from error
        return CommandReply(result.ok, result.lines)

    # ---------------------------------------------------------------------------- between members

    async def _take_step(self, member: str, request: StepRequest) -> StepResult:
        """Implements `TakeStep`."""
        instance = self._running.instance
        parameters = {"request": msgspec.json.encode(request).decode()}
        # The leader limits each step of its own, so "lead" ends without a limit here.
        with trio.move_on_after(float("inf") if request.step == "lead" else STEP_S_MAX):
            while True:
                if member == instance.config.instance_id:
                    result = await self._wait_for_step(request)
                else:
                    coordinator = instance.parts.coordinator
                    body = await coordinator.query_member(member, ROLLOUT_PATH, parameters)
                    result = _decode(body, _result_decoder)
                if result is not None:
                    return result
        raise CommandRefused(f"no result within {STEP_S_MAX:g} s")

    async def handle_member_query(self, parameters: Mapping[str, str]) -> bytes:
        request = _decode(parameters.get("request", ""), _request_decoder)
        return msgspec.json.encode(await self._wait_for_step(request))

    async def _wait_for_step(self, request: StepRequest) -> StepResult | None:
        """Start a step unless it has been started, and return its result if that comes soon."""
        if (job := self._jobs.get(request)) is None:
            nursery = self._running.nursery
            job = self._jobs[request] = _Job()
            nursery.start_soon(self._run_job, request, job)
        with trio.move_on_after(QUERY_WAIT_S):
            await job.done_event.wait()
        return job.result

    async def _run_job(self, request: StepRequest, job: _Job) -> None:
        try:
            job.result = await self._run_step(request)
        except CommandRefused as error:
            job.result = StepResult(False, (str(error),))
        except Exception as error:
            # As with any other request, a failure must not stop the daemon.
            log.exception("internal error in the step %s of a reload", request.step)
            job.result = StepResult(False, (describe_internal_error(error),))
        job.done_event.set()
        await trio.sleep(RESULT_KEPT_S)
        del self._jobs[request]
        if self._state is not None:
            self._state.member.discard(request.rollout_id)

    async def _run_step(self, request: StepRequest) -> StepResult:
        member = self._running.member
        match request.step:
            case "lead":
                return await self._lead(request)
            case "prepare":
                return await member.prepare(request.rollout_id)
            case "compare":
                return await member.compare(request.rollout_id)
            case "apply":
                return member.apply(request.rollout_id)
            case "discard":
                return member.discard(request.rollout_id)

    async def _lead(self, request: StepRequest) -> StepResult:
        """Run a rollout after the earlier ones. Automation may send the command to each member."""
        if self._rollout_lock.statistics().tasks_waiting >= ROLLOUTS_MAX:
            raise CommandRefused(f"{ROLLOUTS_MAX} reloads are already waiting; try again")
        async with self._rollout_lock:
            instance = self._running.instance
            get_view = instance.parts.coordinator.cluster.view
            rollout = Rollout(request, instance.config.instance_id, get_view, self._take_step)
            return await rollout.run()


_request_decoder = msgspec.json.Decoder(StepRequest)
_result_decoder: msgspec.json.Decoder[StepResult | None] = msgspec.json.Decoder(StepResult | None)


def _decode[T](text: bytes | str, decoder: msgspec.json.Decoder[T]) -> T:
    try:
        return decoder.decode(text)
    except msgspec.MsgspecError as error:
        raise CommandRefused("unexpected message; the members' versions may differ") from error
