// Package fileversion notices that a file has changed, without reading it.
package fileversion

import (
	"os"
	"time"
)

// Version identifies one version of a file. The zero value stands for a missing file.
type Version struct{ info os.FileInfo }

// Of returns the current version of a file.
func Of(name string) (Version, error) {
	info, err := os.Stat(name)
	return Version{info}, err
}

// Equal reports whether the file is unchanged. Its time and size are not enough, because Nix and
// OSTree give all files one time, and "cp -p" preserves it.
func (v Version) Equal(other Version) bool {
	a, b := v.info, other.info
	if a == nil || b == nil {
		return a == b
	}
	return os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime()) && changeTime(a) == changeTime(b)
}

// Modified returns the file's modification time, or the zero time for a missing file.
func (v Version) Modified() time.Time {
	if v.info == nil {
		return time.Time{}
	}
	return v.info.ModTime()
}
