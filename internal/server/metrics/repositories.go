package metrics

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/usage"
)

// maxKnown limits the number of repositories that have counters in memory, whether or not these
// counters are exported. When the limit is reached, the counters of the least used repositories are
// dropped.
const maxKnown = 10_000

// repositories counts the pulls and pushes of each repository, and exports the counts of the most
// used repositories.
type repositories struct {
	shown int

	mu            sync.Mutex
	known         map[string]*use
	pulls, pushes uint64 // totals over all repositories
	total         int    // repositories in the catalog; negative if unknown
	quotas        []usage.QuotaUsage
	tokens        []Token
}

type use struct {
	pulls, pushes uint64
	usage         *images.Usage // the repository's storage usage; nil if unknown
}

func newRepositories(shown int) *repositories {
	return &repositories{shown: shown, known: make(map[string]*use), total: -1}
}

// Pulled counts a pull of a manifest.
func (m *Metrics) Pulled(repository string) { m.repositories.count(repository, 1, 0) }

// Pushed counts a push of a manifest.
func (m *Metrics) Pushed(repository string) { m.repositories.count(repository, 0, 1) }

// Used sets the storage usage of a repository.
func (m *Metrics) Used(repository string, u images.Usage) {
	r := m.repositories
	r.mu.Lock()
	defer r.mu.Unlock()
	if at := r.known[repository]; at != nil {
		at.usage = &u
	}
}

// Catalogued sets the number of repositories in the catalog.
func (m *Metrics) Catalogued(n int) {
	m.repositories.mu.Lock()
	defer m.repositories.mu.Unlock()
	m.repositories.total = n
}

// MostUsed returns the names of the most used repositories. Only these repositories get their own
// time series.
func (m *Metrics) MostUsed() []string {
	m.repositories.mu.Lock()
	defer m.repositories.mu.Unlock()
	return m.repositories.mostUsed(m.repositories.shown)
}

func (r *repositories) count(repository string, pulls, pushes uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pulls, r.pushes = r.pulls+pulls, r.pushes+pushes
	if r.shown == 0 {
		return
	}
	u := r.known[repository]
	if u == nil {
		if len(r.known) >= maxKnown {
			kept := make(map[string]*use)
			for _, name := range r.mostUsed(maxKnown / 2) {
				kept[name] = r.known[name]
			}
			r.known = kept
		}
		u = new(use)
		r.known[repository] = u
	}
	u.pulls, u.pushes = u.pulls+pulls, u.pushes+pushes
}

// mostUsed returns the n most used repositories, ordered by use and then by name. Called with r.mu
// held.
func (r *repositories) mostUsed(n int) []string {
	names := slices.SortedFunc(maps.Keys(r.known), func(a, b string) int {
		ua, ub := r.known[a], r.known[b]
		return cmp.Or(cmp.Compare(ub.pulls+ub.pushes, ua.pulls+ua.pushes), cmp.Compare(a, b))
	})
	return names[:min(n, len(names))]
}

var (
	pullsDesc      = desc("pulls_total", "Pulls of manifests.")
	pushesDesc     = desc("pushes_total", "Pushes of manifests.")
	reposDesc      = desc("repositories", "Repositories in the catalog.")
	repoPullsDesc  = desc("repository_pulls_total", "Pulls of manifests, for the most used repositories.", "repository")
	repoPushesDesc = desc("repository_pushes_total", "Pushes of manifests, for the most used repositories.", "repository")
	repoTagsDesc   = desc("repository_tags", "Tags, for the most used repositories.", "repository")
	repoBytesDesc  = desc("repository_size_bytes", "Bytes of the distinct blobs and manifests, for the most used repositories.", "repository")
)

// Describe implements prometheus.Collector. It sends nothing, because collector.Describe already
// describes these metrics.
func (r *repositories) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (r *repositories) Collect(ch chan<- prometheus.Metric) {
	r.mu.Lock()
	defer r.mu.Unlock()
	ch <- count(pullsDesc, r.pulls)
	ch <- count(pushesDesc, r.pushes)
	collectQuotas(ch, r.quotas)
	collectTokens(ch, r.tokens)
	if r.total >= 0 {
		ch <- gauge(reposDesc, float64(r.total))
	}
	for _, name := range r.mostUsed(r.shown) {
		u := r.known[name]
		ch <- count(repoPullsDesc, u.pulls, name)
		ch <- count(repoPushesDesc, u.pushes, name)
		if u.usage != nil {
			ch <- gauge(repoTagsDesc, float64(u.usage.Tags), name)
			ch <- gauge(repoBytesDesc, float64(u.usage.Bytes), name)
		}
	}
}
