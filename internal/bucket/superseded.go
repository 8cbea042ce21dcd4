package bucket

import "context"

// protectEvicted protects the evicted blobs of a registry after another registry has claimed the
// bucket. The snapshots that both registries have in common expire with the new owner's history,
// and the new owner would then delete those blobs. protectEvicted therefore writes a copy of this
// registry's last snapshot. The copy is not part of the new owner's history, so it stays until an
// operator drops it.
func (p *publisher) protectEvicted(ctx context.Context) error {
	s := &p.state.Value
	own := p.history.Of(s.Branch)
	if !s.Evicts || s.EvictedProtected || len(own) == 0 {
		return nil
	}
	snapshot, err := p.bucket.ReadSnapshot(ctx, own[len(own)-1].Name)
	if err != nil {
		return err
	}
	name := s.Reserve(p.bucket.NewID(), p.opt.Now(), p.history)
	if err := p.save(ctx); err != nil {
		return err
	}
	if err := p.bucket.WriteSnapshot(ctx, name, snapshot); err != nil {
		return err
	}
	s.EvictedProtected = true
	return p.save(ctx)
}
