"""The format of journal lines. Journals of all earlier releases must stay readable."""
