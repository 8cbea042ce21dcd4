package bucket

import "context"

// protectEvicted lets a superseded registry keep the blobs that it has only in the bucket. Its
// snapshots up to the fork expire with the successor's history, and the successor's sweeps would
// then delete those blobs. It therefore repeats its last snapshot after the fork, where that
// snapshot stays until an operator drops it.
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
