package check

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Quarantine marks a file that the caller has found to be corrupt, so that reads report it as
// missing. It changes nothing and returns false if the file is not live (format.StateLive), or if
// its content was evicted to the S3 bucket.
func (c *Checker) Quarantine(ctx context.Context, p string) (bool, error) {
	rec, err := c.groups.ReadRecord(ctx, p)
	if err != nil {
		return false, err
	}
	if !rec.Exists() || rec.State != format.StateLive || rec.Evicted != nil {
		return false, nil
	}
	_, err = c.groups.SetState(ctx, rec, format.StateQuarantined)
	return err == nil, err
}
