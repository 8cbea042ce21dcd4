package bucket

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
)

// NewRoom returns a transfer.Room for the store. An operation that copies images into the store,
// such as an import, uses it to wait until eviction has freed enough disk space. The function free
// returns how many more bytes the disk can hold.
func NewRoom(store *images.Store, free func() int64) *transfer.Room {
	return &transfer.Room{Free: free, Backlog: func(ctx context.Context) (evicts, uploading bool) {
		s, err := ReadStatus(ctx, store)
		return err == nil && s.Running && s.ReadOnly == "", s.PendingBlobs > 0
	}}
}
