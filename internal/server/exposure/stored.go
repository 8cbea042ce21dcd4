package exposure

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Stored passes the marker between a store and its backup. It always uses both the file and the
// record, because a command cannot tell a single server from a member of a cluster, and a restored
// store may become a cluster.
type Stored struct {
	Settings *config.Settings
	Records  *store.Records
	// HadSection is the argument of ReadFile. It may be nil in a server, which writes the file.
	HadSection func(key string) bool
}

// Read returns the store's marker.
func (s Stored) Read(ctx context.Context) (layout.Marker, error) {
	hadSection := s.HadSection
	if hadSection == nil {
		hadSection = func(string) bool { return false }
	}
	file, err := ReadFile(s.Settings, hadSection)
	if err != nil {
		return layout.Marker{}, err
	}
	record, err := s.record().load(ctx)
	return layout.Marker(file.Marker).With(layout.Marker(record)), err
}

// ReadServed is like Read, but includes the logins of the running server, which may not have been
// able to store them yet.
func (s Stored) ReadServed(ctx context.Context) (layout.Marker, error) {
	m, err := s.Read(ctx)
	return layout.Marker(Marker(m).after(s.Settings)), err
}

// Inherit adds the marker of a backup to the store's own.
func (s Stored) Inherit(ctx context.Context, backup layout.Marker) error {
	if !backup.Logins {
		return nil
	}
	own, err := s.Read(ctx)
	if err != nil {
		return err
	}
	merged := own.With(backup)
	if backup.Rules && s.Settings.Config.Setup == "" {
		merged.Setup = backup.Setup // A file that has only served the empty store is still a new one.
	}
	text := Marker(merged).encode()
	if err := (datadir.Dir{Path: s.Settings.Storage.Embedded}).Write(datadir.Logins, text); err != nil {
		return fmt.Errorf("cannot record that the backup has had logins: %w", err)
	}
	return s.Records.Save(ctx, MarkerKey, text)
}

func (s Stored) record() *Record { return &Record{records: s.Records} }
