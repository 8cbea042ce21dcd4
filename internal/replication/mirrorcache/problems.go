package mirrorcache

import (
	"context"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var layerTooLarge = problem.Define("mirror-layer-too-large", problem.Notice)

const raiseSpace = "Raise mirror.space, and restart the registry."

// oversizedTTL is how long after its last download an oversized layer is reported.
const oversizedTTL = 24 * time.Hour

// oversized is the download of a layer that is, alone or with its image, too large for
// Options.Space or for the disk.
type oversized struct {
	digest digest.Digest
	notice problem.Problem
	at     time.Time
}

func (c *Cache) isOversized(p Part) bool { return c.limits.Space > 0 && p.Size > c.limits.Space }

func (c *Cache) noteIfOversized(p Part) {
	if c.isOversized(p) && !p.Manifest {
		c.noteOversized(p, "mirror.space is "+humanize.IBytes(uint64(c.limits.Space)), raiseSpace)
	}
}

func (c *Cache) noteOversized(p Part, limit, remedy string) {
	cause := fmt.Sprintf("The cache cannot keep a layer of %s, so pulls download it from upstream again. The layer has %s, and %s.",
		p.Repository, humanize.IBytes(uint64(p.Size)), limit)
	c.lastOversized.Store(&oversized{digest: p.Digest, notice: layerTooLarge.New(cause, remedy), at: time.Now()})
}

// forgetOversized ends the notice about a layer that has been stored after all.
func (c *Cache) forgetOversized(p Part) {
	if last := c.lastOversized.Load(); last != nil && last.digest == p.Digest {
		c.lastOversized.CompareAndSwap(last, nil)
	}
}

// Notices reports the last layer that this process has found to be too large to keep.
func (c *Cache) Notices(context.Context) ([]problem.Problem, error) {
	if c == nil {
		return nil, nil
	}
	layer := c.lastOversized.Load()
	if layer == nil || time.Since(layer.at) > oversizedTTL {
		return nil, nil
	}
	return []problem.Problem{layer.notice}, nil
}
