package export

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// syncAll syncs the entire file system that contains dir.
func syncAll(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(f.Fd())), f.Close())
}
