package follow_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// withProduct runs a test in virtual time, with a source that imitates another product.
func withProduct(t *testing.T, product remotetest.Product, test func(t *testing.T, source, local *site)) {
	t.Run(product.Name, func(t *testing.T) {
		t.Parallel()
		require.NotEmpty(t, product.Sources)
		inVirtualTime(t, true, func(t *testing.T, source, local *site, _ *follow.Follower) {
			fake := &remotetest.Fake{Product: product, Store: source.Store, Content: source.handler.Load()}
			source.intercept(func(w http.ResponseWriter, r *http.Request, _ http.Handler) { fake.ServeHTTP(w, r) })
			test(t, source, local)
		})
	})
}

// provesDeletions reports whether a follower replicates a product's deletions. It does not trust a
// 404 that follows a redirect to another host.
func provesDeletions(product remotetest.Product) bool {
	return !slices.Contains(product.Redirects, "manifests")
}

func projectLogin(context.Context, bool) (user, password string, err error) {
	return remotetest.User, remotetest.Password, nil
}

// followProject returns a follower with the login of one project.
func (s *site) followProject(source *site, repositories ...string) *follow.Follower {
	return s.follow(source, func(o *follow.Options) { o.Client.Credentials, o.Repositories = projectLogin, repositories })
}

// importProject imports into a new site with the login of one project.
func importProject(t *testing.T, source *site, repositories ...string) (*site, *importer.Report) {
	client, err := remote.NewClient(remote.ClientOptions{URL: source.url, Dial: source.dial, Credentials: projectLogin})
	require.NoError(t, err)
	defer client.Close()
	target := newOfflineSite(t, source.clock, false)
	report, err := importer.NewForRegistry(client, importer.Filter{}, target.Store, importer.Options{Repositories: repositories}).Run(t.Context())
	require.NoError(t, err)
	return target, report
}

// pushOrder returns the tags of a repository in the order that retention rules use.
func (s *site) pushOrder(repository string) (tags []string) {
	inventory, err := s.Inventory(s.t.Context(), repository)
	require.NoError(s.t, err)
	slices.SortFunc(inventory.Tags, func(a, b images.TagState) int { return a.Changed.Compare(b.Changed) })
	for _, t := range inventory.Tags {
		tags = append(tags, t.Name)
	}
	return tags
}

func TestImportAndFollowEveryProduct(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, product := range remotetest.Products {
		product.PageSize = min(product.PageSize, 100) // Filling longer pages takes too long.
		withProduct(t, product, func(t *testing.T, source, local *site) {
			index := imagestest.PutIndex(t, source.Store, "shop/app", "v1", source.push("shop/app"), source.push("shop/app"))
			imagestest.Sign(t, source.Store, "shop/app", index, ".sig", lastSeed.Add(1))
			sbom := imagestest.Attach(t, source.Store, "shop/app", index, "sbom")
			if product.NoReferrers { // The fallback index also lists a referrer that was deleted.
				deleted := imagestest.Attach(t, source.Store, "shop/app", index, "deleted")
				imagestest.PutIndex(t, source.Store, "shop/app", images.DigestTag(index.Digest), sbom, deleted)
				source.disk.Lose(t, db.ManifestKey("shop/app", deleted.Digest))
			}
			for i := range product.PageSize/50 + 1 { // more than one page
				var tags []string
				for j := range min(50, product.PageSize+1) {
					tags = append(tags, fmt.Sprintf("build-%d-%d", i, j))
				}
				source.push("shop/app", tags...)
			}
			order := []string{"1.10", "1.2.0-rc1", "1.2.0"}
			for _, tag := range order {
				source.push("shop/team/web", tag)
				time.Sleep(time.Second)
			}
			if !product.Harbor {
				order = []string{"1.2.0-rc1", "1.2.0", "1.10"}
			}
			want := source.tags()
			source.push("other/app", "v1")

			names, patterns := []string{"shop"}, []string{"shop/**"}
			if product.CatalogStatus != 0 && !product.Harbor && !product.Nested {
				_, report := importProject(t, source, names...)
				require.NotEmpty(t, report.Problems)
				require.Contains(t, local.followProject(source, patterns...).Pass(t.Context()).Error, "without wildcards")
				names = []string{"shop/app", "shop/team/web"}
				patterns = names
			}
			imported, report := importProject(t, source, names...)
			require.Empty(t, report.Problems)
			require.Equal(t, order, imported.pushOrder("shop/team/web"))
			f := local.followProject(source, patterns...)
			if pass(t, f).Copying == 0 { // A tag that a later pass sets counts as newer.
				require.Equal(t, order, local.pushOrder("shop/team/web"))
			}
			// Under a rate limit, a pass leaves downloads running, or ends with a long lag.
			for polls := 1; f.RunningState() != follow.StateInSync; polls++ {
				require.NotZero(t, product.Limit.Requests)
				require.Less(t, polls, 10)
				time.Sleep(time.Minute)
				pass(t, f)
			}
			for _, s := range []*site{imported, local} {
				require.Equal(t, want, s.tags())
				require.True(t, s.has("shop/app", sbom.Digest))
			}

			time.Sleep(time.Minute)
			source.requests.Store(0)
			pass(t, f)
			allowed := int64(len(want) + 25) // Lists and new tokens take further requests.
			if slices.Contains(product.Redirects, "manifests") || product.Limit.Window == time.Second {
				allowed *= 2 // Redirected and throttled requests arrive twice.
			}
			require.LessOrEqual(t, source.requests.Load(), allowed, "an idle poll takes about one request for each tag")

			require.NoError(t, imagestest.DeleteManifest(t.Context(), source, "shop/team/web", want["shop/team/web:1.10"], ""))
			if !provesDeletions(product) {
				require.Contains(t, told(f.Pass(t.Context())), "tag 1.10")
				require.Equal(t, want, local.tags())
				return
			}
			delete(want, "shop/team/web:1.10")
			want["shop/app:v1"] = source.push("shop/app", "v1").Digest
			diff, err := f.Diff(t.Context(), follow.Selection{})
			require.NoError(t, err)
			require.Equal(t, []int{len(want) - 1, 0, 1, 1, 0}, []int{diff.Equal, diff.Missing, diff.Different, diff.LocalOnly, len(diff.Problems)})
			pass(t, f)
			require.Equal(t, want, local.tags())

			_, report = importProject(t, source, "shop/app", "other/app")
			require.Len(t, report.Problems, 1)
			require.Contains(t, told(local.followProject(source, "shop/app", "shop/team/web", "other/app").Pass(t.Context())), "other/app")
		})
	}
}

func TestADayOfFollowingEachService(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, name := range remotetest.Services {
		withProduct(t, remotetest.Named(name), func(t *testing.T, source, local *site) {
			f := local.followProject(source, "shop/app")
			for range 24 {
				source.push("shop/app", "latest")
				pass(t, f)
				time.Sleep(time.Hour)
				require.Equal(t, source.tags(), local.tags())
			}
		})
	}
}

func TestReferrerOfNewImageArrivesSoon(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, true, func(t *testing.T, source, local *site, f *follow.Follower) {
		poll := func(n int) {
			for range n {
				time.Sleep(time.Minute)
				pass(t, f)
			}
		}
		source.push("app", "v1")
		poll(1)
		m := source.push("app", "v2")
		poll(3)
		signature := imagestest.Attach(t, source.Store, "app", m, "signature")
		poll(3)
		require.True(t, local.has("app", signature.Digest))
	})
}
