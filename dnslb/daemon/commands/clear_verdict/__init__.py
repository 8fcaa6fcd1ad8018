"""Decides whether ``clear`` may return a server to DNS, and whether ``clear --wait`` succeeded.

A server is judged by checks that ran after the command, because earlier results may predate its
maintenance.

1. The drain ends when a sample of the server's names passes, or when it is down in all of them, so
   that nothing would be published (`clear_evidence`). If neither happens in time, ``--wait`` keeps
   the drain, and a plain ``clear`` ends it with a warning.
2. ``--wait`` succeeds when the server passes in each of its names, and the name servers return the
   new records (`clear_wait`). A name that has `enough` addresses without it, fails on all its
   servers, or could not be checked in time is reported, but does not fail the command. Its checks
   continue afterwards, as they do without ``--wait`` (`dnslb.daemon.commands.unchecked`).
3. With ``--wait``, both steps fail if a CNAME's check fails on this server and passes on another
   one (`cleared_cnames`).
"""
