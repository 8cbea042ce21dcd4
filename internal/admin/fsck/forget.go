package fsck

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// forgetFindings removes the findings that no reread would end. The overflow ends with any complete
// repair, which reports all damage itself, and the others end if their loss is accepted.
func forgetFindings(ctx context.Context, records *store.Records, opt Options) error {
	if opt.DryRun {
		return nil
	}
	findings, err := records.Findings(ctx)
	if err != nil {
		return err
	}
	for _, d := range findings {
		if !opt.acceptsLoss() && d.Kind != store.DamageOverflow {
			continue
		}
		if err := records.Forget(ctx, d); err != nil {
			return err
		}
	}
	return nil
}
