package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonlimit"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
)

const (
	maxConcurrentTags = 4
	// searchInterval is how often the follower asks the source for new referrers of each image.
	// Newly copied images are checked more often. The search is not needed if the source is an
	// elliptics-registry, which lists all referrers of a repository in one response.
	searchInterval = time.Hour
	// maxRetryDelay limits the backoff for an image that the source cannot deliver.
	maxRetryDelay = 15 * time.Minute
	// maxFailures limits how many images of a repository the follower remembers as failed, so that
	// a broken source cannot fill the memory. Further failed images get no backoff, and are retried
	// in every pass.
	maxFailures = 32
	// maxItemFailures limits how many failed tags and referrers of one repository are reported
	// individually.
	maxItemFailures = 1000
)

// result is the outcome of the last comparison of a repository.
type result struct {
	replaced bool // the source has a new registry ID, and the local tags do not match the new source yet
	vanished bool
	tags     int // the number of selected tags that exist locally
	// arrived holds the creation time of each local tag that was created within the last
	// guardWindow. Follower.newTags uses it to count the new tags.
	arrived []time.Time
	copying map[digest.Digest]*download // images that are being copied
	// pending holds, for each tag, the oldest change whose image is still being copied (see
	// comparison.catchUp).
	pending map[string]*change
	// next is the first tag whose download could not start because too many downloads were running.
	// The next comparison begins with this tag.
	next      string
	paused    []string                  // tags that were changed locally, and so are not overwritten
	kept      map[string]bool           // local tags that the source has deleted, or that are not selected
	changes   []*change                 // moves and deletions that were not applied yet
	failed    map[digest.Digest]failure // images that could not be copied
	expired   int                       // the number of the source's tags that a local retention rule has deleted
	anExpired string                    // the alphabetically first tag that a retention rule has deleted
	deleted   []string                  // the source's tags that were deleted locally other than by retention, as by a purge
	failures  map[string]error          // errors of single tags and referrers, keyed by a label such as "tag v1"
	behind    error                     // set while downloads are still running; names the first unfinished tag or referrer
	err       error                     // why the repository as a whole could not be compared
}

// fail records that a tag or referrer could not be brought in step with the source. item is its
// label in the report, such as "tag v1".
func (r *result) fail(item string, err error) {
	if r.failures == nil {
		r.failures = make(map[string]error)
	}
	if len(r.failures) < maxItemFailures {
		r.failures[item] = errors.New(clip.Line(err.Error(), maxMessage))
	} else {
		r.failures["the remaining tags"] = fmt.Errorf("more than %d have failed", maxItemFailures)
	}
}

// isInterruption reports whether an error means that ctx has ended or that the source is
// unavailable. Such an error ends the whole pass, and is not the fault of the tag or image that was
// being processed.
func isInterruption(ctx context.Context, err error) bool {
	return err != nil && ctx.Err() != nil || errors.Is(err, remote.ErrUnavailable)
}

// failure records when the source first and last failed to deliver an image. The next attempt waits
// for last minus first, up to maxRetryDelay, so the delay doubles with each failure. This keeps the
// follower from downloading a large, damaged layer in every pass.
type failure struct {
	first, last time.Time
	err         error
}

// comparison holds the state of a running comparison of one repository with the source.
type comparison struct {
	*Follower
	r      *repository
	owner  images.Owner
	copies *transfer.Repository
	start  time.Time
	search bool                       // whether this comparison checks every image for new referrers
	listed map[string]images.TagState // the source's tags
	// taggedImages holds the images that have a tag at the source, if its inventory has digests.
	taggedImages map[digest.Digest]bool
	// pushed maps the name of each local tag to the time at which its current image was originally
	// pushed. For a copied tag, that is the time of the push to the source.
	pushed map[string]time.Time
	// synced maps each tag that is attached to an image, such as a cosign signature, to a function
	// that syncs the tag. The function does its work only on the first call.
	synced        map[string]func() error
	pushTimes     map[string]time.Time // when the source's tags were pushed; valid after loadPushTimes
	loadPushTimes func() error

	gate *images.Gate

	mu sync.Mutex
	// copiedEarlier holds the images whose download began in an earlier pass. It maps each image to
	// the transfer.Repository that performed the download.
	copiedEarlier map[digest.Digest]*transfer.Repository
	newest        []digest.Digest // the repository's newest local images, the newest one first
	result
}

// compare compares one repository with the source. It copies new images and creates new tags at
// once. Moves and deletions of existing tags are only recorded in r.changes, to be applied at the
// end of the pass.
func (f *Follower) compare(ctx context.Context, r *repository) error {
	start := f.now()
	owner, err := f.store.Owner(ctx, r.name)
	if err != nil {
		return err
	}
	r.noteOwner(&owner, f.opt.Name)
	if f.failedOver && !r.followed.Load() {
		// After a failover to this registry, the follower must not start to follow more
		// repositories. Skip this repository, and clear the time of its last comparison, so that it
		// is compared as soon as following resumes.
		r.setResult(time.Time{}, result{})
		return nil
	}
	if !r.promoted {
		if err := f.checkFollowable(ctx, r, &owner); err != nil {
			r.changes = nil
			return err
		}
	}
	var inventory images.Inventory
	if !r.large {
		inventory, err = f.source.inventory(ctx, r.offered.Name, smallResponse)
		r.large = errors.Is(err, remote.ErrTooLong) || errors.Is(err, jsonlimit.ErrTooManyValues)
	}
	if r.large {
		if err := f.largeComparison.Acquire(ctx, 1); err != nil {
			return err
		}
		defer f.largeComparison.Release(1)
		inventory, err = f.source.inventory(ctx, r.offered.Name, maxResponse)
	}
	if r.followed.Load() && !isInterruption(ctx, err) && f.hasVanished(r, &owner, err) {
		return f.noteVanished(ctx, r)
	}
	if err != nil && !errors.Is(err, images.ErrNameUnknown) {
		// Discard the planned moves and deletions, because they cannot be checked without the
		// source's tag list.
		r.changes = nil
		return err
	}
	r.examples = f.examples(inventory)
	switch {
	case r.promoted:
		r.setResult(start, result{})
		return nil
	case !r.followed.Load() && len(r.examples) == 0:
		// The source has no selected tags in this repository. Do not mark the repository as
		// followed yet, because the follower never removes that mark.
		return nil
	}
	// The last entry of Via is the source's registry ID. If it differs from the stored ID, the
	// source was replaced, for example by a restore, and its changes need an operator's
	// confirmation.
	via := r.offered.Via
	replaced := r.followed.Load() && len(via) > 0 && len(owner.Via) > 0 && via[len(via)-1] != owner.Via[len(owner.Via)-1]
	if replaced {
		// Keep the old ID last, so that the replacement is detected again after a restart.
		via = append(slices.Clone(via), owner.Via[len(owner.Via)-1])
	}
	if err := f.claim(ctx, r, &owner, via, start); err != nil {
		return err
	}
	c := &comparison{
		Follower: f, r: r, owner: owner, copies: f.copier.Repository(r.offered.Name, r.name),
		gate: f.store.Gate(f.actorWith(false)), start: start, search: start.Sub(r.searched) >= searchInterval,
		copiedEarlier: make(map[digest.Digest]*transfer.Repository),
		result: result{
			replaced: replaced, kept: make(map[string]bool), failed: make(map[digest.Digest]failure),
			copying: make(map[digest.Digest]*download), pending: make(map[string]*change),
		},
	}
	c.copies.UseDeltas = f.deltaState() == DeltasOffered
	c.loadPushTimes = once(func() (err error) {
		c.pushTimes, err = c.readPushTimes(ctx)
		return err
	})
	err = c.run(ctx, inventory)
	// After the source was replaced, its old ID stays stored until the local tags match the new
	// source. They match once a complete comparison finds nothing left to apply. If
	// Options.Deletions is off, confirmed deletions are never applied, so they may remain.
	matched := replaced && err == nil && c.behind == nil && len(c.failures) == 0 && slices.EqualFunc(c.changes, r.changes, func(now, before *change) bool {
		return before.confirmed && now.reference() == before.reference() && now.to.Digest == "" && !f.opt.Deletions
	})
	r.setResult(start, c.result)
	if c.search && err == nil && c.behind == nil {
		r.searched, r.searchedImages = start, nil
		r.deletedImages = nil
	}
	if !matched {
		return err
	}
	owner, err = f.store.Owner(ctx, r.name)
	if err != nil {
		return err
	}
	if !owner.FollowedBy(f.opt.Name) {
		return nil
	}
	return f.claim(ctx, r, &owner, r.offered.Via, start)
}

// examples returns a small sample of the source's tags, so that the follower need not keep the
// whole inventory. The sample has the first tag that matches each configured tag pattern, which
// shows later which patterns are in use. It is empty only if no tag is selected.
func (f *Follower) examples(inventory images.Inventory) (tags []string) {
	coverage := f.selection.Coverage()
	for _, t := range inventory.Tags {
		if coverage.AddTag(t.Name) || len(tags) == 0 && f.selection.HasTag(t.Name) {
			tags = append(tags, t.Name)
		}
	}
	return tags
}

// checkFollowable returns an error if a repository cannot follow this source, for example because
// it has local images, belongs to the mirror, or follows another source.
func (f *Follower) checkFollowable(ctx context.Context, r *repository, owner *images.Owner) error {
	switch err := images.CheckRepository(r.name); {
	case err != nil:
		return err
	case f.isMirrored(r.name):
		return errors.New("the name belongs to a registry in mirror.registries; set into, or do not select it")
	case r.followed.Load() && owner.Repository == r.offered.Name:
		return nil
	case owner.Followed():
		return fmt.Errorf("it already follows %s of the source %q", owner.Repository, owner.Source)
	case len(f.repositories) > maxRepositories:
		return fmt.Errorf("it is not followed, because the limit is %d repositories", maxRepositories)
	}
	manifests, err := f.store.ManifestSet(ctx, r.name)
	if err == nil && manifests.Len() > 0 {
		return errors.New(`it has local images, so it is not followed; set into, remove them, or run "follow failback"`)
	}
	return err
}

func (f *Follower) isMirrored(name string) bool { return f.opt.Mirrored != nil && f.opt.Mirrored(name) }

// claim records that a repository follows this source (see images.Owner), or updates the source's
// details in that record.
//
// start is stored as the time at which following began. The follower does not overwrite a tag that
// a client has pushed after that time. The caller must therefore take start before it checks that
// the repository has no local images, so that a concurrent push that the check misses is still
// protected.
func (f *Follower) claim(ctx context.Context, r *repository, owner *images.Owner, via []string, start time.Time) (err error) {
	if r.followed.Load() && owner.URL == f.opt.Client.URL && (via == nil || slices.Equal(owner.Via, via)) {
		return nil
	}
	if !r.followed.Load() {
		if r.recheck, err = f.store.Recheck(ctx, r.name); err != nil {
			return err
		}
		owner.Since = start
	}
	f.assign(owner, images.RepositorySummary{Name: r.offered.Name, Via: via})
	if err := f.store.SetOwner(ctx, r.name, *owner); err != nil {
		return err
	}
	r.followed.Store(true)
	return nil
}

func (f *Follower) assign(owner *images.Owner, offered images.RepositorySummary) {
	owner.Source = f.opt.Name
	owner.URL = f.opt.Client.URL
	owner.Repository = offered.Name
	owner.Via = offered.Via
	owner.Promoted = false
}

// run brings the repository's ordinary tags in step with the source. It then does the same for the
// referrers and attached tags of the images that exist locally. If one tag or referrer fails, run
// records the failure in c.result and continues.
func (c *comparison) run(ctx context.Context, inventory images.Inventory) error {
	local, err := c.readLocal(ctx, inventory)
	if err != nil {
		return err
	}
	if err := c.noteItem(ctx, "the order of the tags", c.copyRanks(ctx, local)); isInterruption(ctx, err) {
		return err
	}
	c.findNewestImages(local)
	// Begin with the tag whose download could not start in the previous comparison. The tags thus
	// take turns, and tags that keep moving cannot occupy all download slots forever.
	if i := slices.IndexFunc(local, func(t *db.Tag) bool { return t.Name == c.r.next }); i > 0 {
		local = slices.Concat(local[i:], local[:i])
	}
	var ordinary, attached []func() error
	unfinished := make([]bool, len(local))
	c.synced = make(map[string]func() error, len(local))
	for i, t := range local {
		c.countLocal(t)
		step := once(func() error {
			err := c.syncTag(ctx, t)
			unfinished[i] = errors.Is(err, errCopying)
			return c.noteItem(ctx, "tag "+t.Name, err)
		})
		if images.AttachedTo(t.Name) == "" {
			ordinary = append(ordinary, step)
		} else {
			attached, c.synced[t.Name] = append(attached, step), step
		}
	}
	for referrer, subject := range inventory.Subjects {
		attached = append(attached, func() error {
			return c.noteItem(ctx, clip.Line("referrer "+string(referrer), maxMessage), c.syncReferrer(ctx, referrer, subject))
		})
	}
	concurrency := c.concurrency(maxConcurrentTags)
	if err = runAll(ordinary, concurrency); !isInterruption(ctx, err) {
		err = runAll(attached, concurrency)
	}
	if !isInterruption(ctx, err) {
		err = c.noteItem(ctx, "signatures", c.findRevoked(ctx, inventory))
	}
	if c.owner.Repair && !isInterruption(ctx, err) {
		err = c.noteItem(ctx, "repair", c.repair(ctx, local))
	}
	if !isInterruption(ctx, err) {
		err = nil
	}
	for i, t := range local {
		if unfinished[i] && c.pending[t.Name] == nil {
			c.next = t.Name
			break
		}
	}
	if !c.source.extended && slices.ContainsFunc(c.changes, func(ch *change) bool { return ch.suspicion == olderImage }) {
		for _, ch := range c.changes {
			if ch.to.Digest == "" {
				ch.suspicion = withRollback
			}
		}
	}
	slices.Sort(c.paused)
	slices.Sort(c.deleted)
	slices.SortFunc(c.changes, func(a, b *change) int { return cmp.Compare(a.reference(), b.reference()) })
	return err
}

// noteItem records in c.result that a tag or referrer has failed, or is still being copied. item is
// its label, such as "tag v1". noteItem returns err with that label as a prefix, and does nothing
// if err is nil.
func (c *comparison) noteItem(ctx context.Context, item string, err error) error {
	if err == nil {
		return nil
	}
	named := fmt.Errorf("%s: %w", item, err)
	c.record(func() {
		switch {
		case isInterruption(ctx, err):
		case !errors.Is(err, errCopying):
			c.fail(item, err)
		case c.behind == nil || named.Error() < c.behind.Error():
			// If several tags or referrers are unfinished, report the alphabetically first one, so
			// that the message stays the same from pass to pass.
			c.behind = named
		}
	})
	return named
}

// runAll runs steps concurrently. If a step finds the source unavailable or is canceled, runAll
// skips the remaining steps and returns that error. Otherwise, it runs all steps, and returns the
// first error in the order of the list.
func runAll(steps []func() error, concurrency int) error {
	errs := make([]error, len(steps))
	g, unavailable := errgroup.WithContext(context.Background())
	g.SetLimit(concurrency)
	for i, step := range steps {
		g.Go(func() error {
			if unavailable.Err() == nil {
				errs[i] = step()
			}
			if errors.Is(errs[i], remote.ErrUnavailable) || errors.Is(errs[i], context.Canceled) {
				return errs[i]
			}
			return nil
		})
	}
	return cmp.Or(g.Wait(), cmp.Or(errs...))
}

// once is like sync.OnceValue, but concurrent callers wait on a channel instead of a mutex. This
// matters in tests: a step may sleep until a rate limit ends, and the fake clock of
// testing/synctest does not advance while a goroutine waits for a mutex.
func once(step func() error) func() error {
	var started atomic.Bool
	var err error
	done := make(chan struct{})
	return func() error {
		if !started.Swap(true) {
			err = step()
			close(done)
		}
		<-done
		return err
	}
}

// readLocal returns the local state of all selected tags that exist locally or at the source.
func (c *comparison) readLocal(ctx context.Context, inventory images.Inventory) ([]*db.Tag, error) {
	c.listed, c.pushed = make(map[string]images.TagState), make(map[string]time.Time)
	c.taggedImages = make(map[digest.Digest]bool)
	var names []string
	for i, t := range inventory.Tags {
		c.taggedImages[t.Digest] = true
		if err := images.CheckTag(t.Name); err != nil {
			if c.selection.HasTag(t.Name) {
				c.fail(clip.Line("tag "+t.Name, maxMessage), err)
			}
		} else if _, seen := c.listed[t.Name]; !seen {
			// If the source does not reveal when tags were pushed, assume that they were pushed in
			// the order of the list.
			t.Changed = cmp.Or(t.Changed, c.start.Add(time.Duration(i-len(inventory.Tags))*time.Microsecond))
			names, c.listed[t.Name] = append(names, t.Name), t
		}
	}
	entries, err := c.store.TagList(ctx, c.r.name)
	if err != nil && !errors.Is(err, images.ErrNameUnknown) {
		return nil, err
	}
	for _, e := range entries {
		if _, ok := c.listed[e.Name]; !ok {
			names = append(names, e.Name)
		}
		c.pushed[e.Name] = e.Set
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		unselected := !c.selection.MayNeed(name)
		if _, isLocal := c.pushed[name]; isLocal && unselected {
			c.kept[name] = true
		}
		return unselected
	})
	return c.store.ReadTags(ctx, c.r.name, names)
}

// record calls the given function, which modifies the result, with c.mu held.
func (c *comparison) record(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
}

// countLocal counts a tag if it exists locally. The count sets the limit on changes: the follower
// may move or delete only a percentage of the tags without an operator's confirmation.
//
// Call it for all tags before syncing any of them. Otherwise, an interrupted comparison would leave
// the count too low, and ordinary changes would be held back.
func (c *comparison) countLocal(t *db.Tag) {
	if n := len(t.History); t.Digest != "" && n > 0 {
		c.count(t.History[n-1].Set)
	} else if t.Digest != "" {
		c.count(t.Set)
	}
}

// count adds one to the number of local tags. If the tag first appeared (arrived) less than
// guardWindow ago, count also records that time. c.mu must be held.
func (c *comparison) count(arrived time.Time) {
	c.tags++
	if c.now().Sub(arrived) < guardWindow {
		c.arrived = append(c.arrived, arrived)
	}
}

// syncReferrer copies a referrer if its subject exists locally.
func (c *comparison) syncReferrer(ctx context.Context, referrer, subject digest.Digest) error {
	if err := errors.Join(images.CheckDigest(referrer), images.CheckDigest(subject)); err != nil {
		return err
	}
	manifests, err := c.store.ManifestSet(ctx, c.r.name)
	if err != nil {
		return err
	}
	if !manifests.Has(subject) {
		return nil
	}
	// Read the referrer's record instead of checking the list of manifests, because a crash can
	// leave a list entry that has no record.
	if _, err := c.copier.ReadStored(ctx, c.r.name, referrer); !errors.Is(err, images.ErrManifestUnknown) {
		return err
	}
	return c.copy(ctx, referrer)
}

// copy copies an image from the source, with its children and referrers. If the source has recently
// failed to deliver the image, copy returns that earlier error until a retry is due. similar is
// the result of similarImages.
func (c *comparison) copy(ctx context.Context, d digest.Digest, similar ...digest.Digest) error {
	now := c.now()
	last, failed := c.r.failed[d]
	if !failed || now.Sub(last.last) >= min(last.last.Sub(last.first), maxRetryDelay) {
		err := c.download(ctx, d, similar)
		if err == nil && c.search && !c.source.extended {
			c.noteSearched(d)
		}
		if err == nil || !transfer.IsRefusal(err) || errors.Is(err, remote.ErrUnavailable) {
			return err
		}
		last = failure{cmp.Or(last.first, now), now, err}
	}
	c.record(func() {
		if len(c.failed) < maxFailures {
			c.failed[d] = last
		}
	})
	return last.err
}
