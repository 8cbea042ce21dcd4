package delta

import (
	"context"
	"errors"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
)

// These are the costs of operations, in units of roughly one nanosecond of CPU time.
const (
	readCost    = 1        // reading one byte of a file
	compareCost = 1        // comparing two tokens
	hashCost    = 4        // adding one token to a hash table
	tokenCost   = 16       // decoding, encoding, or searching for one token
	headerCost  = 16 << 10 // building the codes of one block
)

const (
	// unitsPerByte is the budget for each byte of the base and the target. It is about four times
	// what ordinary layers need.
	unitsPerByte = 128
	minUnits     = 16 << 20
	// yieldUnits is the work between two chances for other requests to run.
	yieldUnits = 512 << 10
)

var errBudget = errors.New("it needs too much computation")

// budget limits the computation for one delta. Without it, a valid file of empty blocks would take
// seconds for each MiB. It counts operations instead of time, so the machine's load has no effect.
type budget struct {
	ctx        context.Context //nolint:containedctx // Read has no context.
	left       int64
	sinceYield int64
	err        error // why the work must stop: errBudget, or the context's error
}

func newBudget(ctx context.Context, bytes int64) *budget {
	return &budget{ctx: ctx, left: minUnits + unitsPerByte*bytes}
}

func (b *budget) spend(units int) {
	b.sinceYield += int64(units)
	if b.sinceYield >= yieldUnits {
		b.yield()
	}
}

func (b *budget) yield() {
	b.left -= b.sinceYield
	b.sinceYield = 0
	bulk.Yield(b.ctx)
	b.err = context.Cause(b.ctx)
	if b.err == nil && b.left < 0 {
		b.err = errBudget
	}
}
