# Production. Changes by ticket only.
port: 9090
debug: no
json-logging: true

agents:
  # three cities
  - ams-1   # Amsterdam
  - fra-1
  - waw-1
etcEndpoint:
  - http://healthd-etcd-0.healthd-etcd:2379
  - healthd-etcd-1.healthd-etcd:2379
etcd-interval-monitoring: 30

dnsProvider: autodns
autodns-username: dnslb
autodns-password: 's3cret # no comment'   # rotated in May
election: k8s
k8s-lock-namespace: dns
k8s-kubeconfig:
zone-sync-interval-upload: 60

bully-proto: tcp4
loglevel: info          # never worked
lb:
  # the shop
  Shop.example.org:
    - 'http://192.0.2.1:80'
    - 'tcp://192.0.2.1:443'   # the same machine
    - http://192.0.2.2:80
    - http://192.0.2.2:80
  api.shop.example.org: tcp://192.0.2.3:443, tcp://192.0.2.4:443
  old.example.org: []
# the end
