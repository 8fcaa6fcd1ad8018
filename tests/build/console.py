"""What tests use of `console`."""

from dnslbctl.console import app, details, headline
from dnslbctl.console.app import _KEYS, Console
from dnslbctl.console.columns import columns
from dnslbctl.console.connection import Connection
from dnslbctl.console.diff_writer import Painted
from dnslbctl.console.escape_sequences import Pieces
from dnslbctl.console.forms.active_overrides import drained
from dnslbctl.console.forms.approvals import come_back, decide_together
from dnslbctl.console.forms.base import length_of
from dnslbctl.console.forms.membership import PREVIOUS, add
from dnslbctl.console.forms.overrides import drain
from dnslbctl.console.forms.preview import choices, key_of
from dnslbctl.console.remedy import Remedies
from dnslbctl.console.rows import REPAIR, Rows
from dnslbctl.console.screens.form import FormScreen
from dnslbctl.console.styles import DARK, LIGHT, Palette
from dnslbctl.console.widgets import rowlist
from dnslbctl.console.widgets.rowlist import RowList
from dnslbctl.pages.overview import overview
