package local

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fsync"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// The packages and the container image use these names and paths.
const (
	serviceName   = "elliptics-registry" // the name of the system user, its group, and the systemd unit
	InstalledData = "/var/lib/elliptics-registry"
	InstalledLogs = "/var/log/elliptics-registry"
	InstalledUnit = "/usr/lib/systemd/system/elliptics-registry.service"
)

// defaultConfigs holds the SHA-256 digest of every default configuration file that a released
// package or container image has shipped. A file with one of these digests is unedited, so "init"
// may overwrite it. Never remove an entry, because upgraded installations still have their old
// file.
var defaultConfigs = []string{
	"46cfcafddd14b47b311552ff886f09b7d572beda49692daea932496b57dbda57", // the deb and RPM packages of commit b4c51f11
	"141a975a6b962599e0653d70317ec46c6ac3db1c22474ba7cfd7bb6c8f1cf220", // the packages up to commit d3e2b8b0
	"1e758e74fe2911327e6baf3fe3fb64e697f18276748a0d7075e7a01c16376a3f", // later packages
	ImageConfigDigest,
}

// ImageConfigDigest identifies the container image's configuration since commit b4c51f11.
const ImageConfigDigest = "a7d5152bf47b4e63bc7dbce13fbdf1a92f970cecbd202a030fb61b80d07a7661"

// IsDefaultConfig reports whether a file is an installed configuration that nobody has edited.
func IsDefaultConfig(path string) bool { return HasDigest(path, defaultConfigs...) }

// HasDigest reports whether a regular file has one of the SHA-256 digests, which are hexadecimal.
// It ignores CRLF line endings, which images from earlier clones on Windows have left in volumes.
func HasDigest(path string, digests ...string) bool {
	if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() {
		return false
	}
	text, err := credentials.ReadText(path)
	text = bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
	return err == nil && slices.Contains(digests, fmt.Sprintf("%x", sha256.Sum256(text)))
}

// IsInstalled reports whether an absolute path is in the directory of the installed configuration.
func IsInstalled(path string) bool { return filepath.Dir(path) == filepath.Dir(InstalledConfig) }

// Exists reports whether a path exists, without following a symbolic link.
func Exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// CreateFile creates a file that must not exist yet. If secret is true, only the owner can read the
// file, with one exception. If root creates the file in /etc/elliptics-registry, the group of the
// systemd service can read it too.
func CreateFile(path string, data []byte, secret bool) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err = errors.Join(err, setAccess(f, secret), fsync.File(f), f.Close()); err != nil {
		_ = os.Remove(path) // Report the original error, not a failed cleanup.
	}
	return err
}

func setAccess(f *os.File, secret bool) error {
	if !secret {
		return f.Chmod(0o644)
	}
	path, err := filepath.Abs(f.Name())
	if err != nil {
		return err
	}
	if os.Geteuid() != 0 || !IsInstalled(path) {
		return nil
	}
	group, err := user.LookupGroup(serviceName)
	if err != nil {
		return nil // No service is installed.
	}
	id, err := strconv.Atoi(group.Gid)
	if err != nil {
		return err
	}
	return errors.Join(f.Chown(-1, id), f.Chmod(0o640))
}
