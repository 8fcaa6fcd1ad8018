"""The form that reloads the configuration: of all members in a Raft cluster."""

from collections.abc import Mapping

from dnslbctl.connection.session import CLUSTER_RELOAD_TIMEOUT_S
from dnslbctl.console.forms.base import Field, Form, FormEvaluation, FormRequest
from dnslbctl.console.forms.preview import text_line
from dnslbctl.state.viewmodel import ViewModel

_MODE = Field("mode", "action", "reload", choices=(("reload", "reload"), ("check", "check only")))
_UNREACHABLE = Field(
    "unreachable",
    "if a member is unreachable",
    "refuse",
    choices=(("refuse", "change nothing"), ("skip", "reload the others")),
)


class ReloadForm(Form):
    needs_leader = False  # The daemon decides, because a single instance needs none.

    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        election = model.status["election"]
        body = {
            # With a Lease, the daemon's refusal explains how to roll out.
            "all": election != "singleton",
            "check": values[_MODE.name] == "check",
            "insist": values.get(_UNREACHABLE.name) == "skip",
        }
        flags = {"--all": body["all"], "--check": body["check"], "--yes": body["insist"]}
        cli_line = " ".join(["dnslbctl reload", *(flag for flag in flags if flags[flag])])
        if election == "raft":
            effects = ["each member rereads its own files", "an error or a difference stops all"]
        else:
            effects = ["rereads the configuration", "after an error, the previous one stays active"]
        if body["check"]:
            effects[1] = "reports what would change, and applies nothing"
        lines = tuple(map(text_line, effects))
        request = FormRequest("/reload", body)
        return FormEvaluation(cli_line, request, lines, wait_s=CLUSTER_RELOAD_TIMEOUT_S)


def build_reload_form(model: ViewModel) -> ReloadForm:
    fields = (_MODE, _UNREACHABLE) if model.status["election"] == "raft" else (_MODE,)
    return ReloadForm("Reload the configuration", (), fields, "Run")
