package cluster

import (
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// placeOf returns what a copy of a data directory does not have: the number of a file that always stays,
// and when it was made. "" if the file system does not know.
func placeOf(dir string) string {
	var st unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, filepath.Join(dir, "LOCK"), unix.AT_SYMLINK_NOFOLLOW, unix.STATX_INO|unix.STATX_BTIME, &st)
	if err != nil || st.Mask&unix.STATX_BTIME == 0 || st.Btime.Sec == 0 {
		return ""
	}
	return fmt.Sprintf("%d %d.%09d", st.Ino, st.Btime.Sec, st.Btime.Nsec)
}
