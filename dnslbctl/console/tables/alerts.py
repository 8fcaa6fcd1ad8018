"""The table of the Now pane."""

from collections.abc import Sequence

from dnslb.api import messages
from dnslb.api.alert_kinds import Kind
from dnslb.api.alert_titles import alert_title
from dnslbctl.console.tables.table import Column, Table
from dnslbctl.text.display_terms import SEVERITY_STYLES
from dnslbctl.text.output import Span, sanitize


class AlertTable(Table[messages.Attention]):
    """A row for each alert."""

    def _declare_columns(self, width: int) -> Sequence[Column[messages.Attention]]:
        return (
            Column("severity", 10, cell=self._severity),
            Column("alert", cell=self._message, is_prose=True),
            Column("age", 4, cell=self._age, drop_rank=1, aligns_right=True),
        )

    def _find_row(self, key: tuple[str, str]) -> messages.Attention | None:
        return self._fmt.find_alert(key)

    def _severity(self, alert: messages.Attention) -> Span:
        symbol_name, label, tone = SEVERITY_STYLES[alert["severity"]]
        return f"{self._fmt.symbol(symbol_name)} {label}", tone

    def _message(self, alert: messages.Attention) -> Span:
        return sanitize(self._alert_text(alert)), "bold" if alert["severity"] == "critical" else ""

    def _alert_text(self, alert: messages.Attention) -> str:
        """Return an alert's title, subject and message, so that a cut row says what is wrong."""
        subject = self._fmt.subject_of(alert)
        message = alert["sentence"]
        has_subject = alert["kind"] == Kind.SERVER_SILENT or subject in message.partition(": ")[0]
        text = message if has_subject else f"{subject}: {message}"
        title = alert_title(alert["kind"], alert["severity"])
        return text if text.startswith((f"{title}:", f"{title},")) else f"{title}: {text}"

    def _age(self, alert: messages.Attention) -> Span:
        return self._fmt.age_of(alert["since"]), "dim"
