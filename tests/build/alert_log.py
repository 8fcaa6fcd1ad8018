"""What tests use of the alert log."""

from dnslb.daemon.alert_changes import BURST, INFO_S, STABLE_S, AlertChange, AlertChanges
from dnslb.daemon.alert_log import AlertLog
from dnslb.decide.people.attention_list import AttentionList
from dnslb.decide.people.history import ChangeHistory
