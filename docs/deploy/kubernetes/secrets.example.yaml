# Example Secrets. Prefer creating them from files, so that no manifest contains a key:
#   kubectl -n dns create secret generic dnslb-provider --from-file=tsig.key
#   kubectl -n dns create secret generic dnslb-tls --from-file=ca.crt=pki/ca.crt \
#     --from-file=pki/dnslb-0.crt --from-file=pki/dnslb-0.key ...
apiVersion: v1
kind: Secret
metadata:
  name: dnslb-provider
  namespace: dns
stringData:
  tsig.key: |
    key "dnslb-key." { algorithm hmac-sha256; secret "PUT-HERE-WHAT-tsig-keygen-WROTE"; };
---
# Raft only.
apiVersion: v1
kind: Secret
metadata:
  name: dnslb-tls
  namespace: dns
stringData:
  ca.crt: PUT HERE pki/ca.crt
  dnslb-0.crt: PUT HERE pki/dnslb-0.crt
  dnslb-0.key: PUT HERE pki/dnslb-0.key
  dnslb-1.crt: PUT HERE pki/dnslb-1.crt
  dnslb-1.key: PUT HERE pki/dnslb-1.key
  dnslb-2.crt: PUT HERE pki/dnslb-2.crt
  dnslb-2.key: PUT HERE pki/dnslb-2.key
