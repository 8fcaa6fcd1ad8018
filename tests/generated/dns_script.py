"""The command of the provider ``exec``, with injected faults, and without a process."""

from collections.abc import Mapping, Sequence

import trio

from dnslb.net.system.subprocesses import CapturedOutput
from tests.generated.ground_truth import GroundTruth
from tests.generated.name_servers import MANAGED_TYPES, Zone
from tests.generated.network import MEMBER
from tests.generated.scenario import Provider


class DnsScript:
    """Follows the contract in `docs/providers/exec.md`. A change applies halfway through a call."""

    def __init__(
        self, truth: GroundTruth, provider: Provider, zones_by_name: Mapping[str, Zone]
    ) -> None:
        self._truth, self._provider, self._zones_by_name = truth, provider, zones_by_name

    async def run(self, arguments: Sequence[str], limit_s: float) -> CapturedOutput:
        command, zone, *operands = arguments
        assert command in ("get", "set"), arguments
        half_call_s = self._truth.scenario.call_s / 2
        is_write = command == "set"
        fault_effect = self._truth.on_request(self._provider, MEMBER.get(), zone, is_write=is_write)
        if fault_effect == "hang":
            await trio.sleep(limit_s)
            return CapturedOutput(None, b"", b"")
        await trio.sleep(half_call_s)
        if fault_effect:
            output = _failure_output(f"the server's state is {fault_effect}")
        else:
            output = (self._get if command == "get" else self._set)(
                self._zones_by_name[zone], *operands
            )
        await trio.sleep(half_call_s)
        return output

    def _get(self, zone: Zone, *names: str) -> CapturedOutput:
        requested_names = set(names)
        lines = (
            f"{name} {ttl} {rtype} {value}\n"
            for (name, rtype), (ttl, values) in zone.rrsets.items()
            if name in requested_names
            for value in sorted(values)
        )
        return CapturedOutput(0, "".join(lines).encode(), b"")

    def _set(self, zone: Zone, name: str, rtype: str, ttl: str, *values: str) -> CapturedOutput:
        faults = self._truth.faults_by_provider[self._provider]
        if name in faults.refused_names or faults.refused_values.intersection(values):
            return _failure_output(f"the policy does not allow this change of {name}")
        if faults.next_write_fault and rtype in MANAGED_TYPES:
            faults.next_write_fault = ""
            return _failure_output("a temporary error")
        rrsets_by_key = {key: rrset for key, rrset in zone.rrsets.items() if key != (name, rtype)}
        if values:
            texts = (f'"{value}"' if rtype == "TXT" else value for value in values)
            rrsets_by_key[name, rtype] = int(ttl), frozenset(texts)
        zone.replace(rrsets_by_key)
        return CapturedOutput(0, b"", b"")


def _failure_output(text: str) -> CapturedOutput:
    return CapturedOutput(1, b"", text.encode())
