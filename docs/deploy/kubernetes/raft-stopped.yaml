# Keeps the pods running without dnslb, for `dnslb raft recover` (see README.md). Apply and undo:
#   kubectl -n dns patch statefulset dnslb --patch-file docs/deploy/kubernetes/raft-stopped.yaml
#   kubectl -n dns rollout undo statefulset/dnslb
spec:
  template:
    spec:
      containers:
        - name: dnslb
          command: [/bin/sh, -c]
          args: ["trap exit TERM; sleep infinity & wait"]
          startupProbe: null
          readinessProbe: null
          livenessProbe: null
