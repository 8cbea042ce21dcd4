package mirror

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/expiring"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/withdrawn"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

const (
	// pruneInterval is how often a full list of losses is searched for outdated marks.
	pruneInterval = 10 * time.Minute
	// servesOther tries maxSamples of the first maxSampled cached repositories.
	maxSamples = 3
	maxSampled = 1000
)

// errVanished means that a cached tag has vanished upstream.
var errVanished = errors.New("the upstream registry no longer has the tag")

// Loss is an image that upstream no longer serves, and of which the cache may hold the last copy.
type Loss = withdrawn.Mark

// losses keeps the stored marks up to date. A failure is only logged, because the next comparison
// of the tag repeats the change.
type losses struct {
	m      *Mirror
	recent snapshot[*withdrawn.List]
	pruned expiring.Map[struct{}]
}

// current returns the marks of a few seconds ago, or nil if they cannot be read or changed.
func (l *losses) current(ctx context.Context) *withdrawn.List {
	if l.m.opt.ReadOnly {
		return nil
	}
	return l.recent.get(ctx, func(ctx context.Context, _ *withdrawn.List) *withdrawn.List {
		list, _ := withdrawn.Read(ctx, l.m.Store, l.m.opt.Name != "") // Pulls must work without the storage.
		return list
	})
}

func (l *losses) add(ctx context.Context, loss Loss) {
	list := l.current(ctx)
	if list == nil || list.Has(loss) {
		return
	}
	if !list.IsFull() {
		l.changed(list.Add(ctx, loss))
		return
	}
	if _, isPruned := l.pruned.Get(""); !isPruned {
		l.pruned.Put("", struct{}{}, pruneInterval)
		l.changed(list.Prune(ctx))
		l.add(ctx, loss)
	}
}

func (l *losses) changed(err error) {
	l.recent.forget()
	if err != nil {
		l.m.opt.Logger.Warn("cannot update the list of images that upstream has withdrawn", "error", err)
	}
}

// isWithdrawn reports whether err is the denial with which upstream answers for a repository that
// has been deleted or made private. A rejected login causes a denial too, but for every request.
func (m *Mirror) isWithdrawn(ctx context.Context, repository string, err error) bool {
	failed, isFailure := errors.AsType[*remote.Error](err)
	switch {
	case !isFailure:
		return false
	case failed.IsLoginRefused(): // AcceptsLogin also succeeds if upstream does not ask for the login.
		return m.up.CheckLogin(ctx) == nil
	case failed.IsTokenRefused(): // GHCR
		return m.servesOther(ctx, repository)
	case failed.Status != http.StatusUnauthorized:
		return false
	case m.up.IsHarbor() && m.opt.Credentials == nil: // Its base path accepts no anonymous token.
		return m.servesOther(ctx, repository)
	}
	return m.up.AcceptsLogin(ctx, repository)
}

// servesOther reports whether upstream serves a tag of another repository. It tries the tags that
// have worked last, and then a few cached ones, because none has worked yet after a restart.
func (m *Mirror) servesOther(ctx context.Context, repository string) bool {
	isServed := func(tag images.ImageRef) bool {
		if tag.Repository == repository {
			return false
		}
		d, _ := m.up.Resolve(ctx, tag.Repository, tag.Tag) // A failure yields no digest.
		return d != ""
	}
	m.doubt.mu.Lock()
	witnesses := slices.Clone(m.doubt.witnesses)
	m.doubt.mu.Unlock()
	if slices.ContainsFunc(witnesses, isServed) {
		return true
	}
	prefix := m.cache.name("")
	names, _, _ := m.Repositories(ctx, prefix, maxSampled) // Without the storage, nothing is proven.
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, prefix) || name == prefix+repository })
	for _, i := range rand.Perm(len(names))[:min(len(names), maxSamples)] {
		other := strings.TrimPrefix(names[i], prefix)
		if tags, _, hasTags := m.cachedTags(ctx, other, "", 1); hasTags && isServed(images.ImageRef{Repository: other, Tag: tags[0]}) {
			return true
		}
	}
	return false
}

// noteVanished records that a cached tag has vanished. Tags of signatures are not worth a report.
func (m *Mirror) noteVanished(ctx context.Context, repository, tag string, cached digest.Digest) {
	m.warnDaily("the upstream registry no longer has a tag; keeping its cached image", repository, tag)
	if images.AttachedTo(tag) == "" {
		m.losses.add(ctx, Loss{Image: images.ImageRef{Repository: m.cache.name(repository), Tag: tag, Digest: cached}})
	}
}

// noteOffered records that upstream serves a tag.
func (m *Mirror) noteOffered(ctx context.Context, repository, tag string) {
	list := m.losses.current(ctx)
	if list == nil {
		return
	}
	wasMarked, err := list.Clear(ctx, m.cache.name(repository), tag)
	if wasMarked {
		m.losses.changed(err)
	}
}

// noteRemoved records that a refusal has removed a cached image. tag may be empty.
func (m *Mirror) noteRemoved(ctx context.Context, repository, tag string, cached digest.Digest) {
	m.losses.add(ctx, Loss{Image: images.ImageRef{Repository: m.cache.name(repository), Tag: tag, Digest: cached}, IsRemoved: true})
}

// storedLosses returns the losses of all upstreams whose images can still be saved, sorted by name.
// isFull is true if later losses may have been ignored.
func (m *Mirror) storedLosses(ctx context.Context) (current []Loss, isFull bool, _ error) {
	list, err := withdrawn.Read(ctx, m.Store, m.opt.Name != "")
	if err != nil {
		return nil, false, err
	}
	current, err = list.Current(ctx)
	slices.SortFunc(current, func(a, b Loss) int { return strings.Compare(a.Image.String(), b.Image.String()) })
	return current, len(current) >= withdrawn.MaxMarks, err
}

// LossReport describes a loss. The further fields are zero for a removed image.
type LossReport struct {
	Loss
	// Platforms lists the platforms that can be pulled. An artifact has the platform "".
	Platforms  []string
	Protection mirrorcache.Protection
}

// Losses describes the losses in the repositories that isVisible selects by their stored names.
// See storedLosses for isFull.
func (r *Registries) Losses(ctx context.Context, isVisible func(repository string) bool) (reports []LossReport, isFull bool, _ error) {
	all, isFull, err := r.mirrors[0].storedLosses(ctx)
	if err != nil {
		return nil, false, err
	}
	protections, err := r.mirrors[0].opt.Space.Protections(ctx) // All mirrors share the space.
	if err != nil {
		return nil, false, err
	}
	for _, loss := range all {
		m, repository := r.find(ctx, loss.Image.Repository)
		if m == nil || !isVisible(loss.Image.Repository) {
			continue
		}
		report := LossReport{Loss: loss}
		if !loss.IsRemoved {
			report.Protection = protections[loss.Image]
			if report.Platforms, err = m.wholePlatforms(ctx, repository, loss.Image.Digest); err != nil {
				return nil, false, err
			}
		}
		reports = append(reports, report)
	}
	return reports, isFull, nil
}

// wholePlatforms names the platforms for which a cached image can be pulled without upstream.
func (m *Mirror) wholePlatforms(ctx context.Context, repository string, d digest.Digest) (names []string, _ error) {
	image, err := m.cache.manifest(ctx, repository, d)
	if errors.Is(err, images.ErrManifestUnknown) { // It has just been evicted.
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	platforms, err := m.cachedPlatforms(ctx, repository, image)
	for _, key := range slices.Sorted(maps.Keys(platforms)) {
		if !strings.HasPrefix(string(key), attestationOf) {
			names = append(names, string(key))
		}
	}
	return names, err
}
