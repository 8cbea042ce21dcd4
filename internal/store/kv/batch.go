package kv

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// Part is one read or write of a batch, together with its result.
type Part struct {
	Key          string
	ID           wire.ID // identifies the record if Key is empty; only for reads
	Write        *Write  // nil for a read
	Offset, Size uint64  // the range of a read, as in Store.Read

	Value Value // the result of a read; the caller must release it
	Err   error
}

// Batcher is a Store that can send several requests to a group at a lower cost than one by one. The
// requests are executed in any order, and each succeeds or fails independently.
type Batcher interface {
	Batch(ctx context.Context, group uint32, parts []Part)
}

// maxParallel limits the concurrent requests of SendEach, so that a large batch, such as one for a
// usage report, does not delay the requests of clients.
const maxParallel = 128

// SendEach sends each part as a request of its own, in parallel, and waits for all answers.
func SendEach(ctx context.Context, store Store, group uint32, parts []Part) {
	for step := range slices.Chunk(parts, maxParallel) {
		sendParallel(ctx, store, group, step)
	}
}

func sendParallel(ctx context.Context, store Store, group uint32, parts []Part) {
	one := func(p *Part) {
		switch {
		case p.Write != nil:
			p.Err = store.Write(ctx, group, p.Key, *p.Write)
		case p.Key == "":
			p.Value, p.Err = store.ReadID(ctx, group, p.ID, p.Offset, p.Size)
		default:
			p.Value, p.Err = store.Read(ctx, group, p.Key, p.Offset, p.Size)
		}
	}
	// Start goroutines on demand instead of one for each part, because each new goroutine must grow
	// its stack. Each goroutine takes parts until none are left. Before it sends a request, it
	// makes sure that a standby goroutine has been started, which takes over the next part if the
	// request blocks. Requests that are answered from memory never block, and so share a few
	// goroutines.
	var (
		others  sync.WaitGroup
		taken   atomic.Int64
		standby atomic.Bool
		work    func()
	)
	work = func() {
		for n := int(taken.Add(1)); n <= len(parts); n = int(taken.Add(1)) {
			if n < len(parts) && standby.CompareAndSwap(false, true) {
				others.Go(func() {
					standby.Store(false)
					GrowStack()
					work()
				})
			}
			one(&parts[n-1])
		}
	}
	work()
	others.Wait()
}
