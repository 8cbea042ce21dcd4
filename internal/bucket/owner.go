package bucket

import "context"

// OwnsBucket reports whether the registry may add objects beside its backup. That is so once the
// backup has accepted the bucket, unless the registry is read-only, or the bucket has since been
// emptied or replaced. It relies on the last readable status, so it needs no quorum.
func (b *Backup) OwnsBucket(ctx context.Context) (bool, error) {
	s := b.Status()
	if s.id == "" || s.ReadOnly != "" {
		return false, nil
	}
	id, err := b.bucket.ID(ctx)
	return id == s.id, err
}

// LeadsAlone reports whether this process is the leader, and its last round has found no other open
// branch.
func (b *Backup) LeadsAlone() bool {
	s := b.Status()
	return b.leading.Load() != nil && s.isChecked && s.Error == "" && len(s.OpenBranches) == 0
}
