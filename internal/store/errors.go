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
