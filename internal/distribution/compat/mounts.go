package compat

import (
	"os"
	"path/filepath"
	"strings"
)

// mountTable maps each mount point to the type of its file system.
type mountTable map[string]string

// readMounts returns an empty table on systems other than Linux.
func readMounts() mountTable {
	text, _ := os.ReadFile("/proc/self/mounts")
	mounts := make(mountTable)
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) > 2 {
			mounts[strings.ReplaceAll(fields[1], `\040`, " ")] = fields[2]
		}
	}
	return mounts
}

// inContainerLayer reports whether a path is discarded with the container.
func (m mountTable) inContainerLayer(path string) bool {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		path = resolved
	}
	for point := range m {
		if point != "/" && isWithin(path, point) {
			return false
		}
	}
	return m["/"] == "overlay" || Container.IsCompatImage()
}
