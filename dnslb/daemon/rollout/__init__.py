"""``dnslbctl reload --all``: reloads every member of a Raft cluster, or none.

No file is replicated. The leader has each member parse its own files and hold the result, compares
the results, and then has the members apply them one at a time (`leader`). `member` takes those
steps, and `service` carries them between members.
"""
