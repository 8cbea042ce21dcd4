package running

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"unicode/utf8"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running/runlist"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// maxEntries is the maximum number of image entries in all environments together. It bounds the
	// memory of readers, which cache the entire list.
	maxEntries = 200_000
	// maxEntriesPerReporter keeps one reporter from using up maxEntries, which would leave the new
	// images of all other reporters unprotected.
	maxEntriesPerReporter = maxEntries / 4
)

var (
	// ErrInvalid means that a report has no images, or that the name of its environment or of one
	// of its images is invalid.
	ErrInvalid = errors.New("the report is invalid")
	// ErrOtherReporter means that an environment belongs to another reporter.
	ErrOtherReporter = errors.New(`another user reports this environment; choose another name, or ask an administrator to run "running rm"`)
	// ErrFull means that a report would exceed the maximum number of entries, either for its
	// reporter (maxEntriesPerReporter) or for all reporters together (maxEntries).
	ErrFull = errors.New(`remove unused environments with "running rm"`)
	// ErrUnknown means that an environment does not exist.
	ErrUnknown = errors.New("no such environment")
)

// namePattern matches valid names of environments. It admits host names and the names of kubectl's
// contexts. It admits no character that a shell interprets, because operators copy names from the
// status into commands.
//
// The length is checked separately, because a pattern such as \pL{1,100} takes megabytes of memory.
var namePattern = regexp.MustCompile(`^[\pL\pN][\pL\pM\pN._:@/-]*$`)

// CheckName returns an error unless name is a valid name of an environment.
func CheckName(name string) error {
	if utf8.RuneCountInString(name) > 100 || !namePattern.MatchString(name) {
		return fmt.Errorf("%.110q cannot name an environment: begin with a letter or digit, and use up to 100 letters, digits, and the characters . _ : @ / -", name)
	}
	return nil
}

// Image is a tag or a digest in a repository of this registry.
type Image struct {
	Repository string
	Reference  string
}

func (i Image) String() string {
	if runlist.IsDigest(i.Reference) {
		return i.Repository + "@" + i.Reference
	}
	return i.Repository + ":" + i.Reference
}

// Split returns the tag and the digest of the image. Exactly one of them is "".
func (i Image) Split() (tag string, d digest.Digest) {
	if runlist.IsDigest(i.Reference) {
		return "", digest.Digest(i.Reference)
	}
	return i.Reference, ""
}

func (i Image) check() error {
	if runlist.IsDigest(i.Reference) {
		return cmp.Or(images.CheckRepository(i.Repository), images.CheckDigest(digest.Digest(i.Reference)))
	}
	return cmp.Or(images.CheckRepository(i.Repository), images.CheckTag(i.Reference))
}

// Report is the list of the images that run in an environment.
type Report struct {
	Environment string
	Reporter    string // the user; "" without authentication
	Images      []Image
	// Partial means that the reporter has seen only a part of the environment.
	Partial bool
	// Covers reports whether the reporter has the "report" permission for a repository. If Covers
	// is nil, all repositories are permitted. The caller must leave other repositories out of
	// Images, because Replace does not check that.
	Covers func(repository string) bool
}

// Replace replaces an environment's running images with those of a report. If they are unchanged,
// it costs one write. If Replace is interrupted, the next report completes the update.
//
// Images that the report omits stay protected for RollbackPeriod. That period normally begins at
// once. It begins only with a call of Confirm if the report is partial or suspicious, or if the
// reporter has lost the permission for the image's repository.
func Replace(ctx context.Context, s *images.Store, r Report) error {
	if err := CheckName(r.Environment); err != nil {
		return fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	if len(r.Images) == 0 {
		return fmt.Errorf("%w: it has no image of this registry", ErrInvalid)
	}
	reported := make(map[Image]bool, len(r.Images))
	for _, image := range r.Images {
		if err := image.check(); err != nil {
			return fmt.Errorf("%w: %w", ErrInvalid, err)
		}
		reported[image] = true
	}
	l, err := Read(ctx, s)
	if err != nil {
		return err
	}
	now := s.DB().Records().Now()
	header := newHeader(r.Environment, r.Reporter, now)
	var claim, changes []format.ListEntry
	if previous, _ := l.list.Get(header.Name); !l.list.Has(header.Name) {
		claim = append(claim, header) // Claim the environment's name before writing any image.
	} else if string(previous.Value) != string(header.Value) {
		return ErrOtherReporter
	}

	growth := len(reported)
	old := l.entriesOf(r.Environment)
	suspicious := r.Partial || hasShrunk(old, reported) || hasLostDigests(old, r.Images)
	for _, e := range old {
		switch {
		case reported[imageOf(e)]:
			growth--
		case e.State == runlist.Listed && (suspicious || (r.Covers != nil && !r.Covers(e.Repository))):
			changes = append(changes, e.In(runlist.Unconfirmed, now))
		case e.State == runlist.Listed:
			changes = append(changes, e.In(runlist.Departed, now))
		case e.State == runlist.Departed && now.Time().Sub(e.Since.Time()) >= RollbackPeriod:
			changes = append(changes, format.Drop(e.Name(), e.Since))
			growth--
		}
	}
	if err := l.checkRoom(string(header.Value), growth); err != nil {
		return err
	}
	additions := l.additions(ctx, r.Environment, slices.Collect(maps.Keys(reported)), now)
	// Write the header entry last, because it holds the time of the environment's last report. A
	// report that fails halfway then leaves that time unchanged, so an environment whose reports
	// keep failing shows up as stale.
	return l.write(ctx, slices.Concat(claim, additions, changes, []format.ListEntry{header}))
}

// newHeader returns the entry that records the last report of an environment.
func newHeader(environment, reporter string, reported format.Timestamp) format.ListEntry {
	header := format.Add(runlist.Separator+environment, reported)
	header.Value = []byte(reporter[:min(len(reporter), format.MaxEntryValue)])
	return header
}

// additions returns the entries that must be written so that an environment lists the given images.
func (l *List) additions(ctx context.Context, environment string, reported []Image, now format.Timestamp) (entries []format.ListEntry) {
	isListed := make(map[Image]bool)
	var unmarked []Image
	for _, image := range reported {
		e := runlist.Entry{Repository: image.Repository, Reference: image.Reference, Environment: environment, Existed: true}
		previous, _ := l.list.Get(e.Name())
		isListed[image] = l.list.Has(e.Name()) && runlist.State(previous.Size) == runlist.Listed
		switch {
		case string(previous.Value) != runlist.ExistedMark:
			unmarked = append(unmarked, image)
		case !isListed[image]:
			entries = append(entries, e.In(runlist.Listed, now))
		}
	}
	// An unreadable image must not fail the report. The next report looks it up again.
	lookups, err := l.lookUp(ctx, unmarked)
	for i, image := range unmarked {
		e := runlist.Entry{Repository: image.Repository, Reference: image.Reference, Environment: environment}
		if err == nil && lookups[i].err == nil {
			e.Existed = lookups[i].isPresent || l.describe(lookups[i]).Existed
		}
		if !isListed[image] || e.Existed {
			entries = append(entries, e.In(runlist.Listed, now))
		}
	}
	return entries
}

// checkRoom fails with ErrFull unless a reporter may add the given number of entries. Without
// authentication, reporters cannot be told apart, so only the total is limited.
func (l *List) checkRoom(reporter string, growth int) error {
	if growth <= 0 {
		return nil
	}
	owned := 0
	for _, e := range l.Environments() {
		if e.Reporter == reporter {
			owned += e.Images + e.Unconfirmed + e.Departed
		}
	}
	switch {
	case reporter != "" && owned+growth > maxEntriesPerReporter:
		return fmt.Errorf("the environments of one reporter are limited to %d tags and digests; use another reporter, or %w", maxEntriesPerReporter, ErrFull)
	case l.list.Len()+growth > maxEntries:
		return fmt.Errorf("all environments together are limited to %d tags and digests; %w", maxEntries, ErrFull)
	}
	return nil
}

// hasShrunk reports whether a report is suspiciously shorter than the previous report. That is the
// case if it has at most half as many repositories, or fewer than half as many tags and digests.
// Losing exactly half of the tags and digests is normal: during a rollout, both the old and the new
// images run, and afterwards only the new images do.
func hasShrunk(old []runlist.Entry, reported map[Image]bool) bool {
	references := 0
	before, after := make(map[string]bool), make(map[string]bool)
	for _, e := range old {
		if e.State == runlist.Listed {
			references++
			before[e.Repository] = true
		}
	}
	for image := range reported {
		after[image.Repository] = true
	}
	return 2*len(after) <= len(before) || 2*len(reported) < references
}

// hasLostDigests reports whether a report has no digests although the previous report had some.
// kubectl prints such a list if it may read the workloads, but not their pods.
func hasLostDigests(old []runlist.Entry, reported []Image) bool {
	hadDigests := slices.ContainsFunc(old, func(e runlist.Entry) bool { return e.State == runlist.Listed && runlist.IsDigest(e.Reference) })
	return hadDigests && !slices.ContainsFunc(reported, func(i Image) bool { return runlist.IsDigest(i.Reference) })
}

// Confirm records that an environment's unconfirmed images (see Environment.Unconfirmed) no longer
// run, as an operator has confirmed. The images then stay protected for RollbackPeriod. Confirm
// returns their number, and fails with ErrUnknown if the environment does not exist.
func Confirm(ctx context.Context, s *images.Store, environment string) (int, error) {
	l, err := readExisting(ctx, s, environment)
	if err != nil {
		return 0, err
	}
	now := s.DB().Records().Now()
	var changes []format.ListEntry
	for _, e := range l.entriesOf(environment) {
		if e.State == runlist.Unconfirmed {
			changes = append(changes, e.In(runlist.Departed, now))
		}
	}
	return len(changes), l.write(ctx, changes)
}

// Remove removes an environment, which immediately ends the protection of its images. It returns
// the number of these images, and fails with ErrUnknown if the environment does not exist.
func Remove(ctx context.Context, s *images.Store, environment string) (int, error) {
	l, err := readExisting(ctx, s, environment)
	if err != nil {
		return 0, err
	}
	var changes []format.ListEntry
	for _, e := range l.entriesOf(environment) {
		changes = append(changes, format.Drop(e.Name(), e.Since))
	}
	removed := len(changes)
	// Drop the environment's header entry last, because it names the reporter. If the removal is
	// interrupted, the remaining entries then still belong to that reporter.
	if header, ok := l.list.Get(runlist.Separator + environment); ok {
		changes = append(changes, format.Drop(header.Name, header.Timestamp))
	}
	return removed, l.write(ctx, changes)
}

func readExisting(ctx context.Context, s *images.Store, environment string) (*List, error) {
	l, err := Read(ctx, s)
	if err == nil && !l.list.Has(runlist.Separator+environment) && len(l.entriesOf(environment)) == 0 {
		err = fmt.Errorf("%.110q: %w", environment, ErrUnknown)
	}
	return l, err
}

func (l *List) entriesOf(environment string) (entries []runlist.Entry) {
	for e := range l.entries("") {
		if e.Environment == environment {
			entries = append(entries, e)
		}
	}
	return entries
}

// write appends changes to the stored list, one batch after the other.
func (l *List) write(ctx context.Context, changes []format.ListEntry) error {
	// Use the reserved disk space, so that reports succeed on a full disk. Retention keeps working
	// on a full disk, and would otherwise delete images that have just begun to run.
	ctx, cancel := l.images.DB().Detach(kv.UseReserve(ctx))
	defer cancel()
	for batch := range slices.Chunk(changes, db.MaxAppendEntries) {
		slices.SortFunc(batch, func(a, b format.ListEntry) int { // store.Entries needs the newest entry first.
			return cmp.Or(cmp.Compare(b.Timestamp, a.Timestamp), cmp.Compare(a.Name, b.Name))
		})
		if err := l.images.DB().Records().Append(ctx, db.RunningList, batch...); err != nil {
			return err
		}
	}
	return nil
}
