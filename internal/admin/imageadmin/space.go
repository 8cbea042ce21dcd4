package imageadmin

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// SpaceReport is the JSON output of "du".
type SpaceReport struct {
	Repositories []usage.Space `json:"repositories"`
	Total        usage.Space   `json:"total"`
	// Whether the total includes an estimate, which an exact query rules out.
	Estimated bool `json:"estimated,omitempty"`
	// Garbage describes the data that will be removed. It is absent if "du" is limited to some
	// repositories.
	Garbage *gc.Garbage `json:"garbage,omitempty"`
	// FreeBy is the time by which the space of all deleted or unused data will be free. It is
	// absent if there is no such data.
	FreeBy *time.Time `json:"free_by,omitempty"`
	// Unfinished lists the uploads that clients can still continue, oldest first. It is absent if
	// "du" is limited to some repositories.
	Unfinished     []gc.UnfinishedUpload `json:"unfinished_uploads,omitempty"`
	MoreUnfinished int                   `json:"more_unfinished_uploads,omitempty"` // the number of uploads that the list omits
	// Mirrored describes the images that are cached from other registries. It is absent if there
	// are no such images, or if "du" is limited to some repositories.
	Mirrored *MirroredSpace `json:"mirrored,omitempty"`
	// Evicted describes the blobs that are only in the bucket, and is absent if there are none.
	// These blobs also count towards all other sizes in this report.
	//
	// The figures come from the stored backup status, so they may be out of date. They always cover
	// the whole registry, even if "du" is limited to some repositories.
	Evicted *EvictedSpace `json:"evicted,omitempty"`
	// The bytes of the audit trail on the machine that answers.
	//
	// No other size includes them. The field is absent if "du" is limited to some repositories.
	AuditTrail int64 `json:"audit_trail,omitempty"`
	// Quotas are the quotas that apply to the listed repositories, the fullest first.
	Quotas []usage.QuotaUsage `json:"quotas,omitempty"`
	// Damage may hide images. It is set only with the parameter partial.
	Incomplete bool `json:"incomplete,omitempty"`
}

// Omit removes repositories and their uploads from the lists. The totals still include them.
func (r *SpaceReport) Omit(isHidden func(repository string) bool) {
	r.Repositories = slices.DeleteFunc(r.Repositories, func(s usage.Space) bool { return isHidden(s.Repository) })
	r.Unfinished = slices.DeleteFunc(r.Unfinished, func(u gc.UnfinishedUpload) bool { return isHidden(u.Repository) })
}

// EvictedSpace describes the blobs that are only in the bucket.
type EvictedSpace struct {
	Blobs int   `json:"blobs"`
	Bytes int64 `json:"bytes"`
}

// MirroredSpace describes the pull-through cache.
type MirroredSpace struct {
	Bytes int64 `json:"bytes"` // the size of the cached images, counting shared layers once
	// The limit in bytes.
	Space int64 `json:"space,omitempty"`
}

// SpaceQuery selects what Space measures.
type SpaceQuery struct {
	Within string // a repository or a prefix; "" for the whole registry
	Unique bool   // also measure what no other repository shares
	Exact  bool   // read all unreferenced blobs instead of a sample
	// Partial measures the intact part of a damaged registry instead of failing.
	Partial bool
}

// Measure calls f, and lets it tolerate gaps if q.Partial is set.
func (q SpaceQuery) Measure(ctx context.Context, records *store.Records, f func(context.Context) (*SpaceReport, error)) (*SpaceReport, error) {
	if !q.Partial {
		return f(ctx)
	}
	gaps := store.Gaps{OnlyIndexes: true}
	ctx = gaps.Tolerate(ctx)
	if err := records.CheckComplete(ctx); err != nil {
		return nil, err
	}
	r, err := f(ctx)
	if err != nil {
		return nil, err
	}
	r.Incomplete = len(gaps.Lists()) > 0
	return r, nil
}

// maxUnfinished limits SpaceReport.Unfinished.
const maxUnfinished = 10_000

// Space measures repositories. It ignores Operator.Visible.
func (o Operator) Space(ctx context.Context, q SpaceQuery) (*SpaceReport, error) {
	return q.Measure(ctx, o.Store.Records(), func(ctx context.Context) (*SpaceReport, error) { return o.space(ctx, q) })
}

func (o Operator) space(ctx context.Context, q SpaceQuery) (r *SpaceReport, err error) {
	reporter := usage.New(o.Store).WithUntagged()
	if !q.Exact {
		reporter = reporter.Estimating()
	}
	r = new(SpaceReport)
	if q.Within == "" {
		err = o.measureRegistry(ctx, reporter, q.Unique, r)
	} else {
		r.Repositories, r.Total, err = reporter.Space(ctx, q.Within, q.Unique)
	}
	if err != nil {
		return nil, err
	}
	r.Estimated = r.Total.Estimated
	if r.Repositories == nil {
		r.Repositories = []usage.Space{}
	}
	if r.Quotas, err = reporter.Quotas(ctx, q.Within); err != nil {
		return nil, err
	}
	// The sizes are useful during an unfinished restore too, because they show its progress.
	status, err := bucket.ReadStatus(ctx, o.Store)
	if err != nil && !errors.Is(err, bucket.ErrUnfinished) {
		return nil, err
	}
	if status.EvictedBlobs > 0 {
		r.Evicted = &EvictedSpace{status.EvictedBlobs, status.EvictedBytes}
	}
	if r.Total.Unused > 0 || r.Garbage != nil && r.Garbage.Bytes > 0 {
		collector := gc.New(o.Store, gc.Options{})
		last, err := collector.LastReviewDue(ctx)
		if err != nil {
			return nil, err
		}
		if !last.IsZero() {
			r.FreeBy = new(collector.FreeBy(last).UTC())
		}
	}
	return r, nil
}

func (o Operator) measureRegistry(ctx context.Context, reporter *usage.Reporter, unique bool, r *SpaceReport) (err error) {
	r.Garbage = new(gc.Garbage)
	r.Repositories, r.Total, *r.Garbage, err = reporter.SpaceAndGarbage(ctx, unique)
	if err != nil {
		return err
	}
	uploads, err := gc.New(o.Store, gc.Options{}).UnfinishedUploads(ctx)
	if err != nil {
		return err
	}
	r.Unfinished = uploads[:min(len(uploads), maxUnfinished)]
	r.MoreUnfinished = len(uploads) - len(r.Unfinished)
	if o.TrailSize != nil {
		r.AuditTrail = o.TrailSize(ctx)
	}
	mirrored, err := mirrorcache.New(o.Store, mirrorcache.Options{}).Mirrored(ctx)
	if mirrored > 0 {
		r.Mirrored = &MirroredSpace{mirrored, o.MirrorSpace}
	}
	return err
}

// Includes reports whether the query selects a repository.
func (q SpaceQuery) Includes(repository string) bool {
	return q.Within == "" || strings.HasPrefix(repository+"/", q.Within+"/")
}

// VisibleSpace returns the sizes and the total of the visible repositories, as if there were no
// others. It therefore reveals nothing about the others.
func VisibleSpace(shares *usage.Shares, q SpaceQuery, visible func(repository string) bool) (*SpaceReport, error) {
	if !shares.Complete {
		return nil, errorf(Refused, "the repositories share layers in too many combinations; only an administrator can measure them")
	}
	const ignored = -1
	separately := slices.Repeat([]int{ignored}, len(shares.List))
	together := slices.Clone(separately)
	for i, s := range shares.List {
		if visible(s.Repository) {
			separately[i] = i
		}
	}
	r := &SpaceReport{Repositories: []usage.Space{}, Total: usage.Space{Unique: -1}}
	for i, size := range shares.By(separately, len(shares.List)) {
		s := shares.List[i]
		if separately[i] == ignored || !q.Includes(s.Repository) {
			continue
		}
		together[i] = 0
		s.Unique = -1
		if q.Unique {
			s.Unique = size.Unique
		}
		r.Repositories = append(r.Repositories, s)
		r.Total.Tags += s.Tags
		r.Total.Manifests += s.Manifests
		r.Total.Untagged += s.Untagged
		r.Total.UntaggedImages += s.UntaggedImages
	}
	r.Total.Bytes = shares.By(together, 1)[0].Bytes
	return r, nil
}
