# Receives agent reports. For agents outside the cluster, set `type: LoadBalancer`.
apiVersion: v1
kind: Service
metadata:
  name: dnslb-agents
spec:
  selector:
    app.kubernetes.io/name: dnslb
    app.kubernetes.io/instance: dnslb
  ports:
    - name: healthd
      port: 8443
      targetPort: healthd
