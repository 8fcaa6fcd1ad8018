"""Auto-detected health checks for endpoints that are configured as a bare address. No I/O.

Each server is checked the way a client would use the published name. Agents first run detection
checks (`detection_checks`) over https and http. From their results, `detect_check` picks one check
(`AutoCheck`) for the whole name, which is stored. `expand_check` expands it into monitors, each
with its `CheckKind`.

An address that has never passed has unknown health, because clients may accept its response.
Detection treats some responses specially:

- After a 4xx, the check still fails on 400 and 421, which mean that the server does not know the
  name.
- A redirect that adds or removes ``www`` is followed if the servers host that website.
- The default page of nginx, Apache or Caddy over HTTP is not taken for the website, unless most
  servers return it.
- An untrusted certificate does not show that port 443 serves the same website as port 80. It may
  belong to an administration panel, so unverified https only adds to a page over http.
"""
