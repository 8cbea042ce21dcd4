//go:build e2e

package e2e

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// TestConformance runs the OCI conformance suite with its default options, both for the released
// specification and for the upcoming one. It then runs the suite with all options enabled.
func TestConformance(t *testing.T) {
	t.Parallel()
	conformance := func(t *testing.T, p *process, environment ...string) {
		must(t, append([]string{
			"OCI_REGISTRY=" + p.addr, "OCI_TLS=disabled", "OCI_REPO1=conformance/one", "OCI_REPO2=conformance/two",
			"OCI_RESULTS_DIR=" + t.TempDir(),
		}, environment...), "conformance")
	}
	for _, version := range []string{"1.1", "dev"} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			conformance(t, serve(t, "--data", t.TempDir()), "OCI_VERSION="+version)
		})
	}
	t.Run("everything", func(t *testing.T) {
		t.Parallel()
		dir := t.TempDir()
		file := filepath.Join(dir, "config.yml")
		text := fmt.Sprintf(`version: 0.1
http: {addr: 127.0.0.1:0}
storage: {delete: {enabled: true}, elliptics: {embedded: %q}}
validation: {disabled: true}
`, filepath.Join(dir, "data"))
		filetest.Write(t, file, text)
		conformance(t, serve(t, "--config", file), "OCI_VERSION=dev", "OCI_DATA_SPARSE=true")
	})
}
