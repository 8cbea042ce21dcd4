package server

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
)

// HasDistributionImages reports whether dir is the root directory of CNCF Distribution's
// filesystem driver.
func HasDistributionImages(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "docker", "registry", "v2"))
	return err == nil
}

// foreignImages returns a warning if the operator probably expects this registry to serve the
// files of another registry, and "" otherwise. The parameter data is the data directory, or "" if
// there is none. The parameter volume is the path where Distribution's images would be mounted.
func foreignImages(data, volume string) string {
	if data == "" {
		return ""
	}
	const advice = "which this registry does not serve; copy them with: elliptics-registry import "
	if HasDistributionImages(data) {
		return fmt.Sprintf("%s contains images of registry:2 or registry:3, %s%[1]s (and then move %[3]s elsewhere)", data, advice, filepath.Join(data, "docker"))
	}
	// The checks below provide only weak evidence, so run them only when a new store is being created.
	if groups, _ := node.Groups(data); len(groups) > 0 {
		return ""
	}
	for _, pattern := range []string{"oci-layout", "*/oci-layout", "*/*/oci-layout"} {
		if found, _ := fs.Glob(os.DirFS(data), pattern); len(found) > 0 {
			return fmt.Sprintf("%s contains images in OCI layouts, as zot stores them, %sDIRECTORY (after moving them out of the data directory)", data, advice)
		}
	}
	if HasDistributionImages(volume) {
		return fmt.Sprintf("a new, empty store is created in %s; %s contains images of registry:2 or registry:3, %s%[2]s", data, volume, advice)
	}
	return ""
}
