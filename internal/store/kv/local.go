package kv

import (
	"context"
	"errors"
	"io"
)

// LocalStore is a Store whose groups may be in this process or on this machine.
type LocalStore interface {
	// OpenLocal returns a reader for a value of the given size. The reader neither sends requests nor waits for the
	// disk. If OpenLocal or the reader fails, the caller must fall back to Read.
	OpenLocal(ctx context.Context, group uint32, key string, size int) (io.ReaderAt, error)
}

// LocalWriter is a Store whose groups may be in this process.
type LocalWriter interface {
	// WriteLocal is like Write, but neither sends a request nor copies the data. The data must not change until the
	// callback done is called, which may be after WriteLocal has returned, because a disk may hang.
	//
	// If a record that is written after WriteLocal has returned survives a power failure, this value survives too.
	// The value is durable when the returned function wait has returned nil, or at once if wait is nil. If the error
	// is ErrNotLocal, nothing was written and done is not called.
	WriteLocal(ctx context.Context, group uint32, key string, w Write, done func()) (wait func(context.Context) error, err error)
}

// ErrNotLocal means that a value is not in this process.
var ErrNotLocal = errors.New("the value is not stored in this process")
