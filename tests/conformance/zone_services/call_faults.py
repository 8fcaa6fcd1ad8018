"""The part of `ZoneService` that the services without an HTTP double share."""

from tests.doubles.hosted.api import FakeHostedApi, Fault, RRsets


class CallFaults:
    def __init__(self) -> None:
        self.history: list[RRsets] = []
        self._fault: Fault | None = None

    def refuse_call(self, skip_count: int) -> Fault:
        self._fault = Fault("", "", FakeHostedApi.refusal, skip_count=skip_count)
        return self._fault

    def refuses_this_call(self) -> bool:
        """Count a call, and return whether it is the one to refuse."""
        fault = self._fault
        if fault is None or not fault.remaining_count:
            return False
        if fault.skip_count:
            fault.skip_count -= 1
            return False
        fault.remaining_count = 0
        return True
