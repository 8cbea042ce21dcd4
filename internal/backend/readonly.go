package backend

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// ReadOnly returns another store on the same groups, which changes nothing: what it
// finds damaged or outdated stays so. A tool that sees only some of the replicas must not
// decide what is lost. Close it before the storage.
func (s *Storage) ReadOnly() (*store.Store, error) {
	if own, ok := s.groups.(*local.Store); ok {
		return store.New(unchangedLocal{own}, s.options())
	}
	return store.New(unchangedCluster{s.groups.(*groups.Store)}, s.options())
}

// unchangedCluster and unchangedLocal ignore all changes.
type (
	unchangedCluster struct{ *groups.Store }
	unchangedLocal   struct{ *local.Store }
)

func (unchangedCluster) Write(context.Context, uint32, string, replica.Write) error { return nil }
func (unchangedCluster) Remove(context.Context, uint32, string) error               { return nil }

func (unchangedLocal) Write(context.Context, uint32, string, replica.Write) error { return nil }
func (unchangedLocal) Remove(context.Context, uint32, string) error               { return nil }
func (unchangedLocal) WriteLocal(context.Context, uint32, string, replica.Write, func()) (func(context.Context) error, error) {
	return nil, replica.ErrNotLocal
}
