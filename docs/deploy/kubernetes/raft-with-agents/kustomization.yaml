# The three members of ../raft, plus external health agents. An agent can report to any member,
# which forwards its reports to the others.
#   kubectl apply -k docs/deploy/kubernetes/raft-with-agents
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: dns
resources:
  - ../raft
  - service.yaml
  - networkpolicy.yaml
configMapGenerator:
  - name: dnslb-config
    behavior: replace
    files: [dnslb.toml]
labels:
  - pairs:
      app.kubernetes.io/name: dnslb
      app.kubernetes.io/instance: dnslb
patches:
  - path: receiver.yaml
