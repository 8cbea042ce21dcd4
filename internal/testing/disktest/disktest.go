// Package disktest gives tests a disk that can decay beneath the page cache.
package disktest

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// Disk is a file system of 64 MiB on a loop device.
type Disk struct {
	Dir   string // the mount point
	t     *testing.T
	image string
}

// New mounts a Disk until the test ends. It skips the test unless it runs as root on Linux.
func New(t *testing.T) *Disk {
	t.Helper()
	_, noLoop := os.Stat("/dev/loop-control")
	_, noProgram := exec.LookPath("mkfs.ext4")
	if os.Geteuid() != 0 || noLoop != nil || noProgram != nil {
		t.Skip("the test needs root, loop devices, and mkfs.ext4")
	}
	d := &Disk{Dir: t.TempDir(), t: t, image: filepath.Join(t.TempDir(), "image")}
	d.run("mkfs.ext4", "-q", "-b", "4096", d.image, "64M")
	d.run("mount", "-o", "loop", d.image, d.Dir)
	t.Cleanup(func() { d.run("umount", "--lazy", d.Dir) })
	return d
}

// Decay flips a bit in each copy of data on the disk, but not in the page cache.
func (d *Disk) Decay(data []byte) {
	d.t.Helper()
	d.run("sync", "--file-system", d.Dir)
	content, err := os.ReadFile(d.image)
	require.NoError(d.t, err)
	require.True(d.t, bytes.Contains(content, data), "the data is not on the disk")
	file, err := os.OpenFile(d.image, os.O_WRONLY, 0)
	require.NoError(d.t, err)
	for at := bytes.Index(content, data); at >= 0; at = bytes.Index(content, data) {
		content[at] ^= 1
		_, err := file.WriteAt(content[at:at+1], int64(at))
		require.NoError(d.t, err)
	}
	require.NoError(d.t, file.Close())
}

// Remount empties the page cache, as a reboot does. No file may be open.
func (d *Disk) Remount() {
	d.t.Helper()
	d.run("umount", d.Dir)
	d.run("mount", "-o", "loop", d.image, d.Dir)
}

func (d *Disk) run(program string, args ...string) {
	d.t.Helper()
	out, err := exec.Command(program, args...).CombinedOutput()
	require.NoError(d.t, err, "%s: %s", program, out)
}
