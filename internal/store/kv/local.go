package kv

import (
	"context"
	"errors"
)

// LocalWriter is a Store that can write directly to a group whose storage node runs in this
// process.
type LocalWriter interface {
	// WriteLocal is like Write, but neither sends a request nor copies the data. The data must not
	// change until the callback "done" is called. That call may come after WriteLocal has returned,
	// because a disk may hang.
	//
	// Writes are ordered on disk: if any record that is written after WriteLocal has returned
	// survives a power failure, the value from WriteLocal survives too.
	//
	// The value is durable once the returned function "wait" has returned nil. If "wait" itself is
	// nil, the value is already durable. If the error is ErrNotLocal, nothing was written and
	// "done" is not called.
	WriteLocal(ctx context.Context, group uint32, key string, w Write, done func()) (wait func(context.Context) error, err error)
}

// ErrNotLocal means that a value is not in this process.
var ErrNotLocal = errors.New("the value is not stored in this process")
