apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dnslb
spec:
  serviceName: dnslb-raft
  replicas: 3
  # Start all pods at once after a full outage.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: 15
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: dnslb
      app.kubernetes.io/instance: dnslb
  template:
    metadata:
      labels:
        app.kubernetes.io/name: dnslb
        app.kubernetes.io/instance: dnslb
    spec:
      serviceAccountName: dnslb
      automountServiceAccountToken: false
      # The variables that Kubernetes injects for Services could be mistaken for dnslb settings.
      enableServiceLinks: false
      # dnslb releases its lease and exits within 5 s.
      terminationGracePeriodSeconds: 15
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      # Two members on one node would fail together, leaving the third without a quorum.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: dnslb
              app.kubernetes.io/instance: dnslb
      containers:
        - name: dnslb
          image: dnslb
          # Settings are environment variables, so that `dnslb plan` and other commands run with
          # `kubectl exec` see them too. The name is the flag in upper case, with _ for -.
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: CFG
              value: /etc/dnslb/dnslb.toml
            - name: ELECTION
              value: raft
            - name: INSTANCE_ID
              value: $(POD_NAME)
            - name: LISTEN
              value: 0.0.0.0
            - name: PORT
              value: "8080"
            - name: JSON_LOGGING
              value: "true"
            - name: RAFT_ADDRESS
              value: $(POD_NAME).dnslb-raft:3648
            - name: RAFT_LISTEN
              value: 0.0.0.0:3648
            - name: RAFT_DIR
              value: /var/lib/dnslb
            - name: RAFT_CA
              value: /etc/dnslb/tls/ca.crt
            - name: RAFT_CRT
              value: /etc/dnslb/tls/$(POD_NAME).crt
            - name: RAFT_KEY
              value: /etc/dnslb/tls/$(POD_NAME).key
            # These pods bootstrap a cluster only if none of them belongs to one.
            - name: RAFT_FIRST_MEMBERS
              value: dnslb-0=dnslb-0.dnslb-raft:3648,dnslb-1=dnslb-1.dnslb-raft:3648,dnslb-2=dnslb-2.dnslb-raft:3648
          ports:
            - name: raft
              containerPort: 3648
            - name: http
              containerPort: 8080
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            failureThreshold: 60
          # Followers are ready too. With a configuration error, dnslb runs but is not ready, which
          # stops a rollout.
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
          # Checks only that the event loop responds; provider and election problems never fail it.
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          # No CPU limit: a throttled leader can lose its lease.
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/dnslb}
            - {name: tmp, mountPath: /tmp}
            - {name: config, mountPath: /etc/dnslb/dnslb.toml, subPath: dnslb.toml, readOnly: true}
            - {name: tls, mountPath: /etc/dnslb/tls, readOnly: true}
            - {name: provider, mountPath: /etc/dnslb/provider, readOnly: true}
      volumes:
        # Holds the control socket, in a directory that only dnslb can access.
        - name: tmp
          emptyDir: {sizeLimit: 64Mi}
        - name: config
          configMap: {name: dnslb-config}
        - name: tls
          secret: {secretName: dnslb-tls, defaultMode: 0440}
        - name: provider
          secret: {secretName: dnslb-provider, defaultMode: 0440}
  # Everything below this line is immutable.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
