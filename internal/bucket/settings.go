package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// ErrOtherSetup refuses a recovery with a configuration that "init" has written since the backup
// was made. That file has the default rules, which may open what the lost ones protected.
var ErrOtherSetup = errors.New("the backup was not made with this configuration, which may lack its rules")

// CheckSetup fails with ErrOtherSetup if the bucket holds a backup that was not made with this
// value of the key setup. An empty value always passes.
func CheckSetup(ctx context.Context, b *layout.Bucket, setup string) error {
	if setup == "" {
		return nil
	}
	ctx = s3.WithBackoff(ctx)
	h, err := b.History(ctx)
	if err != nil {
		return err
	}
	if len(h.Entries) == 0 {
		return nil
	}
	for _, branch := range h.Open() {
		own := h.Of(branch)
		snapshot, err := b.LastWithSettings(ctx, h.Chain(own[len(own)-1].Name))
		if err != nil {
			return err
		}
		if snapshot != nil && snapshot.Settings.Setup == setup {
			return nil
		}
	}
	return fmt.Errorf(`%w; copy them from the output of "bucket policy %s", and remove the key "setup" once the file is right`, ErrOtherSetup, b)
}

// settings returns the Settings of the next snapshot.
func (p *publisher) settings(ctx context.Context) (*layout.Settings, error) {
	if p.opt.Settings == nil {
		return nil, nil
	}
	if own := p.opt.Settings(); own != nil {
		return own, nil
	}
	if !p.head.IsZero() {
		return p.headSettings, nil
	}
	snapshot, err := p.bucket.LastWithSettings(ctx, p.predecessors())
	switch {
	case err != nil:
		return nil, err
	case snapshot != nil:
		return snapshot.Settings, nil
	case p.opt.Server:
		return &layout.Settings{}, nil // This spares its next start the search.
	}
	return nil, nil
}

// predecessors returns the snapshots from which the next one can take its Settings, oldest first.
// For a new branch, they include those after its fork, so that going back in time loses no rule.
func (p *publisher) predecessors() []layout.Entry {
	s := &p.state.Value
	if own := p.history.Of(s.Branch); len(own) > 0 {
		return p.history.Chain(own[len(own)-1].Name)
	}
	return slices.DeleteFunc(slices.Clone(p.history.Entries), func(e layout.Entry) bool {
		return slices.Contains(s.LeftBehind, e.Branch) && !s.Inherits(e.Name)
	})
}
