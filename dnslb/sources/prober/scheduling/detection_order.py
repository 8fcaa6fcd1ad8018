"""Decides when detection needs its http checks."""

import itertools
from collections.abc import Callable, Iterable
from typing import NamedTuple

from dnslb.model.balancers.auto_checks.detection import is_https_enough
from dnslb.model.balancers.auto_checks.kinds import is_website_check
from dnslb.model.balancers.auto_checks.results import detection_result
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.votes.health import UNKNOWN, UP
from dnslb.sources.prober.scheduling.probe import Probe
from dnslb.sources.prober.scheduling.vote import NOT_CHECKED_YET

HTTP_DELAY_S = 10.0
HTTP_DELAY_SHARE = 0.02
"""How long detection's http check waits after https has passed, plus this share of its interval.

By then, the detected check has normally been stored, and the http check removed.
"""
_HTTPS_POLL_S_MIN = 0.5
_HTTPS_POLL_S_MAX = 10.0
_HTTPS_POLL_SHARE = 0.1
"""An http check looks for the https results again after this share of its age, within those bounds.

If the https checks fall behind, thousands may be waiting.
"""


class DetectionOrder:
    """Postpones detection's http checks, which are not needed if https works.

    ``is_server_failing`` returns whether a check is unlikely to pass, to judge by its server.
    """

    def __init__(self, is_server_failing: Callable[[Probe, float], bool]) -> None:
        self._is_server_failing = is_server_failing
        # For each of detection's checks, those of its name on all servers.
        self._detections: dict[Probe, _Detection] = {}

    def set_probes(self, probes: Iterable[Probe]) -> None:
        """Find detection's checks among all probes, in the order of the monitor list."""
        for probe in self._detections:
            probe.is_http_candidate = False
        self._detections = {}
        by_name: dict[str | None, _Detection] = {}
        for https, http in itertools.pairwise(probes):
            if _is_detection_pair(https, http):
                detection = by_name.setdefault(https.monitor.host_header, _Detection([], []))
                detection.https_probes.append(https)
                detection.http_probes.append(http)
                self._detections[https] = self._detections[http] = detection
                http.is_http_candidate = True

    def needed_http_probes(self, probe: Probe) -> list[Probe]:
        """Return the postponed checks that detection needs after the result of ``probe``."""
        detection = self._detections.get(probe)
        if detection is None or probe.is_http_candidate or detection.may_do_without_http:
            return []
        return [http for http in detection.http_probes if http.awaits_first_check]

    def ready_at(self, probe: Probe, now: float) -> float:
        """Return the earliest time for a first check."""
        if not probe.is_http_candidate:
            return now
        detection = self._detections[probe]
        unproven = [https for https in detection.https_probes if https.vote.value == UNKNOWN]
        is_failing = any(self._is_server_failing(https, now) for https in unproven)
        if is_failing or not detection.may_do_without_http:
            return now
        if unproven:
            poll_s = _HTTPS_POLL_SHARE * (now - probe.vote.checked_at)
            return now + min(max(poll_s, _HTTPS_POLL_S_MIN), _HTTPS_POLL_S_MAX)
        passed_at = max(https.vote.changed_at for https in detection.https_probes)
        return passed_at + HTTP_DELAY_S + HTTP_DELAY_SHARE * probe.monitor.interval_s


class _Detection(NamedTuple):
    """The detection checks of one name."""

    https_probes: list[Probe]
    http_probes: list[Probe]

    @property
    def may_do_without_http(self) -> bool:
        """Whether the results so far leave https as the only choice."""
        results = []
        for probe in self.https_probes:
            endpoint = EndpointSpec(probe.monitor, probe.monitor.host)
            if probe.vote.value == UP:
                results.append(detection_result(endpoint, None))
            elif probe.vote.reason not in (None, NOT_CHECKED_YET):
                results.append(detection_result(endpoint, probe.vote.reason))
        return is_https_enough(results)


def _is_detection_pair(first: Probe, second: Probe) -> bool:
    """Return whether two neighbours in the monitor list are detection checks.

    Agents receive only the monitors. Only detection lists a site's http check right after https.
    """
    https, http = first.monitor, second.monitor
    if not (http.protocol == "http" and https.protocol == "https"):
        return False
    is_same_website = (https.host, https.host_header) == (http.host, http.host_header)
    return is_same_website and is_website_check(https) and is_website_check(http)
