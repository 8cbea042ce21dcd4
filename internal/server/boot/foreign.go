package boot

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
)

// HasDistributionImages reports whether dir is the root directory of CNCF Distribution's filesystem
// driver.
func HasDistributionImages(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "docker", "registry", "v2"))
	return err == nil
}

// ForeignImages returns a warning if it finds images in another registry's file format. The
// operator probably expects this registry to serve them, but they must be imported first.
// ForeignImages looks in the data directory and in distributionRoot, the root directory of
// Distribution's filesystem driver. It returns "" if it finds no such images, or if the registry
// has no data directory.
func ForeignImages(dataDir, distributionRoot string) string {
	if dataDir == "" {
		return ""
	}
	const advice = "which this registry does not serve; copy them with: elliptics-registry import "
	if HasDistributionImages(dataDir) {
		return fmt.Sprintf("%s contains images of registry:2 or registry:3, %s%[1]s (and then move %[3]s elsewhere)", dataDir, advice, filepath.Join(dataDir, "docker"))
	}
	// The remaining checks look for OCI layouts in the data directory, and for images in
	// distributionRoot. Such images may be there on purpose, so warn about them only on the first
	// start, when the data directory holds no store yet.
	if groups, _ := node.Groups(dataDir); len(groups) > 0 {
		return ""
	}
	for _, pattern := range []string{"oci-layout", "*/oci-layout", "*/*/oci-layout"} {
		if found, _ := fs.Glob(os.DirFS(dataDir), pattern); len(found) > 0 {
			return fmt.Sprintf("%s contains images in OCI layouts, as zot stores them, %sDIRECTORY (after moving them out of the data directory)", dataDir, advice)
		}
	}
	if HasDistributionImages(distributionRoot) {
		return fmt.Sprintf("a new, empty store is created in %s; %s contains images of registry:2 or registry:3, %s%[2]s", dataDir, distributionRoot, advice)
	}
	return ""
}
