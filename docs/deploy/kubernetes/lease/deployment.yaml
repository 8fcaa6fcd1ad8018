apiVersion: apps/v1
kind: Deployment
metadata:
  name: dnslb
spec:
  replicas: 2
  minReadySeconds: 15
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      # All but one. The remaining old replica leads until a new one is available, so no old replica
      # has to read the state that a newer release stores, or reverts its configuration.
      maxUnavailable: 99%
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
      automountServiceAccountToken: true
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
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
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
              value: k8s
            - name: INSTANCE_ID
              value: $(POD_NAME)
            - name: LISTEN
              value: 0.0.0.0
            - name: PORT
              value: "8080"
            - name: JSON_LOGGING
              value: "true"
            - name: K8S_LOCK_NAME
              value: dnslb
            - name: K8S_LOCK_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
          ports:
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
            - {name: tmp, mountPath: /tmp}
            - {name: config, mountPath: /etc/dnslb/dnslb.toml, subPath: dnslb.toml, readOnly: true}
            - {name: provider, mountPath: /etc/dnslb/provider, readOnly: true}
      # Persistent state is stored in a ConfigMap next to the Lease.
      volumes:
        # Holds the control socket, in a directory that only dnslb can access.
        - name: tmp
          emptyDir: {sizeLimit: 64Mi}
        - name: config
          configMap: {name: dnslb-config}
        - name: provider
          secret: {secretName: dnslb-provider, defaultMode: 0440}
