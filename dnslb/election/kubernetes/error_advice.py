"""Advice for the operator when a request for the Lease or its ConfigMap fails."""

from dnslb.errors import (
    DnslbError,
    KubernetesAdmissionRefusal,
    KubernetesError,
    KubernetesInvalidResponse,
    KubernetesRefusal,
    KubernetesTemporary,
    KubernetesThrottled,
    StoreError,
    StoreImmutable,
)

_CREDENTIALS_ADVICE = "check the credentials in the kubeconfig or service account"
_ROLE_ADVICE = (
    "compare dnslb's Role with docs/install/kubernetes.md: kubectl describe role,rolebinding -n "
    "{namespace}"
)
_ADVICE_BY_STATUS = {None: _CREDENTIALS_ADVICE, 401: _CREDENTIALS_ADVICE, 403: _ROLE_ADVICE}
_DEFAULT_ADVICE = (
    "read the API server's error message, and check that namespace {namespace} is correct"
)


def advice_for_error(error: DnslbError, namespace: str) -> str:
    """Return the next step for an alert about ``error``, without a final period."""
    match error:
        case KubernetesAdmissionRefusal():
            return (
                "remove the quota or admission policy restriction that the API server's error "
                f"names (to list quotas: kubectl describe resourcequota -n {namespace})"
            )
        case StoreImmutable(name=name):
            return (
                "the ConfigMap is marked immutable, so replace it: keep this instance running "
                f"and run kubectl delete configmap {name} -n {namespace}; dnslb recreates it "
                "with the same state"
            )
        case KubernetesRefusal(status=status):
            return _ADVICE_BY_STATUS.get(status, _DEFAULT_ADVICE).format(namespace=namespace)
        case KubernetesThrottled():
            return "check the load on the API server"
        case KubernetesTemporary():
            return "check the API server, the network path to it, and TLS"
        case KubernetesInvalidResponse():
            return (
                "check the API server's URL: a proxy or another server may be responding in its "
                "place"
            )
        case StoreError(__cause__=KubernetesError() as cause):
            return advice_for_error(cause, namespace)
        case StoreError():
            return (
                "follow the advice in the error. To see who last changed the ConfigMap, run "
                f"kubectl get configmap -n {namespace} -o yaml --show-managed-fields"
            )
        case _:
            return "check the API server"
