// Package imageadmin lists, deletes, and restores images for the pages, the JSON API, and the
// commands such as "ls" and "rm".
//
// A local command calls an Operator on the storage. The registry calls one after it has checked the
// permissions. Each change is implemented once, and reports to Operator.Audit. Webhooks follow from
// images.Store.Watch, which only the registry sets.
//
// A method that changes images returns its result even after an error, to describe the finished
// part. That result is nil if the work has not begun.
package imageadmin

import (
	"context"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
)

// Operator lists, removes, and restores images. Store is required.
type Operator struct {
	Store *images.Store
	// FullName returns the stored name of a repository, which differs for the short name of a
	// mirrored one. By default, nothing is mirrored.
	FullName func(repository string) (name string, mirrored bool)
	// Visible selects the repositories for List and Deleted. By default, all are visible.
	Visible func(repository string) bool
	// MirrorSpace is the size limit of the pull-through cache in bytes, or 0.
	MirrorSpace int64
	// TrailSize returns the bytes of this machine's audit trail. It may be nil.
	TrailSize func(context.Context) int64
	By        string // the actor in the histories of tags
	IsAdmin   bool   // see permit.Actor
	Consents  bool   // running images may be removed
	// Audit is called after each attempted change, with its error. It may be nil.
	Audit func(action string, image images.ImageRef, err error)
	// Collector frees quotas. The default has no options.
	Collector *gc.Collector
	// Freeing is held while quotas are freed. It may be nil.
	Freeing *ctxlock.Mutex
	// OtherRetention returns a repository's retention rules that Store lacks, such as those of its
	// team, for MayExpire. It may be nil.
	OtherRetention func(ctx context.Context, repository string) []*policy.Retention
}

// These are the actions for Operator.Audit.
const (
	ActionDelete   = "delete"
	ActionUndelete = "undelete"
	ActionPurge    = "purge"
)

// Progress receives the number of finished items, and their total, which is 0 if it is unknown.
type Progress func(done, total int)

// ResolvedName describes how the configuration treats a repository, which need not exist.
type ResolvedName struct {
	Repository string `json:"repository"` // the name that the other methods expect
	Mirrored   bool   `json:"mirrored"`
	HasQuota   bool   `json:"has_quota"`             // a quota limits its bytes
	FreeDenied string `json:"free_denied,omitempty"` // why this login may not free the space of deleted images, if it may not
}

// Resolve returns the stored name of a repository.
func (o Operator) Resolve(_ context.Context, repository string) (ResolvedName, error) {
	name := o.resolve(repository)
	for _, scope := range o.Store.Rules().Scopes(name.Repository) {
		if slices.ContainsFunc(scope.Quotas, func(q *policy.Quota) bool { return q.Bytes > 0 }) {
			name.HasQuota = true
		}
	}
	return name, nil
}

func (o Operator) resolve(repository string) ResolvedName {
	name := ResolvedName{Repository: repository}
	if o.FullName != nil {
		name.Repository, name.Mirrored = o.FullName(repository)
	}
	return name
}

// WithDryRun calls f with o, or for a dry run, with an Operator that discards all changes.
func (o Operator) WithDryRun(dryRun bool, f func(Operator) error) error {
	if !dryRun {
		return f(o)
	}
	return o.Store.WithScratch(func(scratch *images.Store) error {
		o.Store = scratch
		o.Audit = nil
		return f(o)
	})
}

// gate returns the gate for removals.
func (o Operator) gate() *images.Gate {
	return o.Store.Gate(permit.Actor{Way: permit.Remove, Name: o.By, IsAdmin: o.IsAdmin, Consents: o.Consents})
}

func (o Operator) audit(action string, image images.ImageRef, err error) {
	if o.Audit != nil {
		o.Audit(action, image, err)
	}
}

// deadline returns the end of a restore period for a report, or nil if there is none.
func deadline(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return new(t.UTC().Truncate(time.Second))
}
