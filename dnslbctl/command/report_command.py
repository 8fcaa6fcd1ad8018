"""Runs ``dnslbctl report``."""

from dnslbctl import cli
from dnslbctl.client import Reply, query
from dnslbctl.command.read_commands import (
    parse_grouping,
    parse_label_option,
    query_by_name_or_server,
)
from dnslbctl.connection.session import CommandSession
from dnslbctl.render.report import report_csv, report_page
from dnslbctl.text import streams


def run_report(session: CommandSession) -> int:
    reply = _fetch_report(session)
    if session.call.has("--csv"):
        streams.write_bytes(report_csv(reply.value, is_local=session.call.has("--local")).encode())
        return 0
    should_fold = session.should_fold
    session.print_result(
        reply.value,
        lambda: report_page(reply.value, reply.at, session.terminal, should_fold=should_fold),
    )
    return 0


def _fetch_report(session: CommandSession) -> Reply:
    label = parse_label_option(session)
    by = parse_grouping(session)
    period = {name: session.time_option(f"--{name}") for name in ("since", "until")}

    def fetch(lb: str | None, called: str | None = None) -> Reply:
        if called and (by == "name" or lb or label):
            raise cli.UsageError(
                "SERVER cannot be combined with --by name, --label or --lb", "report"
            )
        return session.get("/report" + query(lb=lb, called=called, label=label, by=by, **period))

    return query_by_name_or_server(session, fetch)
