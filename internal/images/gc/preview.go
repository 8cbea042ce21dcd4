package gc

import (
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// PreviewRetention returns what ApplyRetention would delete in the given repositories if the
// registry had these rules, including deferred deletions. It deletes nothing. If the error wraps
// store.ErrSkipped, the result omits only repositories with unreadable records.
func (c *Collector) PreviewRetention(ctx context.Context, rules *policy.Rules, repositories []string) (expired []Expired, err error) {
	_ = c.images.StorePulls(ctx) // As in a dry run, the pulls of the last second are optional.
	err = c.dryRun(func(scratch *Collector) error {
		scratch.images.SetRules(rules)
		var skips store.Skips
		for _, name := range repositories {
			r := &retainer{Collector: scratch, repository: name, rules: rules.Retained(name), now: c.opt.Now()}
			r.report = func(e Expired) { expired = append(expired, e) }
			if len(r.rules) == 0 {
				continue
			}
			if err := skips.Tolerate(r.run(kv.UseReserve(ctx))); err != nil {
				return err
			}
			expired = append(expired, r.deferred...)
		}
		return skips.Err()
	})
	return expired, err
}
