// Package kubernetes tests the Helm chart on a real Kubernetes cluster, by running the commands of
// docs/guide/10-kubernetes.md while clients push and pull. Run it with "make test-kubernetes".
package kubernetes
