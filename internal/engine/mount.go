package engine

import (
	"errors"
	"syscall"
)

// HasDeadMount reports whether the open segments have become unusable, as when the daemon of a FUSE
// mount has exited, or an NFS server no longer knows their handles. Only a new Open helps then.
// Segments that were only moved or removed do not count, because closing would lose them.
//
// It usually costs one fstat, which does not wake a disk, but can block on a network mount.
func (s *DB) HasDeadMount() bool {
	var open []*segment
	s.mu.Lock()
	for _, g := range s.segments {
		if len(open) == probedSegments {
			break
		}
		g.refs++
		open = append(open, g)
	}
	s.mu.Unlock()
	defer s.release(open)
	for _, g := range open {
		_, err := g.file.Stat()
		isDead := errors.Is(err, syscall.ENOTCONN) || errors.Is(err, syscall.ESTALE) || errors.Is(err, syscall.EIO)
		if !isDead {
			return false
		}
	}
	// Some FUSE daemons can read a removed file, although they cannot stat it.
	return len(open) > 0 && !s.isDiskReadable()
}
