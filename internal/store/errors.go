package store

import (
	"errors"
	"io/fs"
)

var (
	errClosed  = errors.New("the storage is closed")
	errTooLong = errors.New("the write took longer than " + maxWriting.String())
)

// pathError adds the operation and the record name to err.
func pathError(op, name string, err error) error {
	return &fs.PathError{Op: op, Path: name, Err: err}
}

// ErrLoading means that a request has timed out while it waited for the totals of a long list. The
// work continues in the background.
var ErrLoading = errors.New("the totals are still being counted; try again shortly")
