package search

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Results are one page of the answer to a query.
type Results struct {
	// How the text was read, for people. The wording can change.
	Interpretation  string   `json:"interpretation"`
	Repositories    []string `json:"repositories"` // up to 100 repositories whose names match
	RepositoryCount int      `json:"repository_count"`
	// Hits are sorted by repository, and within a repository the newest is first. HitCount is the
	// number of hits on all pages.
	Hits     []Hit    `json:"hits"`
	HitCount int      `json:"hit_count"` // the number of hits on all pages
	Coverage Coverage `json:"coverage"`
}

// Hit is a manifest whose tag, digest, package, or finding matches a query.
type Hit struct {
	Repository  string        `json:"repository"`
	Digest      digest.Digest `json:"digest"`
	Tags        []string      `json:"tags,omitempty"` // up to 10 tags of the manifest and of the indexes that list it
	MoreTags    bool          `json:"more_tags,omitempty"`
	Platform    string        `json:"platform,omitempty"` // empty unless an index lists the manifest
	Pushed      time.Time     `json:"pushed"`
	HasLayer    bool          `json:"has_layer,omitempty"` // one of the image's layers matches a digest
	Matches     []Match       `json:"matches,omitempty"`   // up to 10 packages and findings
	MoreMatches bool          `json:"more_matches,omitempty"`
	Blocked     bool          `json:"blocked,omitempty"` // a block refuses the manifest
	// The last pull of the manifest, of one of its platforms, or of an index that lists it, up to a
	// day too early. A refused pull counts too. Absent if no pull was recorded.
	Pulled time.Time `json:"pulled,omitzero"`
	// The environments in which the manifest runs. Only a viewer with a login gets them.
	//
	// Index.Search leaves the field to its caller, which knows the viewer.
	Environments []string `json:"environments,omitempty"`
}

// Match describes a package, or a vulnerability in a package.
type Match struct {
	Package       string `json:"package"`
	Version       string `json:"version,omitempty"`
	Type          string `json:"type,omitempty"`
	SourcePackage string `json:"source_package,omitempty"` // the source package from which a distribution has built the package
	Vulnerability string `json:"vulnerability,omitempty"`
	Severity      string `json:"severity,omitempty"`
	Fix           string `json:"fix,omitempty"`
	Source        string `json:"source" jsonschema:"enum=scan,enum=sbom"` // where the match was found
}

func (m Match) isSameAs(other Match) bool {
	return m.Package == other.Package && m.Version == other.Version && m.Type == other.Type && m.Vulnerability == other.Vulnerability
}

// These are the values of Match.Source, which says whether a match was found in a scan result or in
// an SBOM.
const (
	SourceScan = "scan"
	SourceSBOM = "sbom"
)

const (
	maxRepositories = 100
	maxPerHit       = 10 // the maximum number of tags, and of matches, that one Hit lists
)

// found is a manifest in the search index, together with its repository. The search index may be
// outdated, so Search checks the manifest against the storage before returning it as a Hit.
type found struct {
	repository *repository
	manifest   *manifest
	byTagOnly  bool
}

// Search returns up to limit hits, starting at the hit with the given offset. The results,
// including all counts, cover only the repositories for which visible returns true. Each returned
// hit has been checked against the storage.
//
// If nothing is found, and part of the query may be in an unsupported notation, Search returns an
// error that wraps ErrQuery instead of a misleading empty result. All other errors come from the
// storage.
func (x *Index) Search(ctx context.Context, q Query, visible func(repository string) bool, offset, limit int) (*Results, error) {
	v, err := x.view(ctx, visible)
	if err != nil {
		return nil, err
	}
	results := &Results{Interpretation: q.String(), Repositories: []string{}, Coverage: Coverage{PendingRepositories: v.pending}}
	set := q.matchingTerms(v.terms)
	var page []found
	for _, r := range v.repositories {
		if q.matchesRepository(r.name) {
			results.RepositoryCount++
			if len(results.Repositories) < maxRepositories {
				results.Repositories = append(results.Repositories, r.name)
			}
		}
		results.Coverage.add(r)
		hits := r.search(&q, set)
		if from, to := max(offset-results.HitCount, 0), min(offset+limit-results.HitCount, len(hits)); from < to {
			slices.SortStableFunc(hits, func(a, b found) int { return cmp.Compare(b.manifest.pushed, a.manifest.pushed) })
			page = append(page, hits[from:to]...)
		}
		results.HitCount += len(hits)
	}
	if q.ifEmpty != nil && results.HitCount+results.RepositoryCount == 0 {
		return nil, q.ifEmpty
	}
	results.Hits = make([]Hit, len(page))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(16)
	lastPull := x.lastPulls(ctx, page)
	for i, f := range page {
		g.Go(func() (err error) {
			hit := &results.Hits[i]
			*hit, err = x.verify(ctx, &q, f)
			if err != nil {
				return err
			}
			if hit.Digest != "" {
				hit.addMatches(f.manifest, v.terms, set)
				hit.Pulled, err = lastPull(f)
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	results.Hits = slices.DeleteFunc(results.Hits, func(h Hit) bool { return h.Digest == "" })
	results.HitCount -= len(page) - len(results.Hits)
	return results, nil
}

// search returns the repository's manifests that match a query. set[n] is true if the package or
// finding with the term number n matches the query.
func (r *repository) search(q *Query, set []bool) (hits []found) {
	sboms := make(map[*packageList]bool) // One SBOM can apply to many images, but is read only once.
	hasTerm := func(list *packageList, source string) bool {
		has, known := sboms[list]
		if !known {
			list.terms.each(set, func(int) bool { has = true; return false })
		}
		if source == SourceSBOM {
			sboms[list] = has
		}
		return has
	}
	layers := q.layerPrefixes()
	for i := range r.manifests {
		m := &r.manifests[i]
		matches := q.matchesDigest(m.digest) || m.hasLayer(layers)
		if set != nil && m.isImage {
			m.eachList(func(list *packageList, source string) { matches = matches || hasTerm(list, source) })
		}
		if matches || slices.ContainsFunc(m.tags, func(t *tag) bool { return q.matchesTag(r.name, t.name) }) {
			hits = append(hits, found{repository: r, manifest: m, byTagOnly: !matches})
		}
	}
	return hits
}

// verify reads the manifest and the tags of a hit from the storage, because the search index may be
// outdated. It returns the zero Hit if the manifest was deleted or no longer matches.
func (x *Index) verify(ctx context.Context, q *Query, f found) (Hit, error) {
	ctx, release := store.AsWorker(ctx)
	defer release()
	m, repository := f.manifest, f.repository.name
	rec, err := x.records.Read(ctx, db.ManifestKey(repository, m.digest))
	if err != nil {
		return Hit{}, err
	}
	if !db.Visible(rec) {
		return Hit{}, nil
	}
	var matching, others []*tag
	for _, t := range m.allTags() {
		if q.matchesTag(repository, t.name) {
			matching = append(matching, t)
		} else {
			others = append(others, t)
		}
	}
	tags := slices.Concat(matching, others)
	names := make([]string, min(len(tags), maxPerHit))
	for i := range names {
		names[i] = tags[i].name
	}
	current, err := x.images.ReadTags(ctx, repository, names)
	if err != nil {
		return Hit{}, err
	}
	hit := Hit{Repository: repository, Digest: m.digest, Platform: m.platform(), Pushed: m.pushed.Time().UTC(), MoreTags: len(tags) > maxPerHit}
	hit.HasLayer = m.hasLayer(q.layerPrefixes())
	for i, t := range current {
		if t.Digest == tags[i].digest && !slices.Contains(hit.Tags, t.Name) {
			hit.Tags = append(hit.Tags, t.Name)
		}
	}
	if f.byTagOnly && (len(hit.Tags) == 0 || !q.matchesTag(repository, hit.Tags[0])) {
		return Hit{}, nil
	}
	place := denylist.Place{Repository: repository, IsCached: x.opt.Mirrored(repository)}
	block, _ := x.images.Judge(x.images.Denylist(ctx)).OfDigest(ctx, place, m.digest) // A damaged image stays a hit.
	hit.Blocked = block != nil
	return hit, nil
}

// addMatches fills h.Matches with the matching packages and findings of the image m. A package that
// is listed by both a scan and an SBOM appears only once.
func (h *Hit) addMatches(m *manifest, terms []term, set []bool) {
	m.eachList(func(list *packageList, source string) {
		list.terms.each(set, func(number int) bool {
			match := terms[number].match(source)
			switch {
			case slices.ContainsFunc(h.Matches, match.isSameAs):
			case len(h.Matches) == maxPerHit:
				h.MoreMatches = true
			default:
				h.Matches = append(h.Matches, match)
			}
			return !h.MoreMatches
		})
	})
	slices.SortFunc(h.Matches, func(a, b Match) int {
		return cmp.Or(cmp.Compare(a.Package, b.Package), cmp.Compare(a.Version, b.Version), cmp.Compare(a.Type, b.Type))
	})
}
