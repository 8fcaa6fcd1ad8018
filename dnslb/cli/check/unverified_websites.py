"""Repeats the checks of ``dnslb check`` without verification where the daemon would do so."""

from collections.abc import Mapping, Sequence

from dnslb.advice.check_failures import describe_untrusted, untrusted_advice
from dnslb.model.balancers.auto_checks.detected import AutoCheck, as_https
from dnslb.model.balancers.auto_checks.detection import detect_check
from dnslb.model.balancers.auto_checks.endpoints import detection_checks, with_unverified
from dnslb.model.balancers.auto_checks.results import DetectionResult, detection_result
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.checks.check_failure_reason import CERTIFICATE_ERROR_KINDS, Reason
from dnslb.model.checks.monitor import Monitor, Unverified
from dnslb.sources.prober.result import CheckResult


class UnverifiedWebsites:
    """The unverified checks that stand in for the https checks whose certificate was rejected.

    ``results`` has the results of the detection checks, and later those of the stand-ins too.
    """

    def __init__(
        self,
        lbs: Sequence[LoadBalancer],
        stored_checks: Mapping[str, AutoCheck],
        results: dict[Monitor, CheckResult],
    ) -> None:
        self._stored_checks = stored_checks
        self._results = results
        self._lbs = [lb for lb in lbs if lb.auto_checks.servers]
        self._stand_ins: dict[Monitor, EndpointSpec] = {}

    def choose_stand_ins(self) -> dict[Monitor, Monitor]:
        """Return the unverified check to run for each detection check that needs one."""
        for lb in self._lbs:
            checks = self._finished_checks(lb)
            tolerance = self._tolerance(lb, checks)
            for check in checks:
                reason = self._results[check.monitor].reason
                if check.monitor.protocol == "https" and reason.kind in CERTIFICATE_ERROR_KINDS:
                    stand_in = with_unverified(check, tolerance)
                    if stand_in.monitor.unverified:
                        self._stand_ins[check.monitor] = stand_in
        return {monitor: stand_in.monitor for monitor, stand_in in self._stand_ins.items()}

    def adopt(self) -> dict[str, str]:
        """Use the stand-ins' results in the names that they suit; return a warning for each."""
        warnings = {}
        for lb in self._lbs:
            checks = self._finished_checks(lb)
            stand_ins = {
                check: stand_in
                for check in checks
                if (stand_in := self._stand_ins.get(check.monitor))
                and stand_in.monitor in self._results
                and self._results[stand_in.monitor].reason.kind not in CERTIFICATE_ERROR_KINDS
            }
            detections = [self._detection(check) for check in checks if check not in stand_ins]
            detections += (
                detection_result(s, self._results[s.monitor].failure) for s in stand_ins.values()
            )
            chosen = self._stored_checks.get(lb.name) or detect_check(detections)
            if not stand_ins or (chosen is not None and "https" not in chosen.protocols):
                continue
            notices = [
                (check.address, Reason("untrusted", self._results[check.monitor].message))
                for check in stand_ins
            ]
            text = describe_untrusted(lb.name, notices, lb.server_by_address)
            advice = untrusted_advice(has_http=chosen is not None and chosen.adds_https)
            warnings[lb.name] = f"{text}; {advice}"
            for check, stand_in in stand_ins.items():
                self._results[check.monitor] = self._results[stand_in.monitor]
        return warnings

    def _finished_checks(self, lb: LoadBalancer) -> list[EndpointSpec]:
        checks = detection_checks(lb.auto_checks.servers)
        return [check for check in checks if check.monitor in self._results]

    def _detection(self, check: EndpointSpec) -> DetectionResult:
        return detection_result(check, self._results[check.monitor].failure)

    def _tolerance(self, lb: LoadBalancer, checks: Sequence[EndpointSpec]) -> Unverified:
        if (stored := self._stored_checks.get(lb.name)) is not None:
            return stored.unverified
        detected = detect_check([self._detection(check) for check in checks])
        if detected is None or detected.protocol == "https":
            return ""
        return "any" if detected.protocol == "tcp" else as_https(detected).unverified
