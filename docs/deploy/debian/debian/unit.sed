# Derives the package's units from those in docs/deploy/systemd.
s|^# The daemon\. .*|# The daemon. To override a setting, run: systemctl edit dnslb|
s|^# A health agent\. Copy it to /etc/systemd/system/\. |# A health agent. |
s|^\(# The page for browsers\.\) Copy it .*|\1|
s|^ExecStart=/opt/dnslb/bin/dnslb -cfg|ExecStart=/usr/lib/dnslb/start -cfg|
/^ExecStart=.usr.lib.dnslb.start/a\
ExecStartPost=-+/usr/lib/dnslb/started\
SyslogIdentifier=dnslb
s|/opt/dnslb/bin/|/usr/bin/|
/^User=dnslb$/i\
# Only root can read the secrets. The service gets them as credentials, which `start` links into\
# an empty directory mounted at the same path.\
LoadCredential=secrets:/etc/dnslb/secrets\
TemporaryFileSystem=/etc/dnslb/secrets:mode=0777\
# For provider = "file".\
ReadWritePaths=-/var/lib/bind/dnslb\

