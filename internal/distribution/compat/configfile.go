package compat

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

// ConfigFiles says where a container keeps Distribution's configuration.
type ConfigFiles struct {
	// Usual holds the paths of registry:2 and registry:3. In the compat image, each is a copy of
	// Builtin, unless the owner has mounted another file there.
	Usual   []string
	Builtin string
}

// Container holds the paths in the compat image.
var Container = ConfigFiles{
	Usual:   []string{"/etc/docker/registry/config.yml", "/etc/distribution/config.yml"},
	Builtin: "/usr/share/elliptics-registry/compat.yml",
}

// IsCompatImage reports whether the program runs in the compat image.
func (c ConfigFiles) IsCompatImage() bool {
	_, err := os.Stat(c.Builtin)
	return err == nil
}

// Choose returns the file to load if the command line has the given name, which may be "". A
// mounted file wins over a built-in one, because ignoring it could drop a login.
func (c ConfigFiles) Choose(name string) (string, error) {
	builtin, err := yamldoc.ReadFile(c.Builtin)
	if errors.Is(err, fs.ErrNotExist) || name != "" && !slices.Contains(c.Usual, filepath.Clean(name)) {
		return name, nil
	}
	if err != nil {
		return "", err
	}
	if text, _ := yamldoc.ReadFile(name); name != "" && !bytes.Equal(text, builtin) {
		return name, nil // If the file is unreadable, loading it reports that.
	}
	chosen, content := c.Builtin, builtin
	for _, path := range c.Usual {
		text, err := yamldoc.ReadFile(path)
		switch {
		case !exists(path):
		case err != nil:
			return "", fmt.Errorf("configuration: %w", err)
		case bytes.Equal(text, builtin), bytes.Equal(text, content):
		case chosen != c.Builtin:
			return "", fmt.Errorf(`%s and %s differ; remove one, or name one as the container's command, as in "serve %[1]s"`, chosen, path)
		default:
			chosen, content = path, text
		}
	}
	return chosen, nil
}

// CheckAbsent returns an error if there is a file that the ordinary image would ignore.
func (c ConfigFiles) CheckAbsent(ownConfig string) error {
	i := slices.IndexFunc(c.Usual, exists)
	if i < 0 {
		return nil
	}
	return fmt.Errorf("this image would ignore %s, including its logins; use the image whose tag ends in -compat, "+
		"or move the settings to %s (see %s)", c.Usual[i], ownConfig, manual)
}

const manual = "docs/recipes/replace-distribution.md"

// exists also returns true if it cannot tell, as in a directory that belongs to another user.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}
