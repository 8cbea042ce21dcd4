package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
)

// podList returns a page of the Kubernetes API whose pod runs the given tags of prod/app.
func podList(next string, tags ...string) string {
	var containers []string
	for _, tag := range tags {
		containers = append(containers, fmt.Sprintf(`{"name": %q, "image": "registry.test/prod/app:%s"}`, tag, tag))
	}
	const page = `{"metadata": {"continue": %q}, "items": [{"spec": {"containers": [%s]}}]}`
	return fmt.Sprintf(page, next, strings.Join(containers, ","))
}

func TestOnePageOfPodsReleasesNoImage(t *testing.T) {
	t.Parallel()
	s := clitest.NewRunningSite(t, "http://127.0.0.1:1")
	s.Report(0, "k8s", podList("", "a", "b", "c", "d"))
	require.NotContains(t, s.Report(0, "k8s", podList("", "a", "b", "c")), "unconfirmed")

	out := s.Report(0, "k8s", podList("next", "a", "b"))
	require.Contains(t, out, "only one page")
	require.Contains(t, out, "unconfirmed: keeping 1 earlier reference ")

	bothPages := podList("next", "a", "b") + podList("", "c")
	require.NotContains(t, s.Report(0, "k8s", bothPages), "unconfirmed")
}
