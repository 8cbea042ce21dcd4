package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// ErrNoSettings means that none of the chosen snapshots has layout.Settings.
var ErrNoSettings = errors.New("holds no rules, because an earlier version has made the backup; write them from memory")

// ReadSettings returns the newest snapshot that matches a choice and has settings. It can fail with
// ErrNoBackup, ErrChoice, or ErrNoSettings.
func ReadSettings(ctx context.Context, b *layout.Bucket, c Choice) (*layout.Snapshot, error) {
	ctx = s3.WithBackoff(ctx)
	h, err := readHistory(ctx, b)
	if err != nil {
		return nil, err
	}
	candidates, err := c.candidates(ctx, b, h)
	if err != nil {
		return nil, err
	}
	slices.Reverse(candidates)
	snapshot, err := b.LastWithSettings(ctx, candidates)
	if err == nil && snapshot == nil {
		err = fmt.Errorf("%s %w", b, ErrNoSettings)
	}
	return snapshot, err
}
