package bucket

import "context"

// protectEvicted keeps this registry's evicted blobs in the bucket after another registry has
// claimed the bucket. The existing snapshots are not enough: the new owner inherits them, lets them
// expire, and then deletes their blobs. protectEvicted therefore writes its last snapshot again
// under a new name. The new owner does not inherit that copy, so it stays until an operator drops
// it.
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
