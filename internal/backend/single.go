package backend

import (
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
)

// Single holds what lets the background work of a single server rest.
type Single struct {
	// Writes reports each write, including those of local commands.
	Writes *loop.Signal
	// Refusals reports each change of Storage.LastRefusal.
	Refusals *loop.Signal
	// SetVolatile sets a value that exists only in this process's memory. Other processes read it
	// with kv.Store.Read.
	SetVolatile func(key string, value []byte)
}

// Single returns the zero value unless the storage is one unreplicated group in this process.
func (s *Storage) Single() Single {
	own, ok := s.groups.(*local.KV)
	if !ok || s.Node == nil {
		return Single{}
	}
	n := nodelink.Of(s.Node)
	return Single{
		Writes:      n.Writes(),
		Refusals:    own.Refusals(),
		SetVolatile: func(key string, value []byte) { n.SetVolatile(own.ID(key), value) },
	}
}
