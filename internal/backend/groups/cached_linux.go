package groups

import "golang.org/x/sys/unix"

// readCached fills p from the page cache, and reports whether all of the data was cached.
func readCached(path string, p []byte, offset int64) bool {
	fd, err := openFile(path)
	if err != nil {
		return false
	}
	n, err := unix.Preadv2(fd, [][]byte{p}, offset, unix.RWF_NOWAIT)
	// The error can be ignored, because nothing was written.
	_ = unix.Close(fd)
	return err == nil && n == len(p)
}

// canRead reports whether this process may read a file.
func canRead(path string) bool {
	fd, err := openFile(path)
	if err != nil {
		return false
	}
	var st unix.Stat_t
	err = unix.Fstat(fd, &st)
	_ = unix.Close(fd)
	return err == nil && st.Mode&unix.S_IFMT == unix.S_IFREG
}

func openFile(path string) (int, error) {
	return unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
}
