// The module with the OpenAPI schemas of several releases of Kubernetes.
module quorate/tests/process/kubernetes

go 1.26.0

require sigs.k8s.io/kubectl-validate v0.0.4
