//go:build full

package calendar

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/export"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/compat"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distfs"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/upgrade"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/clocktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const (
	rulePeriod    = 3 * day
	restorePeriod = day
	budgetWait    = 2 * day
	teamApp       = "teams/shop/app"
)

// releases lists the tags of each repository in the order of their original pushes, which is the
// reverse of their names' order. The rules without a period keep the last two.
var releases = []string{"d", "c", "b", "a"}

// ruleOf holds one repository for each kind of rule.
var ruleOf = map[string]policy.Retention{
	"newest":       {Newest: 2},
	"newestimages": {NewestImages: 2},
	"pushed":       {Pushed: rulePeriod},
	"pulled":       {Pulled: rulePeriod},
	"bytes":        {Bytes: 25_000},
	teamApp:        {Newest: 2},
}

func releaseImage(tag string) registrytest.Manifest {
	return registrytest.Image(strings.Repeat(tag, 10_000))
}

// promise says for how long after their arrival docs/reference/retention.md keeps the tags that a
// rule will delete.
type promise struct{ newest, pushed, pulled, bytes time.Duration }

var (
	asNew       = promise{0, rulePeriod, rulePeriod, budgetWait}
	asDated     = promise{restorePeriod, rulePeriod, rulePeriod, budgetWait}
	asRestored  = promise{restorePeriod, restorePeriod, restorePeriod, restorePeriod}
	asReturning = promise{restorePeriod, rulePeriod, rulePeriod, restorePeriod}
)

func (p promise) under(rule policy.Retention) time.Duration {
	switch {
	case rule.Pushed > 0:
		return p.pushed
	case rule.Pulled > 0:
		return p.pulled
	case rule.Bytes > 0:
		return p.bytes
	}
	return p.newest
}

// origin is a site whose releases are older than all periods, with its backup.
type origin struct {
	*site
	fake   *s3test.Server
	pushed map[string]time.Time // by tag
}

func newOrigin(t *testing.T) *origin {
	o := &origin{fake: s3test.NewServer(t), pushed: make(map[string]time.Time)}
	o.site = startSite(t, o.bucketSection()+accessRules)
	for _, tag := range releases {
		o.pushed[tag] = time.Now()
		for repository := range ruleOf {
			o.ci.Push(repository, releaseImage(tag), tag)
		}
		clocktest.Advance(t, time.Minute)
	}
	machines{o.site}.wait(t, 4, day)
	return o
}

func (o *origin) bucketSection() string {
	opt := o.fake.Options
	return fmt.Sprintf("bucket: {url: %q, endpoint: %q, region: us-east-1, credentials: %q, restore: true}", opt.URL, opt.Endpoint, opt.Credentials)
}

// asDistribution calls write for each file of the releases in Distribution's format, oldest first.
func (o *origin) asDistribution(write func(path string, content []byte, modified time.Time)) {
	for _, tag := range releases {
		store := func(b registrytest.Blob, links func(repository string, d distpath.Digest) []string) {
			d := distpath.Digest{Algorithm: string(digest.SHA256), Hex: b.Digest.Encoded()}
			write(distpath.BlobData(d), b.Content, o.pushed[tag])
			for repository := range ruleOf {
				for _, link := range links(repository, d) {
					write(link, []byte(b.Digest), o.pushed[tag])
				}
			}
		}
		m := releaseImage(tag)
		for _, b := range m.Blobs {
			store(b, func(repository string, d distpath.Digest) []string {
				return []string{distpath.LayerLink(repository, d)}
			})
		}
		store(m.Blob, func(repository string, d distpath.Digest) []string {
			return []string{distpath.ManifestLink(repository, d), distpath.TagLink(repository, tag)}
		})
	}
}

func (o *origin) volume() string {
	root := o.t.TempDir()
	o.asDistribution(func(path string, content []byte, modified time.Time) {
		path = filepath.Join(root, path)
		require.NoError(o.t, os.MkdirAll(filepath.Dir(path), 0o755))
		require.NoError(o.t, os.WriteFile(path, content, 0o600))
		require.NoError(o.t, os.Chtimes(path, modified, modified))
	})
	return root
}

// converted returns a site that has just converted the releases from the storage driver's layout.
func (o *origin) converted(t *testing.T) *origin {
	c := &origin{fake: s3test.NewServer(t), pushed: o.pushed}
	c.site = startSite(t, c.bucketSection()+accessRules)
	records := c.server.Storage().Store()
	files := driverfs.New(records)
	var last time.Time
	o.asDistribution(func(path string, content []byte, modified time.Time) {
		if !modified.Equal(last) {
			clocktest.Advance(t, time.Minute)
			last = modified
		}
		require.NoError(t, files.Put(t.Context(), path, content))
	})
	machines{c.site}.wait(t, 4, day)
	converter, err := upgrade.New(records, upgrade.Options{})
	require.NoError(t, err)
	report, err := converter.Run(t.Context())
	require.NoError(t, err)
	require.Empty(t, report.Problems)
	return c
}

func (o *origin) exported() string {
	dir := o.t.TempDir()
	o.export(dir)
	return export.Newest(dir)
}

// newImporter returns an importer for a source that has been prepared.
type newImporter func(*images.Store, importer.Options) *importer.Importer

func fromFiles(t *testing.T, dir string) newImporter {
	source, err := export.Open(t.Context(), dir)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, source.Close()) })
	return func(s *images.Store, opt importer.Options) *importer.Importer { return importer.New(source, s, opt) }
}

func fromBucket(source importer.Source) newImporter {
	return func(s *images.Store, opt importer.Options) *importer.Importer {
		return importer.NewForBucket(source, nil, s, opt)
	}
}

const undatedSource = "OCI layouts"

var importSources = map[string]func(*testing.T, *origin) newImporter{
	"an export":            func(t *testing.T, o *origin) newImporter { return fromFiles(t, o.exported()) },
	"Distribution's files": func(t *testing.T, o *origin) newImporter { return fromFiles(t, o.volume()) },
	undatedSource: func(t *testing.T, o *origin) newImporter {
		dir := o.exported()
		require.NoError(t, os.Remove(filepath.Join(dir, statefile.Name)))
		return fromFiles(t, dir)
	},
	"a running registry": func(t *testing.T, o *origin) newImporter {
		login := func(context.Context, bool) (string, string, error) { return "node", password, nil }
		client, err := remote.NewClient(remote.ClientOptions{URL: o.url, Credentials: login})
		require.NoError(t, err)
		t.Cleanup(client.Close)
		return func(s *images.Store, opt importer.Options) *importer.Importer {
			return importer.NewForRegistry(client, importer.Filter{}, s, opt)
		}
	},
	"a backup": func(t *testing.T, o *origin) newImporter {
		snapshot, err := restore.Open(t.Context(), layout.New(o.fake.Client(t)), restore.SourceOptions{})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, snapshot.Close()) })
		require.NoError(t, snapshot.PrepareImport(t.Context()))
		return fromBucket(snapshot)
	},
	"Distribution's bucket": func(t *testing.T, o *origin) newImporter {
		fake := s3test.NewServer(t)
		client := fake.Client(t)
		o.asDistribution(func(path string, content []byte, modified time.Time) {
			age := time.Since(modified)
			fake.Advance(-age)
			defer fake.Advance(age)
			require.NoError(t, client.Put(t.Context(), strings.TrimPrefix(path, "/"), content))
		})
		source, err := distfs.OpenBucket(t.Context(), client)
		require.NoError(t, err)
		return fromBucket(source)
	},
}

// ruled applies the rules of ruleOf to a site's storage. The server itself has no rules, so that a
// preview always precedes the first pass.
type ruled struct {
	*site
	store     *images.Store
	team      *gc.TeamRules
	collector *gc.Collector
}

func withRules(s *site) *ruled {
	rules := &policy.Rules{TeamRetention: true}
	team := &gc.TeamRules{
		Team:      &policy.Team{Name: "shop", Namespace: "teams/shop"},
		IsCurrent: func(context.Context) (bool, error) { return true, nil },
	}
	for repository, rule := range ruleOf {
		rule.Name = repository
		rule.Repositories = policy.Patterns{repository}
		rule.Tags = policy.Patterns{"*"}
		if repository == teamApp {
			team.Rules = append(team.Rules, rule)
		} else {
			rules.Retention = append(rules.Retention, rule)
		}
	}
	store := servertest.Images(s.t, s.server.Storage())
	store.SetRules(rules)
	teamRules := func(context.Context) ([]*gc.TeamRules, error) { return []*gc.TeamRules{team}, nil }
	return &ruled{site: s, store: store, team: team, collector: gc.New(store, gc.Options{TeamRules: teamRules})}
}

// apply returns the deletions of a pass or a preview, by REPOSITORY:TAG.
func (r *ruled) apply(dry bool) map[string]gc.Expired {
	all := make(map[string]gc.Expired)
	require.NoError(r.t, r.collector.ApplyRetention(r.t.Context(), dry, func(e gc.Expired) { all[e.Repository+":"+e.Tag] = e }))
	return all
}

// importTwice runs a dry run and then the import, which must name the same displaced tags.
func (r *ruled) importTwice(start newImporter) *importer.Report {
	opt := importer.Options{DryRun: true, Retention: r.store.Rules(), TeamRetention: []*gc.TeamRules{r.team}}
	dry, err := start(r.store, opt).Run(r.t.Context())
	require.NoError(r.t, err)
	opt.DryRun = false
	report, err := start(r.store, opt).Run(r.t.Context())
	require.NoError(r.t, err)
	require.Equal(r.t, report.Problems, dry.Problems)
	require.Equal(r.t, report.Displaced, dry.Displaced)
	require.Subset(r.t, dry.Notes, report.Notes)
	return report
}

// recovered replaces the site from its backup. It waits until the configurations are back on the
// disk, because retention reads them, and the store of ruled has no bucket.
func (o *origin) recovered() *site {
	o.stop()
	s := startSite(o.t, o.bucketSection()+accessRules)
	s.await("newest", "a")
	for _, tag := range releases {
		isBack := func() bool {
			rec, err := s.server.Storage().Store().Read(o.t.Context(), db.BlobKey(releaseImage(tag).Blobs[0].Digest))
			return err == nil && (rec == nil || rec.Evicted == nil)
		}
		require.Eventually(o.t, isBack, time.Minute, 20*time.Millisecond)
	}
	return s
}

func (o *origin) follower() *site {
	s := startSite(o.t, o.following()+accessRules)
	for repository := range ruleOf {
		for _, tag := range releases {
			s.await(repository, tag)
		}
	}
	return s
}

func (s *site) await(repository, tag string) {
	isServed := func() bool {
		return s.scanner.Status(http.MethodHead, "/v2/"+repository+"/manifests/"+tag) == http.StatusOK
	}
	require.Eventually(s.t, isServed, time.Minute, 20*time.Millisecond)
}

// way is one way in which the releases arrive in a registry.
type way struct {
	promise
	arrive     func(*testing.T, *origin) *ruled
	isFollowed bool // the team's rules do not apply
	isImport   bool
	// isVariation is set if the way only combines others, or changes their source.
	isVariation bool
}

var otherWays = map[string]way{
	"a push": {promise: asNew, arrive: func(t *testing.T, _ *origin) *ruled {
		s := startSite(t, accessRules)
		for _, tag := range releases {
			for repository := range ruleOf {
				s.ci.Push(repository, releaseImage(tag), tag)
			}
		}
		return withRules(s)
	}},
	"a copy": {promise: asNew, arrive: func(t *testing.T, _ *origin) *ruled {
		s := startSite(t, accessRules)
		for _, tag := range slices.Backward(releases) {
			s.ci.Push("staging", releaseImage(tag), tag)
		}
		for _, tag := range releases {
			for repository := range ruleOf {
				s.post("copy", url.Values{"source": {"staging:" + tag}, "destination": {repository}})
			}
		}
		return withRules(s)
	}},
	"a follower": {promise: asRestored, isFollowed: true, arrive: func(_ *testing.T, o *origin) *ruled {
		s := o.follower()
		o.stop() // A server without rules would copy the expired tags again.
		return withRules(s)
	}},
	"a promoted follower": {promise: promise{restorePeriod, restorePeriod, rulePeriod, budgetWait}, arrive: func(_ *testing.T, o *origin) *ruled {
		s := o.follower()
		s.promote()
		return withRules(s)
	}},
	"an undelete": {promise: asRestored, arrive: func(t *testing.T, o *origin) *ruled {
		r := withRules(o.site)
		for _, e := range r.apply(false) {
			_, err := r.store.Undelete(t.Context(), images.Undelete{Repository: e.Repository, Tag: e.Tag})
			require.NoError(t, err)
		}
		return r
	}},
	"a conversion": {promise: asDated, isImport: true, arrive: func(t *testing.T, o *origin) *ruled { return withRules(o.converted(t).site) }},
	"a recovery":   {arrive: func(_ *testing.T, o *origin) *ruled { return withRules(o.recovered()) }},
	"a volume's takeover": {promise: asDated, isImport: true, arrive: func(t *testing.T, o *origin) *ruled {
		r := withRules(startSite(t, accessRules))
		volume := &compat.Volume{Root: o.volume(), Data: t.TempDir()}
		target := compat.Target{Images: r.store, Free: func() int64 { return math.MaxInt64 }, Progress: func(string) {}, Log: slog.New(slog.DiscardHandler)}
		target.Audit = func(string, string, digest.Digest) {}
		require.NoError(t, volume.ImportAtStart(t.Context(), target))
		return r
	}},
}

func allWays() map[string]way {
	ways := maps.Clone(otherWays)
	for name, prepare := range importSources {
		first, again := asDated, asDated
		if name == undatedSource {
			first, again = asNew, asReturning
		}
		ways["a first import from "+name] = way{promise: first, isImport: true, isVariation: strings.HasPrefix(name, "Distribution's"), arrive: func(t *testing.T, o *origin) *ruled {
			r := withRules(startSite(t, accessRules))
			require.Empty(t, r.importTwice(prepare(t, o)).Problems)
			return r
		}}
		ways["a return from "+name] = way{promise: again, isImport: true, isVariation: name != "an export", arrive: func(t *testing.T, o *origin) *ruled {
			start := prepare(t, o)
			r := withRules(o.site)
			if name == "a running registry" { // The source must keep its tags.
				r = withRules(o.follower())
				r.promote()
				machines{r.site}.wait(t, 4, day)
			}
			require.NotEmpty(t, r.apply(false))
			report := r.importTwice(start)
			require.Contains(t, report.Notes, "newest: a retention rule had deleted c, d; such tags return with their earlier rank, so a rule may delete them again")
			require.Empty(t, report.Problems)
			return r
		}}
	}
	// The order must survive each further move of a converted store.
	for _, name := range []string{"a follower", "an undelete", "a recovery", "a first import from an export", "a first import from a running registry"} {
		next := ways[name]
		ways[name+" after a conversion"] = way{promise: next.promise, isFollowed: next.isFollowed, isImport: true, isVariation: true, arrive: func(t *testing.T, o *origin) *ruled {
			c := o.converted(t)
			o.stop()
			machines{c.site}.wait(t, 4, day)
			return next.arrive(t, c)
		}}
	}
	return ways
}

// However the tags arrive, each rule deletes only the oldest releases, no sooner than promised, and
// at the time that a preview and the forecast name.
func TestCalendarOfArrivals(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		for name, w := range allWays() {
			t.Run(name, func(t *testing.T) {
				if w.isVariation {
					longtest.SkipRepetition(t)
				}
				w.check(w.arrive(t, newOrigin(t)))
			})
		}
	})
}

func (w way) check(r *ruled) {
	t, arrived := r.t, time.Now()
	preview := r.apply(true)
	forecast := make(map[string]gc.Upcoming)
	_, err := r.collector.ForecastRetention(t.Context(), nil, func(u gc.Upcoming) { forecast[u.Name()] = u })
	require.NoError(t, err)
	deleted := make(map[string]time.Time)
	for time.Since(arrived) < rulePeriod+2*day {
		for name := range r.apply(false) {
			deleted[name] = time.Now()
		}
		clocktest.Advance(t, 2*time.Second, step, 3*time.Second)
	}
	for repository, rule := range ruleOf {
		period := max(rule.Pushed, rule.Pulled)
		for i, tag := range releases {
			name := repository + ":" + tag
			at, isDeleted := deleted[name]
			e, isPreviewed := preview[name]
			upcoming, isForecast := forecast[name]
			require.Equal(t, isDeleted, isForecast, "%s in the forecast", name)
			isNewest := period == 0 && i >= 2
			isSkipped := w.isFollowed && repository == teamApp
			if isNewest || isSkipped {
				require.False(t, isDeleted || isPreviewed, "%s must stay", name)
				r.scanner.Pull(repository, tag, releaseImage(tag))
				continue
			}
			require.True(t, isDeleted, "%s must go", name)
			// The arrival itself takes some time, but less than a step.
			require.Greater(t, at.Sub(arrived), w.under(rule)-step/2, name)
			require.WithinRange(t, at, upcoming.From, upcoming.From.Add(step+step/2), "%s in the forecast", name)
			require.Equal(t, w.isImport, upcoming.IsUnusedImport, name)
			isTooYoung := period > 0 && w.under(rule) == period
			require.Equal(t, !isTooYoung, isPreviewed, "%s in the preview", name)
			if isPreviewed {
				due := slices.MaxFunc([]time.Time{e.NotBefore, arrived}, time.Time.Compare)
				require.WithinRange(t, at, due, due.Add(step+step/2), name)
			}
		}
	}
}

// A recovery forgets which tags have expired, so only their push times keep them from ranking
// first.
func TestImportAfterRecoveryCostsNoRelease(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		o := newOrigin(t)
		dated, undated := fromFiles(t, o.exported()), importSources[undatedSource](t, o)
		require.NotEmpty(t, withRules(o.site).apply(false))
		machines{o.site}.wait(t, 2, day)
		r := withRules(o.recovered())
		var newest []string
		for _, repository := range []string{"bytes", "newest", "newestimages", teamApp} {
			newest = append(newest, repository+":a", repository+":b")
		}
		require.Equal(t, newest, r.importTwice(undated).Displaced)
		require.Empty(t, r.importTwice(dated).Problems)
		machines{r.site}.wait(t, 3, day)
		deleted := r.apply(false)
		require.Contains(t, deleted, "bytes:c")
		for _, name := range newest {
			require.NotContains(t, deleted, name)
		}
	})
}
