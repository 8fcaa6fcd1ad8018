"""What tests use of `dnslbctl`."""

from dnslbctl import cli, commands, instance, manual, snapshot_file, sparkline, streams, watching
from dnslbctl.__main__ import main, raftadmin
from dnslbctl.cli import VERBS, Call, Usage, duration_s, parse
from dnslbctl.completion import SHELLS, fitting, known, script, split_line
from dnslbctl.errors import Refused
from dnslbctl.instance import (
    choose_instance,
    find_instance,
    find_process,
    find_sockets,
    search_directories,
)
from dnslbctl.name_matching import is_endpoint, name_meant
from dnslbctl.output import (
    Terminal,
    addresses,
    cells_wide,
    clock,
    count,
    duration,
    milliseconds,
    paragraph,
    plain,
    since,
    table,
    until,
    wrap,
)
from dnslbctl.pages.changes import changes_page
from dnslbctl.pages.endpoints import endpoints_page
from dnslbctl.pages.members import members_page
from dnslbctl.pages.orders import orders_page
from dnslbctl.pages.status import check_page, published, status_page, summary_word
from dnslbctl.pages.why import why_page
from dnslbctl.raft_usage import COMMANDS, DNSLBCTL, RAFTADMIN, RaftUsage, check_words
from dnslbctl.raftadmin import quoted, to_snake
from dnslbctl.selection import chosen, ordered
from dnslbctl.session import READ_TIMEOUT_S, Session, split_members
from dnslbctl.splash import Opening
from dnslbctl.tls import Credentials
from dnslbctl.viewmodel import Picture, Row
from dnslbctl.views import endpoints
