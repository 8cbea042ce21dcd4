// Package chart tests that the Helm chart works with every setting that the guide teaches. It needs
// helm, but no Kubernetes. Run it with "go test -tags e2e ./e2e/chart".
package chart
