package driver

import (
	"github.com/distribution/distribution/v3/registry/storage/driver/base"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// ModeFor returns the mode that the factory selects for a context.
var ModeFor = modeFor

// Mode returns the driver's mode.
func (d *Driver) Mode() Mode { return d.files.mode }

// Stats returns the statistics of the driver's store.
func (d *Driver) Stats() store.Stats { return d.files.store.Stats() }

// NewOn returns a driver on simulated groups, without background work.
func NewOn(replicas kv.Store, mode Mode) (*Driver, error) {
	f, err := newFileDriver(replicas, config.Parameters{Driver: config.Driver{ChunkSize: 64 << 10}}, Options{Mode: mode})
	if err != nil {
		return nil, err
	}
	f.atEnd = func() error { return nil }
	f.stop = func() bool { return true }
	f.stopCatchingUp = func() {}
	return &Driver{base.Base{StorageDriver: f}, f}, nil
}
