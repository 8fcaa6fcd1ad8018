"""Which page belongs to which alert, as far as `PageOracle` has to know."""

# The methods that judge events are optional.
# ruff: noqa: B027

from abc import ABCMeta, abstractmethod
from collections.abc import Collection, Sequence

from tests.generated.alert_oracle import Alert
from tests.generated.ground_truth import LoggedAlert
from tests.generated.oracle import Oracle
from tests.generated.pages import LinkedAlert, Message, Page
from tests.generated.recovery_model import RecoveryModel


class Grouping(metaclass=ABCMeta):
    """The questions of `PageOracle`, and the events that a grouping may follow and judge."""

    is_settled = True
    """Whether `require_own_pages` waits for nothing."""

    @abstractmethod
    def is_paged(self, linked: LinkedAlert) -> bool:
        """Return whether an open page names an alert, or has its cause."""

    @abstractmethod
    def pages_about(self, name: str) -> list[Page]:
        """Return the open pages that may have the alert for a name's failed address."""

    @abstractmethod
    def has_alert(self, page: Page, alerts: Sequence[LinkedAlert]) -> bool:
        """Return whether one of the firing alerts may keep a page open."""

    @abstractmethod
    def may_lack_data(self, page: Page, provider_alerts: Sequence[Alert]) -> bool:
        """Return whether dnslb may be unable to tell that a page's alerts have ended.

        ``provider_alerts`` are the providers' failures, of any severity.
        """

    def update(self) -> None:
        """Follow the simulated world, each second and after a step."""

    def note_alerts(self, alerts: Sequence[LinkedAlert], logged: Sequence[LoggedAlert]) -> None:
        """Note the critical alerts of all members, and those logged since the last look."""

    def check_message(self, message: Message, sent_at: float) -> None:
        """Judge a message of any state and severity."""

    def on_new_page(self, page: Page, message: Message, earlier_pages: list[list[Page]]) -> None:
        """Judge a first message. ``earlier_pages`` has the open pages for each of its alerts."""

    def on_repeat(self, page: Page, message: Message, sent_at: float) -> None:
        """Judge a further message of an open page."""

    def require_own_pages(self, leader_alerts: Sequence[LinkedAlert]) -> None:
        """Require the pages that the status's alerts do not show to be due."""


class AnyGrouping(Grouping):
    """Accepts any page for any alert: during a disturbance, only the operator's attention counts.

    A crash loop's page is the exception, because it stays open for ten minutes.
    """

    def __init__(self, oracle: Oracle, model: RecoveryModel, open_pages: Collection[Page]) -> None:
        self._truth = oracle.ground_truth
        self._model = model
        self._open_pages = open_pages

    def _pages_like(self, *, is_crash_loop: bool) -> list[Page]:
        return [p for p in self._open_pages if is_crash_loop or p.families != {"crash-loop"}]

    def is_paged(self, linked: LinkedAlert) -> bool:
        return bool(self._pages_like(is_crash_loop=linked.root_cause["kind"] == "crash-loop"))

    def pages_about(self, name: str) -> list[Page]:
        return self._pages_like(is_crash_loop=False)

    def has_alert(self, page: Page, alerts: Sequence[LinkedAlert]) -> bool:
        kinds = {linked.root_cause["kind"] for linked in alerts}
        return bool(kinds if "crash-loop" in page.families else kinds - {"crash-loop"})

    def may_lack_data(self, page: Page, provider_alerts: Sequence[Alert]) -> bool:
        names = self._truth.balancers_by_name.keys() | {n.fqdn for n in self._truth.scenario.names}
        has_unread_zone = self._model.may_have_unread_zone(self._truth.scenario.providers)
        return (
            has_unread_zone
            or bool(provider_alerts)
            or (page.may_be_shared and self._model.has_failed_server(names))
            or not self._model.is_health_known(names)
        )
