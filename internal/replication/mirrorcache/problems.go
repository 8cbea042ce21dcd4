package mirrorcache

import (
	"context"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var layerTooLarge = problem.Define("mirror-layer-too-large", problem.Notice)

// oversizedTTL is how long after its last download an oversized layer is reported.
const oversizedTTL = 24 * time.Hour

// oversized is the download of a layer that exceeds Options.Space.
type oversized struct {
	Part
	at time.Time
}

func (c *Cache) isOversized(p Part) bool { return c.limits.Space > 0 && p.Size > c.limits.Space }

func (c *Cache) noteIfOversized(p Part) {
	if c.isOversized(p) && !p.Manifest {
		c.lastOversized.Store(&oversized{p, time.Now()})
	}
}

// Notices reports the last layer that this process has found to be larger than the whole cache.
func (c *Cache) Notices(context.Context) ([]problem.Problem, error) {
	if c == nil {
		return nil, nil
	}
	layer := c.lastOversized.Load()
	if layer == nil || time.Since(layer.at) > oversizedTTL {
		return nil, nil
	}
	cause := fmt.Sprintf("The cache cannot keep a layer of %s, so pulls download it from upstream again. The layer has %s, and mirror.space is %s.",
		layer.Repository, humanize.IBytes(uint64(layer.Size)), humanize.IBytes(uint64(c.limits.Space)))
	return []problem.Problem{layerTooLarge.New(cause, "Raise mirror.space, and restart the registry.")}, nil
}
