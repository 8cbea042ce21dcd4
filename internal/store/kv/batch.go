package kv

import (
	"context"
	"sync"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// Part is one read or write of a batch, together with its result.
type Part struct {
	Key          string
	ID           wire.ID // replaces an empty Key in a read from a Scanner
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

// SendEach sends each part as a request of its own, in parallel, and waits for all
// answers.
func SendEach(ctx context.Context, store Store, group uint32, parts []Part) {
	one := func(p *Part) {
		switch {
		case p.Write != nil:
			p.Err = store.Write(ctx, group, p.Key, *p.Write)
		case p.Key == "":
			p.Value, p.Err = store.(Scanner).ReadID(ctx, group, p.ID, p.Offset, p.Size)
		default:
			p.Value, p.Err = store.Read(ctx, group, p.Key, p.Offset, p.Size)
		}
	}
	var others sync.WaitGroup
	for i := range parts[1:] {
		others.Go(func() { one(&parts[1+i]) })
	}
	one(&parts[0])
	others.Wait()
}
