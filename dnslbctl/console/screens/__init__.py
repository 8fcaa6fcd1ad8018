"""The dialogs and pages that open above the panes."""
