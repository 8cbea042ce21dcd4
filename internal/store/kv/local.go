package kv

import (
	"context"
	"errors"
)

// LocalWriter is a Store that can write directly to a group whose storage node runs in this
// process.
type LocalWriter interface {
	// WriteLocal is like Write, but neither sends a request nor copies the data. The caller must
	// not change the data until the callback "done" is called. If the disk hangs, that call may
	// come after WriteLocal has returned. If the error is ErrNotLocal, nothing was written and
	// "done" is never called.
	//
	// The value is durable once "wait" has returned nil, or immediately if "wait" itself is nil.
	//
	// After WriteLocal has returned, no later write can become durable before this one. If a later
	// write survives a power failure, this value survives too.
	WriteLocal(ctx context.Context, group uint32, key string, w Write, done func()) (wait func(context.Context) error, err error)
}

// ErrNotLocal means that a value is not in this process.
var ErrNotLocal = errors.New("the value is not stored in this process")
