package mirror

import (
	"context"
	"fmt"
	"time"
)

const (
	// resumableTTL is how long the process remembers the upload of an interrupted download.
	resumableTTL = 24 * time.Hour
	// minNamedSize is the size in bytes from which a download uses a named upload, and therefore
	// survives a restart.
	minNamedSize = 32 << 20
)

// resume continues the upload that an interrupted download left behind, if there is one. Upstream
// must have confirmed the blob, because clients can read the stored data at once.
func (u *upload) resume(ctx context.Context) {
	if id, ok := u.m.resumable.Get(u.key()); ok && u.adopt(ctx, id) {
		return
	}
	if u.m.opt.Machine == "" || u.size < minNamedSize {
		return
	}
	// The name includes the machine, because the members of a cluster download independently.
	repository := u.m.cache.name(u.repository)
	name := fmt.Sprint("mirror ", u.m.opt.Machine, " ", blobKey(repository, u.digest))
	named, err := u.m.cache.store.NamedUpload(ctx, repository, name)
	if err != nil {
		return // The random ID still works.
	}
	if named.Size == 0 {
		u.id = named.ID
		return
	}
	u.adopt(ctx, named.ID)
}

// adopt continues after the data of an existing upload, and reports whether it has found one.
func (u *upload) adopt(ctx context.Context, id string) bool {
	part, err := u.m.cache.uploaded(ctx, u.repository, id)
	if err != nil {
		return false
	}
	u.closeFirst() // That response begins with the first byte.
	u.id = id
	u.storePartial = true
	u.grown(part)
	return true
}
