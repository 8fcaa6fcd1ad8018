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
