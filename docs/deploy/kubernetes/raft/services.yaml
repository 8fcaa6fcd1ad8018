# Gives each member a stable DNS name, such as dnslb-0.dnslb-raft. Members must be able to resolve
# each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: dnslb-raft
spec:
  selector:
    app.kubernetes.io/name: dnslb
    app.kubernetes.io/instance: dnslb
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: raft
      port: 3648
      targetPort: raft
---
# Lets Prometheus discover and scrape each pod.
apiVersion: v1
kind: Service
metadata:
  name: dnslb-metrics
spec:
  selector:
    app.kubernetes.io/name: dnslb
    app.kubernetes.io/instance: dnslb
  clusterIP: None
  ports:
    - name: http
      port: 8080
      targetPort: http
