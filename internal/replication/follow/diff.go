package follow

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/base/clip"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
)

// Diff is the result of comparing all selected tags with the source.
type Diff struct {
	Equal     int `json:"equal"`      // tags with the same digest on both sides
	Missing   int `json:"missing"`    // tags that only the source has
	Different int `json:"different"`  // tags with different digests, or with incomplete images
	LocalOnly int `json:"local_only"` // tags that only this registry has
	// Tags lists the tags that differ between the two registries. It has at most 100,000 entries.
	Tags []TagDiff `json:"tags"`
	// LocalReferrers lists up to 100,000 referrers that only this registry has, for the tags that
	// have the same digest on both sides. They affect no count.
	LocalReferrers []LocalReferrer `json:"local_referrers,omitempty"`
	// Problems lists the repositories, tags, and patterns that could not be compared, up to
	// 100,000.
	Problems []Detail `json:"problems"`
}

// TagDiff is a tag that differs between this registry and the source.
type TagDiff struct {
	Name   string        `json:"name"`             // REPOSITORY:TAG, with the local name
	Source digest.Digest `json:"source,omitempty"` // "" if the source lacks the tag
	Local  digest.Digest `json:"local,omitempty"`  // "" if this registry lacks the tag
	// Lacks is set if the tag has the same digest in both registries, but the local image is
	// incomplete. It is the digest of a referrer or platform image that only the source has.
	Lacks digest.Digest `json:"lacks,omitempty"`
	// Revoked is the digest or tag of a signature that this registry still has, but the source has
	// deleted. It is set only if the image is otherwise identical in both registries.
	Revoked string `json:"revoked,omitempty"`
}

// LocalReferrer is a referrer that the source lacks.
type LocalReferrer struct {
	Name   string        `json:"name"` // REPOSITORY:TAG of its image, with the local name
	Digest digest.Digest `json:"digest"`
}

const maxDiffLength = 100_000

// IsComplete reports whether this registry serves every selected tag of the source.
func (d *Diff) IsComplete() bool { return d.Missing+d.Different+len(d.Problems) == 0 }

// differ computes a Diff.
type differ struct {
	*Follower

	mu       sync.Mutex
	diff     Diff
	coverage *transfer.Coverage
}

// Diff compares every selected tag with the source, and copies nothing. It is more thorough than
// Pass, because it also covers repositories that appear unchanged, repositories that are not
// followed, and differences that an operator has acknowledged. It must not run concurrently with
// Pass.
func (f *Follower) Diff(ctx context.Context, selected Selection) (*Diff, error) {
	offered, problems, err := f.offered(ctx)
	if err != nil {
		return nil, err
	}
	unoffered, err := f.unoffered(ctx, selected, offered)
	if err != nil {
		return nil, err
	}
	unoffered = slices.DeleteFunc(unoffered, func(name string) bool { return f.source.listingError(f.sourceName(name)) != nil })
	d := &differ{Follower: f, diff: Diff{Tags: []TagDiff{}, Problems: []Detail{}}, coverage: f.newCoverage()}
	g, running := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentRepositories)
	for _, name := range slices.AppendSeq(unoffered, maps.Keys(offered)) {
		if selected.has(name) {
			g.Go(func() error { return d.note(running, name, d.repository(running, name, offered[name].Name)) })
		}
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	for _, p := range f.unlistablePatterns() { // It may hide a selected repository.
		d.diff.Problems = append(d.diff.Problems, Detail{p.name, clip.Line(p.message, maxMessage)})
	}
	if len(selected.Repositories) == 0 {
		for _, p := range append(problems, unmatched(d.coverage)...) {
			d.diff.Problems = append(d.diff.Problems, Detail{strings.TrimSuffix(p.name+":"+p.item, ":"), p.message})
		}
	} else if d.diff.Equal+len(d.diff.Tags)+len(d.diff.Problems) == 0 {
		d.diff.Problems = append(d.diff.Problems, Detail{strings.Join(selected.Repositories, ", "), "neither registry has selected tags here"})
	}
	slices.SortFunc(d.diff.Tags, func(a, b TagDiff) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortFunc(d.diff.LocalReferrers, func(a, b LocalReferrer) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Digest, b.Digest))
	})
	slices.SortFunc(d.diff.Problems, func(a, b Detail) int { return cmp.Compare(a.Name, b.Name) })
	return &d.diff, nil
}

// note records an error in Diff.Problems and returns nil. If ctx has ended or the source is
// unavailable, note returns the error instead, which ends the comparison.
func (d *differ) note(ctx context.Context, name string, err error) error {
	if err == nil || isInterruption(ctx, err) {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.diff.Problems) < maxDiffLength {
		d.diff.Problems = append(d.diff.Problems, Detail{clip.Line(name, maxMessage), clip.Line(err.Error(), maxMessage)})
	}
	return nil
}

// repository compares a local repository with its counterpart at the source. name is the local
// name. sourceName is the name at the source, or "" if the source does not offer the repository.
func (d *differ) repository(ctx context.Context, name, sourceName string) error {
	ours, err := d.store.UncachedInventory(ctx, name)
	if err != nil && !errors.Is(err, images.ErrNameUnknown) {
		return err
	}
	manifests, err := d.store.ManifestSet(ctx, name)
	if err != nil {
		return err
	}
	local := make(map[string]digest.Digest, len(ours.Tags))
	for _, t := range ours.Tags {
		local[t.Name] = t.Digest
	}
	var theirs images.Inventory
	if sourceName != "" {
		if theirs, err = d.source.inventory(ctx, sourceName, maxResponse); err != nil && !errors.Is(err, images.ErrNameUnknown) {
			d.cover(sourceName, nil)
			return err
		}
	}
	if examples := d.examples(theirs); len(examples) > 0 {
		d.cover(sourceName, examples)
	}
	isSelected := func(tag string) bool {
		subject := images.AttachedTo(tag)
		return d.selection.HasTag(tag) || subject != "" && manifests.Has(subject)
	}
	findLacking := d.lackingFinder(ctx, name, sourceName, theirs)
	unconfirmed, err := d.unconfirmedSignatures(ctx, name, theirs)
	if err != nil {
		return err
	}
	signaturesOf := make(map[digest.Digest][]signature)
	for _, s := range unconfirmed {
		signaturesOf[s.subject] = append(signaturesOf[s.subject], s)
	}
	referrersOf := referrersBySubject(ours)
	var steps []func() error
	for _, t := range theirs.Tags {
		have := local[t.Name]
		delete(local, t.Name)
		if !isSelected(t.Name) {
			continue
		}
		steps = append(steps, func() (err error) {
			fullName := name + ":" + t.Name
			if !d.source.extended {
				t, err = d.source.tag(ctx, sourceName, t.Name)
			}
			result := TagDiff{Name: fullName, Source: t.Digest, Local: have}
			if err == nil && have != "" && have == t.Digest {
				var parts []digest.Digest
				result.Lacks, parts, err = findLacking(have)
				if err == nil {
					result.Revoked, err = d.findRevoked(ctx, sourceName, parts, signaturesOf)
				}
				if err == nil {
					err = d.addLocalReferrers(ctx, sourceName, result, parts, referrersOf)
				}
			}
			if err == nil {
				d.add(result)
			}
			return d.note(ctx, fullName, err)
		})
	}
	for tag, have := range local {
		if isSelected(tag) {
			d.add(TagDiff{Name: name + ":" + tag, Local: have})
		}
	}
	return runAll(steps, maxConcurrentTags)
}

func referrersBySubject(inventory images.Inventory) map[digest.Digest][]digest.Digest {
	referrers := make(map[digest.Digest][]digest.Digest)
	for referrer, subject := range inventory.Subjects {
		referrers[subject] = append(referrers[subject], referrer)
	}
	return referrers
}

// lackingFinder returns a function that checks whether the local copy of an image has all the child
// manifests and referrers that the source serves. If one is missing, the function's first result is
// its digest. Otherwise, the first result is "", and the second lists all manifests of the image,
// including its referrers.
func (d *differ) lackingFinder(ctx context.Context, name, sourceName string, theirs images.Inventory) func(digest.Digest) (digest.Digest, []digest.Digest, error) {
	inventoried := referrersBySubject(theirs)
	related := func(m *images.Manifest) ([]digest.Digest, error) {
		_, references, err := d.store.References(m.Content, m.MediaType)
		list := slices.Clone(inventoried[m.Digest])
		for _, ref := range references {
			if ref.Manifest {
				list = append(list, ref.Digest)
			}
		}
		if err != nil {
			return list, err
		}
		if d.source.extended {
			return list, nil
		}
		// Use only the referrers API. A registry without that API lists referrers under a fallback
		// tag, which is compared like any other tag.
		referrers, err := d.source.CurrentReferrers(ctx, sourceName, m.Digest)
		for _, ref := range referrers {
			list = append(list, ref.Digest)
		}
		return list, err
	}
	return func(image digest.Digest) (digest.Digest, []digest.Digest, error) {
		visited := make(map[digest.Digest]bool)
		for queue := []digest.Digest{image}; len(queue) > 0; queue = queue[1:] {
			next := queue[0]
			if visited[next] {
				continue
			}
			visited[next] = true
			m, err := d.store.Manifest(ctx, name, next)
			if errors.Is(err, images.ErrManifestUnknown) {
				deleted, err := d.source.isDeleted(ctx, sourceName, string(next))
				if err != nil {
					return next, nil, err
				}
				if !deleted {
					return next, nil, nil
				}
				continue
			} else if err != nil {
				return "", nil, err
			}
			more, err := related(m)
			if err != nil {
				return "", nil, err
			}
			queue = append(queue, more...)
		}
		return "", slices.Sorted(maps.Keys(visited)), nil
	}
}

// findRevoked checks whether the source has deleted a signature that this registry still has for an
// image. It returns the tag or digest of the first such signature, or "" if there is none. parts
// lists the image's manifests, and signaturesOf maps each manifest to its local signatures.
func (d *differ) findRevoked(ctx context.Context, sourceName string, parts []digest.Digest, signaturesOf map[digest.Digest][]signature) (string, error) {
	for _, part := range parts {
		for _, s := range signaturesOf[part] {
			deleted, err := d.source.isDeleted(ctx, sourceName, s.reference)
			if err != nil {
				return s.reference, err
			}
			if deleted {
				return s.reference, nil
			}
		}
	}
	return "", nil
}

// addLocalReferrers reports the referrers of a tag's image that the source lacks. parts lists the
// manifests that the source names for the image, sorted. referrersOf holds the local referrers.
func (d *differ) addLocalReferrers(ctx context.Context, sourceName string, tag TagDiff, parts []digest.Digest, referrersOf map[digest.Digest][]digest.Digest) error {
	for queue := slices.Clone(parts); len(queue) > 0; queue = queue[1:] {
		for _, referrer := range referrersOf[queue[0]] {
			if _, isShared := slices.BinarySearch(parts, referrer); isShared {
				continue
			}
			queue = append(queue, referrer)
			// A source without the referrers API may have the referrer without naming it. A failed
			// lookup counts as absence, because copying a referrer twice does no harm.
			_, err := d.source.Resolve(ctx, sourceName, string(referrer))
			if isInterruption(ctx, err) {
				return err
			}
			if err != nil && string(referrer) != tag.Revoked {
				d.addReferrer(LocalReferrer{Name: tag.Name, Digest: referrer})
			}
		}
	}
	return nil
}

func (d *differ) addReferrer(r LocalReferrer) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.diff.LocalReferrers) < maxDiffLength {
		d.diff.LocalReferrers = append(d.diff.LocalReferrers, r)
	}
}

func (d *differ) cover(repository string, tags []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.coverage.AddRepository(repository)
	for _, tag := range tags {
		d.coverage.AddTag(tag)
	}
}

func (d *differ) add(t TagDiff) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case t.Source == "" && t.Local == "": // The source has just deleted the tag.
		return
	case t.Source == t.Local && t.Lacks == "" && t.Revoked == "":
		d.diff.Equal++
		return
	case t.Source == "":
		d.diff.LocalOnly++
	case t.Local == "":
		d.diff.Missing++
	default:
		d.diff.Different++
	}
	if len(d.diff.Tags) < maxDiffLength {
		d.diff.Tags = append(d.diff.Tags, t)
	}
}
