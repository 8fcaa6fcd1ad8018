#!/bin/sh
# Creates an account that may read Ingresses and create Events in kubectl's current cluster, and
# writes a kubeconfig for it. The token is valid until you delete the Secret dnslb-reader/dnslb.
set -eu
kubeconfig=${1:?usage: reader-kubeconfig.sh FILE}

kubectl create namespace dnslb-reader
kubectl -n dnslb-reader create serviceaccount dnslb
kubectl create clusterrole dnslb-reader --verb=list,watch --resource=ingresses.networking.k8s.io
kubectl create clusterrolebinding dnslb-reader --clusterrole=dnslb-reader --serviceaccount=dnslb-reader:dnslb
kubectl create clusterrole dnslb-events --verb=create --resource=events
kubectl create clusterrolebinding dnslb-events --clusterrole=dnslb-events --serviceaccount=dnslb-reader:dnslb
kubectl -n dnslb-reader apply -f - <<END
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata: {name: dnslb, annotations: {kubernetes.io/service-account.name: dnslb}}
END
kubectl -n dnslb-reader wait secret/dnslb --for='jsonpath={.data.token}'

token=$(kubectl -n dnslb-reader get secret dnslb -o 'jsonpath={.data.token}' | base64 -d)
cluster() { kubectl config view --minify --flatten -o "jsonpath={.clusters[0].cluster.$1}"; }
install -m 600 /dev/stdin "$kubeconfig" <<END
apiVersion: v1
kind: Config
current-context: dnslb
contexts: [{name: dnslb, context: {cluster: dnslb, user: dnslb}}]
clusters:
  - name: dnslb
    cluster:
      server: $(cluster server)
      certificate-authority-data: $(cluster certificate-authority-data)
users: [{name: dnslb, user: {token: $token}}]
END
