package driverfs

import (
	"errors"
	"io/fs"
)

// Errors of the filesystem. They are returned wrapped in an error that puts the path before their
// text, as in "PATH: is a directory".
var (
	ErrNotExist   = errors.New("does not exist")
	ErrNotDir     = errors.New("is not a directory")
	ErrIsDir      = errors.New("is a directory")
	ErrUnfinished = errors.New("is an unfinished upload")
	// ErrIncomplete means that too many replicas of a directory's journal are damaged.
	ErrIncomplete = errors.New(`has a damaged listing, which may lack names; run "elliptics-registry fsck --repair"`)
	// ErrQuarantined means that every group answered, and none has an intact copy of the file. The
	// file can still be overwritten or deleted.
	ErrQuarantined = errors.New("is quarantined: no group has an undamaged copy")
)

// pathError adds the operation and path to an error.
func pathError(op, path string, err error) error {
	return &fs.PathError{Op: op, Path: path, Err: err}
}
