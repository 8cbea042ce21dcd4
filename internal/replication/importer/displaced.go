package importer

import (
	"cmp"
	"context"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
)

// warnOfDisplaced fills Report.Displaced in a dry run.
func (im *Importer) warnOfDisplaced(ctx context.Context) error {
	// Even a returning tag can rank before an older one.
	repositories, err := im.repositoriesAtRisk(ctx, func(*arrivals) bool { return true })
	if err != nil {
		return err
	}
	if len(repositories) == 0 {
		return nil
	}
	displaced, err := im.displacedTags(ctx, repositories)
	im.report.Displaced = displaced[:min(len(displaced), maxListed)]
	switch {
	case len(displaced) > 0:
		im.warn("in total, now or once their periods end, the import would cost these existing tags: %s; to keep them, change the retention rules first", listNames(displaced))
	case err == nil:
		im.note("under the configured retention rules, the import would cost no existing tag")
	}
	return err
}

// displacedTags returns the existing tags, as REPOSITORY:TAG, that the configured rules delete in
// the rehearsal, but not in the unchanged target.
func (im *Importer) displacedTags(ctx context.Context, repositories []string) (displaced []string, _ error) {
	rules := im.opt.Retention
	with, withErr := expiredByHorizon(ctx, im.rehearsal.preview, rules, repositories)
	without, withoutErr := expiredByHorizon(ctx, im.previewOfTarget, rules, repositories)
	for _, repository := range repositories {
		existing, err := im.target.Records().SalvageList(ctx, db.TagsList(repository))
		if err != nil {
			return displaced, err
		}
		for e := range existing.All() {
			if name := repository + ":" + e.Name; with[name] && !without[name] {
				displaced = append(displaced, name)
			}
		}
	}
	return displaced, cmp.Or(im.rehearsal.failure(), withErr, withoutErr)
}

func expiredByHorizon(ctx context.Context, newPreview func(*policy.Rules) *gc.Preview, rules *policy.Rules, repositories []string) (map[string]bool, error) {
	preview := newPreview(rules)
	preview.At = preview.Horizon()
	expired, err := preview.ExpiredTags(ctx, repositories)
	names := make(map[string]bool)
	for _, e := range expired {
		names[e.Repository+":"+e.Tag] = true
	}
	return names, err
}
