package exposure

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/elliptics-registry/elliptics-registry/internal/base/atomicfile"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

const markerFile = "logins.json"

// File is the marker in a data directory.
type File struct {
	Marker
	path     string
	isStored bool // whether the file has exactly this Marker
}

// ReadFile reads the marker of a data directory. It needs no open storage. If the file is missing
// or damaged, it asks hadSection which sections of the configuration the directory has seen.
func ReadFile(s *config.Settings, hadSection func(key string) bool) (File, error) {
	f := File{path: filepath.Join(s.Storage.Embedded, markerFile)}
	text, err := os.ReadFile(f.path)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
	case err != nil:
		return f, fmt.Errorf("cannot tell whether this store has had logins: %w; let the registry's user read the data directory", err)
	default:
		f.Marker, f.isStored = parseMarker(text)
	}
	if !f.isStored {
		// Client CAs that are still there may always have been optional.
		lostClientCAs := hadSection("http.tls.clientcas") && len(s.Config.HTTP.TLS.ClientCAs) == 0
		f.Rules = hadSection("policy.access")
		f.Logins = f.Logins || f.Rules || hadSection("auth") || lostClientCAs
	}
	return f, nil
}

// Update adds the logins of the settings to the file. It leaves an up-to-date file alone, so that a
// start on a full disk needs no space for it.
func (f File) Update(s *config.Settings) error {
	next := f.after(s)
	isUpToDate := f.isStored && next == f.Marker
	if isUpToDate || !next.Logins {
		return nil
	}
	return atomicfile.Write(f.path, next.encode(), 0o644)
}
