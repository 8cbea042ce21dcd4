package exposure

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
)

// File is the marker in a data directory.
type File struct{ Marker }

// ReadFile reads the marker of a data directory. It needs no open storage. If the file is missing
// or damaged, it asks hadSection which sections of the configuration the directory has seen.
func ReadFile(s *config.Settings, hadSection func(key string) bool) (File, error) {
	var f File
	text, err := datadir.Logins.Read(s.Storage.Embedded)
	isIntact := false
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return f, fmt.Errorf("cannot tell whether this store has had logins: %w; let the registry's user read the data directory", err)
	default:
		f.Marker, isIntact = parseMarker(text)
		if !isIntact {
			f.Setup = s.Config.Setup // Damage must not lock out the store's own file.
		}
	}
	if !isIntact {
		// Client CAs that are still there may always have been optional.
		lostClientCAs := hadSection("http.tls.clientcas") && len(s.Config.HTTP.TLS.ClientCAs) == 0
		f.Rules = hadSection("policy.access")
		f.Logins = f.Logins || f.Rules || hadSection("auth") || lostClientCAs
	}
	return f, nil
}

// Update adds the logins of the settings to the file, which files writes.
func (f File) Update(s *config.Settings, files *datadir.Keeper) error {
	next := f.after(s)
	if !next.Logins {
		return nil
	}
	return files.Set(datadir.Logins, next.encode())
}

// RequireRules marks a data directory that receives the teams of a backup, so that a new file from
// "init" does not open them. It keeps an existing marker. hadSection is the argument of ReadFile.
func RequireRules(s *config.Settings, hadSection func(key string) bool) error {
	f, err := ReadFile(s, hadSection)
	if err != nil {
		return err
	}
	if f.Marker != (Marker{}) {
		return nil
	}
	return datadir.Dir{Path: s.Storage.Embedded}.Write(datadir.Logins, Marker{Rules: true}.encode())
}
