package backend

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/engine/nodelink"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
)

// VerifyDisk looks for damage on the disk of a single server until ctx ends, and follows up on the
// damage that compaction finds. The members of a cluster verify their disks themselves.
func (s *Storage) VerifyDisk(ctx context.Context) {
	own, ok := s.groups.(*local.KV)
	if !ok || s.Node == nil {
		return
	}
	verifier := check.NewVerifier(s.store, own)
	nodelink.Of(s.Node).OnCorrupt(verifier.Investigate)
	if !s.Parameters.SkipsVerification {
		verifier.Run(ctx)
	}
}

// DamagedFiles lists the files that the embedded node cannot compact or rebuild because of damage.
func (s *Storage) DamagedFiles() []string {
	if s.Node == nil {
		return nil
	}
	return nodelink.Of(s.Node).DamagedFiles()
}
