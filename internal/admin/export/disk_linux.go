package export

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// syncEntries makes the names in a directory durable.
func syncEntries(dir string) error { return syncTree(dir) }

// syncTree makes everything below dir durable, by syncing its entire file system.
func syncTree(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(f.Fd())), f.Close())
}
