# Values that run `dnslbctl web` beside each instance. Set the image to the chart's own.
extraContainers:
  - name: web
    image: registry.example.org/dnslb:0.14.0
    command: [dnslbctl, web]
    volumeMounts:
      # The daemon's control socket is in this volume.
      - {name: tmp, mountPath: /tmp, readOnly: true}
    resources:
      requests: {cpu: 10m, memory: 64Mi}
      limits: {memory: 256Mi}
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities:
        drop: [ALL]
