# A three-member Raft cluster. It needs no access to the Kubernetes API.
#   kubectl apply -k docs/deploy/kubernetes/raft
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dns
resources:
  - serviceaccount.yaml
  - services.yaml
  - statefulset.yaml
  - poddisruptionbudget.yaml
  - networkpolicy.yaml
configMapGenerator:
  # The generated name ends in a hash, so a change triggers a rolling restart.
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
