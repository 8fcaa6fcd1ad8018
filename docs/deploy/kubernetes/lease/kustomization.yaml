# Two replicas. The holder of a Lease updates DNS, and state is stored in a ConfigMap.
#   kubectl apply -k docs/deploy/kubernetes/lease
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dns
resources:
  - rbac.yaml
  - services.yaml
  - deployment.yaml
  - poddisruptionbudget.yaml
  - networkpolicy.yaml
configMapGenerator:
  # The generated name ends in a hash, so a change triggers a rolling restart. The ConfigMap that
  # holds dnslb's state is a different one, named dnslb like the Lease.
  - name: dnslb-config
    files: [dnslb.toml]
labels:
  - pairs:
      app.kubernetes.io/name: dnslb
      app.kubernetes.io/instance: dnslb
images:
  - name: dnslb
    newName: registry.example.org/dnslb
    newTag: 0.14.0
