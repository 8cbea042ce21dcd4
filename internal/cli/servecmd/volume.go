package servecmd

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
)

const volumePollInterval = 2 * time.Second

// projectedVolume is a directory in which Kubernetes mounts ConfigMaps and Secrets. Kubernetes
// sends no signal after an update, so the directory must be polled. An update replaces all files
// atomically by changing the symbolic link "..data", so it is safe to reload the files as soon as
// the link changes. That would not be safe for an ordinary file, which may be half edited.
type projectedVolume struct {
	link    string
	version string // the link's target; empty if the directory is not such a volume
}

// newProjectedVolume returns the volume that holds a file, and records the volume's current
// version.
func newProjectedVolume(file string) projectedVolume {
	if file == "" {
		return projectedVolume{}
	}
	link := filepath.Join(filepath.Dir(file), "..data")
	// Ignore the error. A directory that is not a Kubernetes volume has no "..data" link, and its
	// version stays empty.
	version, _ := os.Readlink(link)
	return projectedVolume{link, version}
}

// onUpdate polls the volume in the background, and calls f after each update. The returned function
// stops the polling. If f is running, stop waits for it to return.
func (v projectedVolume) onUpdate(interval time.Duration, f func()) (stop func()) {
	if v.version == "" {
		return func() {}
	}
	return loop.Start(context.Background(), func(ctx context.Context) {
		for range loop.Every(ctx, interval) {
			if version, err := os.Readlink(v.link); err == nil && version != v.version {
				v.version = version
				f()
			}
		}
	})
}
