package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

const (
	// recheckWindow is how long the follower keeps comparing a repository after its fingerprint has
	// changed. One comparison is not enough, because the source sets a tag in two writes. The first
	// write updates the tag list, and changes the fingerprint. The second write stores the tag
	// itself, and does not change the fingerprint. In the worst case, the source's storage delays
	// that second write by an hour.
	recheckWindow = 70 * time.Minute
	// As a safety net, each pass also compares up to maxOverdue repositories whose fingerprints are
	// unchanged, but whose last comparison is older than overdueAfter.
	overdueAfter = 24 * time.Hour
	maxOverdue   = 4

	maxConcurrentRepositories = 8
)

// repository holds what the follower knows about a repository. This state is kept only in memory,
// because it merely saves work: after a restart, every repository is compared once.
type repository struct {
	name     string                   // the local name
	offered  images.RepositorySummary // the source's latest description of the repository
	followed atomic.Bool              // the repository follows this source; see images.Owner
	promoted bool                     // the repository followed this source until a failover
	large    bool                     // the source's list of tags and referrers has exceeded smallResponse bytes
	// recheck is the timestamp that the repository's entry in db.FollowedList had when the follower
	// last read the owner record. A new timestamp means that the record must be read again.
	recheck  format.Timestamp
	changed  time.Time // when the source's fingerprint of the repository last changed
	compared time.Time // when the last comparison began; zero forces a comparison
	searched time.Time // when all images were last checked for new referrers
	local    string    // the local repository's fingerprint in the last pass; see noteLocalChanges
	sourceID string    // the source's registry ID when noteSourceID last ran for this repository
	// blocksCopied is the blocksVersion for which the source has last answered; see copyBlocks.
	blocksCopied blocksVersion
	// pullsReported is the time until which the source knows of the pulls here, or zero.
	pullsReported time.Time
	// examples holds a sample of the source's tags in this repository. The follower uses it to find
	// out which of the configured tag patterns match (see Follower.examples).
	examples []string
	// polled is set to Follower.pollStart when the repository has been compared, so that a pass
	// that resumes after a rate limit can skip the repository.
	polled time.Time
	// tagged is set when the follower writes a tag, and makes the next pass compare the repository
	// again. Normally the changed local fingerprint does that too. But if the new tag is purged
	// before the next pass, the fingerprint returns to its old value, and the purge would go
	// unnoticed.
	tagged atomic.Bool
	// verified holds the source's digest for each tag that the current comparison has already
	// checked, or "" if the source lacks the tag. If a rate limit interrupts the comparison, the
	// next pass skips these tags. The map is cleared once the comparison and its downloads have
	// finished, and when a new poll starts.
	verified map[string]digest.Digest
	// searchedImages holds the images that the current search for new referrers has already
	// checked. With a slow source, the search takes several passes, and would otherwise start over
	// in each of them.
	searchedImages map[digest.Digest]bool
	// revoked holds the local signatures that the source has revoked, by tag or digest. With some
	// sources, only the hourly search for referrers discovers revocations. The comparisons between
	// two searches recheck just the signatures in this map.
	revoked map[string]bool
	// deletedImages holds the signed images that the source has deleted. A signature that
	// disappeared together with its image does not count as revoked. The map saves asking the
	// source about these images in every pass. It is cleared after each search for referrers.
	deletedImages map[digest.Digest]bool
	result

	downloads atomic.Int32 // the number of running downloads, including those that earlier passes started
}

func (r *repository) noteOwner(owner *images.Owner, source string) {
	r.followed.Store(owner.FollowedBy(source))
	r.promoted = owner.Promoted && owner.Source == source
}

// isDue reports whether a repository must be compared with the source. A comparison is always due
// if the source reports no fingerprint for the repository, or if the last comparison has left work
// to do. Otherwise, the repository is compared when its fingerprint changes, and then again at
// doubling intervals until recheckWindow has passed.
func (r *repository) isDue(now time.Time) bool {
	if r.compared.IsZero() || r.offered.Fingerprint == "" || r.isUnsettled() || len(r.failures) > 0 || r.replaced {
		return true
	}
	age := r.compared.Sub(r.changed)
	return age < recheckWindow && now.Sub(r.changed) >= min(2*age, recheckWindow)
}

// isUnsettled reports whether the repository's last comparison failed or left downloads running.
// The result of such a comparison is incomplete: it may not list every tag that differs.
func (r *repository) isUnsettled() bool { return r.err != nil || r.behind != nil }

var errSelf = errors.New("the URL leads to this registry itself; check the URL and its DNS name")

// Pass compares the repositories that may have changed, applies the differences, and returns the
// new status. The method Run calls Pass periodically. Calls of Pass must not overlap.
func (f *Follower) Pass(ctx context.Context) Status {
	report, err := f.pass(ctx)
	if errors.Is(err, remote.ErrRateLimited) {
		err = fmt.Errorf("%w; the next pass continues where this one stopped", err)
	} else {
		f.resuming = false
	}
	if ctx.Err() != nil {
		return f.Status()
	}
	f.task().Report(ctx, err)
	f.mu.Lock()
	before := f.status
	if err != nil {
		f.status.Error = clip.Line(err.Error(), maxMessage)
	} else {
		f.status.Error, f.status.Report = "", report
		f.status.Deltas = f.deltaState()
	}
	if err == nil && report.Problems+report.Held+report.Copying == 0 {
		f.status.Synced = f.pollStart
	}
	if f.status.FirstCopied.IsZero() && report.Tags > 0 && report.Copying == 0 {
		f.status.FirstCopied = f.now()
	}
	s := f.status
	f.mu.Unlock()
	// Log each warning when it appears or changes, instead of in every pass.
	for _, advice := range s.Advice() {
		if !slices.Contains(before.Advice(), advice) {
			f.opt.Logger.Warn(advice)
		}
	}
	for _, d := range s.Details {
		if !slices.Contains(before.Details, d) {
			f.opt.Logger.Warn("not in step with the source", "name", d.Name, "reason", d.Message)
		}
	}
	return f.Status()
}

// startOrResumePoll resumes the current poll if a rate limit has kept it from finishing. Otherwise,
// it starts a new poll at the given time, and forgets which repositories and tags were checked.
//
// A download can fail because of the limit after its pass has ended. The poll is resumed in that
// case too, because a new poll would spend the permitted requests on the other repositories again,
// and could reach the limit at the same download every time.
func (f *Follower) startOrResumePoll(start time.Time) {
	for _, r := range f.repositories {
		// Skip a repository whose comparison fails, because it may keep its downloads forever.
		if r.err == nil && r.hasRateLimitedDownload() {
			r.polled = time.Time{}
			f.resuming = true
		}
	}
	if f.resuming {
		return
	}
	f.pollStart = start
	for _, r := range f.repositories {
		r.polled, r.verified = time.Time{}, nil
	}
}

// concurrency returns how many repositories or tags the pass works on at a time, up to maximum. A
// resumed poll works on only one, because concurrent work could use up all permitted requests
// before any of it finishes.
func (f *Follower) concurrency(maximum int) int {
	if f.resuming {
		return 1
	}
	return maximum
}

// pass does the work of Pass.
func (f *Follower) pass(ctx context.Context) (Report, error) {
	start := f.now()
	if err := f.readOwners(ctx); err != nil {
		return Report{}, err
	}
	// Copy the tokens first, so that a problem with the images cannot delay the revocation of a
	// token.
	differences := f.copyTokens(ctx)
	offered, invalid, err := f.offered(ctx)
	if errors.Is(err, errSelf) && f.failedOver {
		f.pollStart = start
		return f.reportOwnAddress(), nil
	}
	if err != nil {
		return Report{}, err
	}
	// Decide only now, because the listing may have waited for a rate limit, and downloads may have
	// failed in the meantime.
	f.startOrResumePoll(start)
	due, err := f.plan(ctx, offered)
	if err != nil {
		return Report{}, err
	}
	differences = append(differences, f.copyBlocks(ctx)...)
	f.reportPulls(ctx)
	concurrency := f.concurrency(maxConcurrentRepositories)
	interrupted := each(ctx, due, concurrency, func(ctx context.Context, r *repository) error {
		if r.err = f.compare(ctx, r); isInterruption(ctx, r.err) {
			r.polled = time.Time{}
			return r.err
		}
		r.polled = f.pollStart
		if r.behind == nil {
			r.verified = nil
		}
		return nil
	})
	if interrupted != nil && !errors.Is(interrupted, remote.ErrRateLimited) {
		return Report{}, interrupted
	}
	all := make([]*repository, 0, len(f.repositories))
	for _, name := range slices.Sorted(maps.Keys(f.repositories)) {
		all = append(all, f.repositories[name])
	}
	if err := f.admit(ctx, all, interrupted == nil); err != nil {
		return Report{}, err
	}
	changed := slices.DeleteFunc(slices.Clone(all), func(r *repository) bool { return len(r.changes) == 0 })
	err = each(ctx, changed, concurrency, func(ctx context.Context, r *repository) error { return f.apply(ctx, r, interrupted == nil) })
	if err = cmp.Or(interrupted, err); err != nil {
		f.resuming = errors.Is(err, remote.ErrRateLimited)
		return Report{}, err
	}
	return f.report(ctx, all, slices.Concat(differences, invalid))
}

// reportOwnAddress returns the report of a promoted registry that has taken its source's address.
func (f *Follower) reportOwnAddress() Report {
	report := Report{HasSourceAddress: true}
	for _, r := range f.repositories {
		if r.promoted {
			report.Promoted++
		}
	}
	return report
}

// TokensPath is the path at which an elliptics-registry lists its robots' tokens for followers.
const TokensPath = "/v2/_elliptics/follow/tokens"

// tokensName takes the place of a repository in a difference that concerns the robots' tokens.
const tokensName = "robot tokens"

// copyTokens fetches the source's robot tokens, and passes them to Options.Tokens. If that fails,
// it returns the failure as a difference, so that the status reports it.
func (f *Follower) copyTokens(ctx context.Context) []difference {
	if f.opt.Tokens == nil || f.failedOver {
		return nil
	}
	document, err := f.source.GetWithPassword(ctx, TokensPath, nil, maxResponse)
	if err == nil {
		err = f.opt.Tokens(ctx, document)
	} else if remote.IsFinal(err) {
		err = fmt.Errorf("%w; the source must be a current elliptics-registry with policy.access, and the login needs the permission admin", err)
	}
	if err == nil {
		return nil
	}
	return []difference{{kind: kindUnfollowed, name: tokensName, message: err.Error()}}
}

// each calls a function for several repositories at a time. It stops at the first error.
func each(ctx context.Context, list []*repository, concurrency int, work func(context.Context, *repository) error) error {
	g, running := errgroup.WithContext(ctx)
	g.SetLimit(concurrency)
	for _, r := range list {
		g.Go(func() error {
			if running.Err() != nil {
				return nil
			}
			if err := work(running, r); err != nil {
				return fmt.Errorf("%s: %w", r.name, err)
			}
			return nil
		})
	}
	err := g.Wait()
	return cmp.Or(ctx.Err(), err)
}

// offered lists the source's repositories that the configuration selects, keyed by their local
// names. A selected repository with an invalid name is returned in invalid instead, as a difference
// to report to the operator.
func (f *Follower) offered(ctx context.Context) (offered map[string]images.RepositorySummary, invalid []difference, err error) {
	id, err := f.store.ID(ctx)
	if err != nil {
		return nil, nil, err
	}
	list, err := f.source.list(ctx, id, f.opt.Repositories)
	if err == nil && id != "" && f.source.id == id {
		err = f.checkNotSelf(ctx, id)
	}
	if err != nil {
		return nil, nil, err
	}
	offered = make(map[string]images.RepositorySummary)
	for _, r := range list {
		switch err := images.CheckRepository(r.Name); {
		case !f.selection.HasRepository(r.Name):
		case err == nil:
			offered[path.Join(f.opt.Into, r.Name)] = r
		case len(invalid) < maxItemFailures:
			invalid = append(invalid, difference{kind: kindUnfollowed, name: clip.Line(r.Name, maxMessage), message: err.Error()})
		}
	}
	return offered, invalid, nil
}

// checkNotSelf returns errSelf if the source is this very registry. An equal registry ID does not
// prove that, because a copy of the data directory has the same ID. checkNotSelf therefore stores a
// random value, the probe, and checks whether the source reports that value.
func (f *Follower) checkNotSelf(ctx context.Context, id string) error {
	probe, err := f.store.NewProbe(ctx)
	if err != nil {
		return err
	}
	if _, err := f.source.summary(ctx, id); err != nil {
		return err
	}
	// Read the stored probe value back. If another process has overwritten it in the meantime, a
	// different value in the source's response does not prove that the source is another registry.
	// To be safe, assume in that case that the source is this registry.
	own, err := f.store.Summarize(ctx, nil, id)
	if err == nil && (f.source.probe == probe || own.Probe != probe) {
		return errSelf
	}
	return err
}

// plan updates f.repositories from the list of repositories that the source offers. It returns the
// repositories that this pass must compare, starting with the most recently changed.
func (f *Follower) plan(ctx context.Context, offered map[string]images.RepositorySummary) (due []*repository, err error) {
	now := f.now()
	for name, r := range f.repositories {
		if _, ok := offered[name]; ok {
			continue
		}
		if r.followed.Load() {
			f.planUnlisted(ctx, r, offered)
			continue
		}
		r.offered, r.examples = images.RepositorySummary{}, nil
		r.setResult(time.Time{}, result{tags: r.tags, arrived: r.arrived})
		if r.recheck == 0 {
			f.mu.Lock()
			delete(f.repositories, name)
			f.mu.Unlock()
		}
	}
	if err := f.noteLocalChanges(ctx, offered); err != nil {
		return nil, err
	}
	var overdue []*repository
	for name, summary := range offered {
		r := f.repository(name)
		if r.offered.Name == "" {
			r.changed = now.Add(-time.Duration(min(max(summary.Age, 0), int64(overdueAfter.Seconds()))) * time.Second)
		} else if summary.Fingerprint != r.offered.Fingerprint {
			r.changed, r.compared = now, time.Time{}
		}
		r.offered = summary
		switch {
		case r.polled.Equal(f.pollStart) && (!r.compared.IsZero() || summary.Fingerprint == ""):
		case r.isDue(now):
			due = append(due, r)
		case now.Sub(r.compared) > overdueAfter:
			overdue = append(overdue, r)
		}
	}
	slices.SortFunc(due, func(a, b *repository) int { return cmp.Or(b.changed.Compare(a.changed), cmp.Compare(a.name, b.name)) })
	slices.SortFunc(overdue, func(a, b *repository) int { return a.compared.Compare(b.compared) })
	return append(due, overdue[:min(len(overdue), maxOverdue)]...), nil
}

// noteLocalChanges marks a repository for comparison if its local copy has changed, for example
// through a retention rule or a purge. The source's fingerprint does not reveal such changes, so a
// pass would otherwise skip the repository.
func (f *Follower) noteLocalChanges(ctx context.Context, offered map[string]images.RepositorySummary) error {
	var names []string
	for name, r := range f.repositories {
		if r.followed.Load() && offered[name].Fingerprint != "" {
			names = append(names, name)
		}
	}
	list, err := f.store.Fingerprints(ctx, names)
	for _, local := range list {
		r := f.repositories[local.Name]
		if r.tagged.Swap(false) || r.local != local.Fingerprint || r.expired > 0 && !f.hasRetention(r.name) {
			r.local, r.compared = local.Fingerprint, time.Time{}
		}
	}
	return err
}

func (f *Follower) hasRetention(repository string) bool {
	return len(f.store.Rules().Retained(repository)) > 0
}

// noteSourceID keeps two registries from following each other's copy of a repository. It is called
// for a followed repository that the source no longer offers.
//
// Suppose that the source was lost, was rebuilt empty with a new registry ID, and now follows this
// registry. If it copied the repository back, each registry would treat the repository as a copy,
// and neither would accept pushes. To prevent this, noteSourceID adds the source's new ID to
// Owner.Via. This registry never offers the repository to a registry in that list.
func (f *Follower) noteSourceID(ctx context.Context, r *repository) error {
	if f.source.id == "" || f.source.id == r.sourceID {
		return nil
	}
	owner, err := f.store.Owner(ctx, r.name)
	if err == nil && owner.FollowedBy(f.opt.Name) && len(owner.Via) > 0 && !slices.Contains(owner.Via, f.source.id) {
		// Insert the new ID at the front. The last entry must remain the source's old ID, because
		// Follower.compare uses that entry to detect that the source was replaced.
		owner.Via = append([]string{f.source.id}, owner.Via[max(0, len(owner.Via)-maxVia/2):]...)
		err = f.store.SetOwner(ctx, r.name, owner)
	}
	if err == nil {
		r.sourceID = f.source.id
	}
	return err
}

func (f *Follower) repository(name string) *repository {
	if f.repositories[name] == nil {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.repositories[name] = &repository{name: name}
	}
	return f.repositories[name]
}

// readOwners reads the owner records (images.Owner) of the repositories that an operator has
// changed since the last pass. In the first pass, it reads the records of all followed
// repositories.
func (f *Follower) readOwners(ctx context.Context) error {
	list, err := f.store.Records().List(ctx, db.FollowedList)
	if err != nil {
		return err
	}
	for e := range list.All() {
		if r := f.repository(e.Name); r.recheck != e.Timestamp {
			owner, err := f.store.Owner(ctx, r.name)
			if err != nil {
				return err
			}
			r.noteOwner(&owner, f.opt.Name)
			r.recheck = e.Timestamp
			r.compared = time.Time{}
			r.polled = time.Time{}
			r.searched, r.searchedImages = time.Time{}, nil
		}
	}
	promoted, followed := false, false
	for _, r := range f.repositories {
		promoted, followed = promoted || r.promoted, followed || r.followed.Load()
	}
	f.failedOver = promoted && !followed
	return nil
}
