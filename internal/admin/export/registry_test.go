package export

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const manifestUnknown = `{"errors":[{"code":"MANIFEST_UNKNOWN"}]}`

// withRemote runs a test with a source registry and an empty target, on a simulated clock.
func withRemote(t *testing.T, test func(t *testing.T, source *sourceRegistry, target *images.Store)) {
	synctest.Test(t, func(t *testing.T) { test(t, newRemote(t), registry(t)) })
}

func encode(t testing.TB, v any) string {
	text, err := json.Marshal(v)
	require.NoError(t, err)
	return string(text)
}

func TestImportFromRegistry(t *testing.T) {
	withRemote(t, func(t *testing.T, source *sourceRegistry, target *images.Store) {
		app := source.push("team/app")
		amd, arm := app.image("for amd64", nil, "1.0", "latest"), app.image("for arm64", nil)
		index := app.put(registrytest.IndexOf(amd, arm), "multi")
		sbom := app.image("an SBOM of one platform", &arm)
		app.image("a signature of the SBOM", &sbom)
		source.push("other").image("for amd64", nil, "1.0")

		dry := source.importTo(target, importer.Options{DryRun: true})
		require.Empty(t, contentsOf(t, target))
		require.Empty(t, source.takeRequests("GET /v2/team/app/blobs/"))
		report := source.importTo(target, importer.Options{})
		require.Empty(t, report.Problems)
		require.Equal(t, dry.Total, report.Total)
		require.Equal(t, contentsOf(t, source.Store), contentsOf(t, target))
		require.Len(t, source.takeRequests("/blobs/"), 5, "each blob is read once")

		require.Equal(t, importer.RepositoryReport{Unchanged: 4}, source.importTo(target, importer.Options{}).Total)
		require.Empty(t, source.takeRequests("GET /v2/team/app/manifests/"), "registries count these as pulls")

		app.image("a later signature", &index)
		app.image("a new release", nil, "latest")
		require.Equal(t, 2, source.importTo(target, importer.Options{}).Total.Manifests)
		require.Equal(t, contentsOf(t, source.Store), contentsOf(t, target))
	})
}

// Without the referrers API, the index under the fallback tag lists the referrers. It may also list
// deleted referrers, and the image itself.
func TestImportReferrersFromFallbackTag(t *testing.T) {
	withRemote(t, func(t *testing.T, source *sourceRegistry, target *images.Store) {
		app := source.push("app")
		img := app.image("a layer", nil, "1.0")
		signature := app.image("a signature", &img)
		deleted := v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: digest.FromString("deleted"), Size: 7}
		source.fail("/referrers/", http.NotFound)
		source.fail(images.DigestTag(img.Digest), respond(200, encode(t, registrytest.IndexOf(deleted, signature, img))))
		require.Empty(t, source.importTo(target, importer.Options{}).Problems)
		require.Equal(t, []digest.Digest{signature.Digest}, contentsOf(t, target)["app"].Manifests[img.Digest].Referrers)
	})
}

func TestImportIgnoresReferrerThatWasJustDeleted(t *testing.T) {
	withRemote(t, func(t *testing.T, source *sourceRegistry, target *images.Store) {
		source.push("app").image("a layer", nil, "1.0")
		source.fail("/referrers/", func(w http.ResponseWriter, r *http.Request) {
			source.fail("/referrers/", nil)
			respond(200, encode(t, registrytest.IndexOf(v1.Descriptor{Digest: digest.FromString("deleted")})), "Content-Type", v1.MediaTypeImageIndex)(w, r)
		})
		require.Empty(t, source.importTo(target, importer.Options{}).Problems)
	})
}

func TestImportFilters(t *testing.T) {
	withRemote(t, func(t *testing.T, source *sourceRegistry, target *images.Store) {
		app := source.push("shop/app")
		child, nightly := app.image("a platform", nil), app.image("nightly", nil, "nightly")
		app.put(registrytest.IndexOf(child), "v1")
		sbomTag := images.DigestTag(child.Digest) + ".sbom"
		signatureTag := images.DigestTag(app.image("an SBOM", nil, sbomTag).Digest) + ".sig"
		app.image("a signature of the SBOM", nil, signatureTag)
		app.image("a signature of the nightly build", nil, images.DigestTag(nightly.Digest)+".sig")
		source.push("shop/ci/cache").image("a cache", nil, "v1")
		source.push("other").image("another image", nil, "v1")
		for _, dryRun := range []bool{true, false} {
			filter := importer.Filter{Tags: policy.Patterns{"v*"}, Exclude: policy.Patterns{"shop/ci/**"}}
			report, err := source.importer(filter, target, importer.Options{Repositories: []string{"shop"}, DryRun: dryRun}).Run(t.Context())
			require.NoError(t, err)
			require.Empty(t, report.Problems)
			require.Equal(t, 3, report.Total.Tags)
		}
		all := contentsOf(t, target)
		require.Equal(t, []string{"shop/app"}, keys(all))
		require.ElementsMatch(t, []string{"v1", sbomTag, signatureTag}, keys(all["shop/app"].Tags))
	})
}

func TestImportWithoutCatalog(t *testing.T) {
	for name, catalog := range map[string]http.HandlerFunc{
		"missing":    http.NotFound,
		"denied":     respond(403, ""),
		"timeout":    respond(504, "<html>"),
		"empty":      respond(200, `{"repositories":[]}`),
		"a web page": respond(200, "<html>"),
		"endless":    endless(200, strings.Repeat(" ", 1<<16), 0),
	} {
		t.Run(name, func(t *testing.T) {
			withRemote(t, func(t *testing.T, source *sourceRegistry, target *images.Store) {
				source.push("app").image("a layer", nil, "1.0")
				source.fail("_catalog", catalog)
				_, err := source.importer(importer.Filter{}, target, importer.Options{}).Run(t.Context())
				require.ErrorIs(t, err, remote.ErrNoCatalog)
				report := source.importTo(target, importer.Options{Repositories: []string{"app", "typo"}})
				require.Equal(t, map[string]string{"typo": "unknown repository in 127.0.0.1:1"}, problems(report))
				require.Contains(t, report.Notes[0], "does not list its repositories")
				require.Equal(t, contentsOf(t, source.Store), contentsOf(t, target))
			})
		})
	}
}

func TestImportFailsIfHarborsListBreaksOff(t *testing.T) {
	withRemote(t, func(t *testing.T, source *sourceRegistry, target *images.Store) {
		source.push("shop/app").image("a layer", nil, "1.0")
		source.push("shop/web").image("another layer", nil, "1.0")
		source.fail("_catalog", respond(401, ""))
		source.fail("/api/v2.0/ping", respond(200, "Pong"))
		source.fail("/api/v2.0/projects/shop/repositories", func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/artifacts") {
				respond(200, "[]")(w, r)
				return
			}
			if r.FormValue("page") != "1" {
				w.WriteHeader(http.StatusInternalServerError)
				return
			}
			respond(200, encode(t, slices.Repeat([]any{map[string]string{"name": "shop/app"}}, 100)))(w, r)
		})
		report := source.importTo(target, importer.Options{Repositories: []string{"shop"}})
		require.Equal(t, []string{"shop/app"}, keys(contentsOf(t, target)))
		require.Len(t, report.Problems, 1)
		require.Contains(t, report.Problems[0].Reason, "does not list its repositories completely")
	})
}

func TestImportOfNothingFails(t *testing.T) {
	withRemote(t, func(t *testing.T, source *sourceRegistry, target *images.Store) {
		source.push("app").image("a layer", nil, "1.0")
		source.push("untagged").image("another layer", nil)
		source.fail("/inventory", http.NotFound) // Another product lists no untagged images.
		for want, test := range map[string]struct {
			filter importer.Filter
			names  []string
		}{
			"untagged: the source has no selected tags": {names: []string{"app", "untagged"}},
			`matches "v*"`:                    {filter: importer.Filter{Tags: policy.Patterns{"v*"}}},
			"the source has no selected tags": {filter: importer.Filter{Exclude: policy.Patterns{"app"}}},
		} {
			report, err := source.importer(test.filter, target, importer.Options{Repositories: test.names}).Run(t.Context())
			require.NoError(t, err)
			require.Len(t, report.Problems, 1, want)
			require.Contains(t, report.Problems[0].String(), want)
		}
		export := openSource(t, runExport(t, source.Store, t.TempDir(), ExportOptions{}).Path)
		report := runImport(t, export, target, importer.Options{Repositories: []string{"app", "typo"}})
		require.Equal(t, map[string]string{"typo": "the source has no such repository"}, problems(report))
	})
}

func TestImportedTagWaitsForItsSignature(t *testing.T) {
	for _, request := range []string{"/blobs/" + digest.FromString("a signature").String(), ".sig"} {
		withRemote(t, func(t *testing.T, source *sourceRegistry, target *images.Store) {
			app := source.push("app")
			app.image("a signature", nil, images.DigestTag(app.image("a layer", nil, "1.0").Digest)+".sig")
			source.fail(request, respond(403, ""))
			require.Contains(t, problems(source.importTo(target, importer.Options{}))["app:1.0"], "its attached tag sha256-")
			require.Empty(t, contentsOf(t, target)["app"].Tags)
			source.fail(request, nil)
			require.Empty(t, source.importTo(target, importer.Options{}).Problems)
		})
	}
}

func TestImportKeepsPushOrder(t *testing.T) {
	pushed := []string{"v10", "v2", "v9"}
	at := func(tag string) time.Time { return time.Unix(1e9+int64(slices.Index(pushed, tag)), 0).UTC() }
	for name, reveal := range map[string]func(source *sourceRegistry){
		"this registry": func(*sourceRegistry) {},
		"unknown":       func(source *sourceRegistry) { source.fail("/inventory", http.NotFound) },
		"Last-Modified": func(source *sourceRegistry) {
			source.fail("/inventory", http.NotFound)
			source.fail("/manifests/v", func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Last-Modified", at(path.Base(r.URL.Path)).Format(http.TimeFormat))
				source.handler.ServeHTTP(w, r)
			})
		},
		"Harbor": func(source *sourceRegistry) {
			source.fail("/api/v2.0/ping", respond(200, "Pong"))
			source.fail("/api/v2.0/projects/shop/repositories/team%2Fapp/artifacts", func(w http.ResponseWriter, r *http.Request) {
				artifacts := slices.Repeat([]any{struct{}{}}, 100)
				if _, password, _ := r.BasicAuth(); password != remotetest.Password {
					w.WriteHeader(http.StatusUnauthorized)
				} else if r.FormValue("page") == "2" {
					artifacts = nil
					for _, tag := range pushed {
						artifacts = append(artifacts, map[string]any{"tags": []any{map[string]any{"name": tag, "push_time": at(tag)}}})
					}
				}
				_ = json.NewEncoder(w).Encode(artifacts)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRemote(t, func(t *testing.T, source *sourceRegistry, target *images.Store) {
				for _, tag := range pushed {
					source.push("shop/team/app").image(tag, nil, tag)
					time.Sleep(time.Second)
				}
				reveal(source)
				report := source.importTo(target, importer.Options{})
				want := pushed
				if name == "unknown" {
					want = []string{"v2", "v9", "v10"}
				}
				require.Equal(t, name == "unknown", strings.Contains(strings.Join(report.Notes, "\n"), "does not reveal"))
				var pushes, ranks []time.Time
				for _, name := range want {
					tag, err := target.Tag(t.Context(), "shop/team/app", name)
					require.NoError(t, err)
					last, err := target.DB().LastPush(t.Context(), "shop/team/app", name, tag.TagChange)
					require.NoError(t, err)
					pushes = append(pushes, last)
					ranks = append(ranks, tag.RankOf(tag.Digest, last))
				}
				require.IsIncreasing(t, pushes)
				require.IsIncreasing(t, ranks)
			})
		})
	}
}

// A faulty response makes the import of one image fail, and the report gives the cause. The image's
// tag keeps pointing to the old image, other repositories are imported, and the next run completes
// the import.
func TestImportFromFaultyRegistry(t *testing.T) {
	longtest.Skip(t)
	var pages atomic.Int64
	endlessPages := func(w http.ResponseWriter, r *http.Request) {
		respond(200, `{"tags":[]}`, "Link", fmt.Sprintf(`<?last=%d>; rel="next"`, pages.Add(1)))(w, r)
	}
	loop := func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, r.URL.Path, http.StatusFound) }
	lostReferrer := encode(t, registrytest.IndexOf(v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: digest.FromString("lost"), Size: 4}))
	missingPage := func(w http.ResponseWriter, r *http.Request) {
		if r.URL.RawQuery == "" {
			respond(200, encode(t, registrytest.IndexOf()), "Content-Type", v1.MediaTypeImageIndex, "Link", `<?last=a>; rel="next"`)(w, r)
		} else {
			respond(404, manifestUnknown)(w, r)
		}
	}
	bomb := `{"schemaVersion":2,"manifests":[` + strings.Repeat("{},", 1<<20) + "{}]}"
	for _, c := range []struct {
		request, fault string
		handler        http.HandlerFunc
		want           string
	}{
		{"layer", "wrong content", respond(200, "NEW LAYER"), "is missing or damaged"},
		{"layer", "missing", respond(404, `{"errors":[{"code":"BLOB_UNKNOWN"}]}`), "is missing or damaged"},
		{"layer", "endless", endless(200, strings.Repeat("x", 1<<16), 0), "longer than its manifest states"},
		{"layer", "trickle", endless(200, "x", 20*time.Second), "stalled"},
		{"layer", "truncated", respond(200, "new", "Content-Length", "9"), "unexpected EOF"},
		{"layer", "silent", silent, "timeout"},
		{"layer", "trickling error", endless(500, " ", 20*time.Second), "deadline exceeded"},
		{"layer", "redirect loop", loop, "redirects"},
		{"child", "server error", respond(500, ""), "status 500"},
		{"child", "404 of a proxy", http.NotFound, "not from a registry"},
		{"child", "wrong content", respond(200, `{"schemaVersion":2}`), "does not match its digest"},
		{"child", "endless", endless(200, strings.Repeat(" ", 1<<16), 0), "larger than"},
		{"child", "trickle", endless(200, " ", 20*time.Second), "no complete response"},
		{"child", "the only one is missing", respond(404, manifestUnknown), "none of the images"},
		{"referrers", "listed but missing", respond(200, lostReferrer, "Content-Type", v1.MediaTypeImageIndex), "lists it, but does not serve it"},
		{"referrers", "sent as plain JSON", respond(200, lostReferrer, "Content-Type", "application/json"), "lists it, but does not serve it"},
		{"referrers", "missing page", missingPage, "page 2 of"},
		{"referrers", "denied", respond(403, ""), "status 403"},
		{"referrers", "too many values", respond(200, bomb, "Content-Type", v1.MediaTypeImageIndex), "too many entries"},
		{"tag", "dangling", respond(404, manifestUnknown), "unknown manifest"},
		{"tag", "a web page", respond(200, "<html>"), "a web page"},
		{"tags", "endless pages", endlessPages, "more than 1000 pages"},
		{"tags", "repeated link", respond(200, `{"tags":[]}`, "Link", `<?last=a>; rel="next"`), "page 2 of tags/list of app does not lead"},
		{"tags", "link to another path", respond(200, `{"tags":[]}`, "Link", `</page2>; rel="next"`), "page 1 of tags/list of app does not lead"},
		{"tags", "trickle", endless(200, " ", 20*time.Second), "no complete response"},
		{"tags", "404 of a proxy", http.NotFound, "not from a registry"},
		{"tags", "a path", respond(200, `{"tags":["../../other/manifests/1.0"]}`), "invalid tag"},
	} {
		t.Run(c.request+"/"+c.fault, func(t *testing.T) {
			withRemote(t, func(t *testing.T, source *sourceRegistry, target *images.Store) {
				app := source.push("app")
				app.image("old layer", nil, "latest")
				source.importTo(target, importer.Options{})
				before := contentsOf(t, target)["app"]
				child := app.image("new layer", nil)
				app.put(registrytest.IndexOf(child), "latest")
				source.push("other").image("another layer", nil, "1.0")
				request := map[string]string{
					"layer": "/blobs/" + digest.FromString("new layer").String(), "child": "/manifests/" + child.Digest.String(),
					"referrers": "/referrers/" + child.Digest.String(), "tag": "/manifests/latest", "tags": "/app/tags/list",
				}[c.request]

				source.fail(request, c.handler)
				report := source.importTo(target, importer.Options{})
				require.Len(t, report.Problems, 1)
				require.Equal(t, "app", report.Problems[0].Repository)
				require.Contains(t, report.Problems[0].Reason, c.want)
				require.Equal(t, contents{"app": before, "other": contentsOf(t, source.Store)["other"]}, contentsOf(t, target))

				source.fail(request, nil)
				require.Empty(t, source.importTo(target, importer.Options{}).Problems)
				require.Equal(t, contentsOf(t, source.Store), contentsOf(t, target))
			})
		})
	}
}

// An index is imported without a child only if the source states that it lacks the child.
func TestImportSparseIndexFromRegistry(t *testing.T) {
	withRemote(t, func(t *testing.T, source *sourceRegistry, target *images.Store) {
		app := source.push("app")
		arm := app.image("for arm64", nil)
		app.put(registrytest.IndexOf(app.image("for amd64", nil), arm), "multi")
		source.fail("/manifests/"+arm.Digest.String(), respond(404, manifestUnknown))
		report := source.importTo(target, importer.Options{})
		require.Empty(t, report.Problems)
		require.Equal(t, 1, report.Total.Sparse)
		for _, report := range []*importer.Report{report, source.importTo(target, importer.Options{})} {
			require.Contains(t, strings.Join(report.Notes, "\n"), "app:multi is incomplete")
		}
		source.fail("/manifests/"+arm.Digest.String(), nil)
		source.importTo(target, importer.Options{})
		require.Equal(t, contentsOf(t, source.Store), contentsOf(t, target))
	})
}

// A repeated import fetches a layer that the target has lost, and fails if the source cannot
// deliver that layer.
func TestImportRestoresLostLayer(t *testing.T) {
	withRemote(t, func(t *testing.T, source *sourceRegistry, target *images.Store) {
		app := source.push("app")
		app.put(registrytest.IndexOf(app.image("a layer", nil)), "1.0")
		source.importTo(target, importer.Options{})
		rec, err := target.DB().Records().Read(t.Context(), db.BlobKey(digest.FromString("a layer")))
		require.NoError(t, err)
		_, err = target.DB().SetState(t.Context(), rec, format.StateQuarantined, 1)
		require.NoError(t, err)

		source.fail("/blobs/", respond(404, `{"errors":[{"code":"BLOB_UNKNOWN"}]}`))
		require.Contains(t, problems(source.importTo(target, importer.Options{}))["app:1.0"], "is missing or damaged")
		source.fail("/blobs/", nil)
		for _, dryRun := range []bool{true, false} {
			require.Equal(t, importer.RepositoryReport{Unchanged: 1, Blobs: 1, Bytes: 7}, source.importTo(target, importer.Options{DryRun: dryRun}).Total)
		}
		require.Equal(t, contentsOf(t, source.Store), contentsOf(t, target))
	})
}

func TestImportLimitsImages(t *testing.T) {
	longtest.Skip(t)
	withRemote(t, func(t *testing.T, source *sourceRegistry, target *images.Store) {
		deep := source.push("deep")
		top := deep.image("a layer", nil)
		for range 20 {
			top = deep.put(registrytest.IndexOf(top))
		}
		deep.put(registrytest.IndexOf(top), "1.0")
		source.push("wide").image("another layer", nil, "1.0")
		var referrers []v1.Descriptor
		for i := range 10_001 {
			referrers = append(referrers, v1.Descriptor{Digest: digest.FromString(fmt.Sprint(i))})
		}
		source.fail("/wide/referrers/", respond(200, encode(t, registrytest.IndexOf(referrers...)), "Content-Type", v1.MediaTypeImageIndex))
		source.fail("GET /v2/wide/manifests/", func(w http.ResponseWriter, r *http.Request) {
			source.fail("GET /v2/wide/manifests/", respond(404, manifestUnknown))
			source.handler.ServeHTTP(w, r)
		})
		report := source.importTo(target, importer.Options{})
		require.Contains(t, problems(report)["deep:1.0"], "more than 8 levels")
		require.Contains(t, problems(report)["wide:1.0"], "more than 10000 manifests")
		require.Zero(t, report.Total.Tags)
	})
}

// A short outage of the source is bridged by retries. A long outage ends the import, instead of
// making each image fail separately.
func TestImportDuringOutage(t *testing.T) {
	for name, failure := range map[string]http.HandlerFunc{
		"unavailable": respond(503, ""),
		"silent":      silent,
		"rate limit":  respond(429, "", "Retry-After", "60"),
	} {
		t.Run(name, func(t *testing.T) {
			withRemote(t, func(t *testing.T, source *sourceRegistry, target *images.Store) {
				source.push("app").image("a layer", nil, "1.0")
				source.fail("/blobs/", func(w http.ResponseWriter, r *http.Request) {
					source.fail("/blobs/", nil)
					failure(w, r)
				})
				require.Equal(t, 1, source.importTo(target, importer.Options{}).Total.Tags)

				source.push("app").image("a new layer", nil, "2.0")
				source.fail("/blobs/", func(w http.ResponseWriter, r *http.Request) {
					source.fail("/", failure)
					source.fail("/blobs/", nil)
					failure(w, r)
				})
				report, err := source.importer(importer.Filter{}, target, importer.Options{}).Run(t.Context())
				require.ErrorIs(t, err, remote.ErrUnavailable)
				require.ErrorContains(t, err, "app: ")
				require.False(t, report.Complete)
				require.Empty(t, report.Problems)
			})
		})
	}
}

func TestImportResumesLargeBlob(t *testing.T) {
	longtest.Skip(t)
	layer := strings.Repeat("01234567", 1<<20) // the smallest blob whose transfer can be resumed
	request := "GET /v2/app/blobs/" + digest.FromString(layer).String()
	var want contents // the same for every source
	for name, test := range map[string]func(t *testing.T, source *sourceRegistry, target *images.Store){
		"after broken connections": func(t *testing.T, source *sourceRegistry, target *images.Store) {
			source.fail(request, source.cutAfter(2_000_000))
			source.importTo(target, importer.Options{})
			require.Equal(t, []string{
				request, request + " bytes=2000000-", request + " bytes=4000000-", request + " bytes=6000000-", request + " bytes=8000000-",
			}, source.takeRequests(request))
		},
		"in the next run": func(t *testing.T, source *sourceRegistry, target *images.Store) {
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			time.AfterFunc(6*time.Second, interrupt)
			first := source.importer(importer.Filter{}, target, importer.Options{Rate: 1 << 20})
			_, err := first.Run(ctx)
			require.ErrorIs(t, err, context.Canceled, "the rate limit applies")
			second := source.importer(importer.Filter{}, target, importer.Options{})
			_, err = second.Run(t.Context())
			require.NoError(t, err)
			require.Less(t, second.Progress().Bytes, int64(len(layer)/2))
		},
		"from a source without ranges": func(t *testing.T, source *sourceRegistry, target *images.Store) {
			source.fail(request, func(w http.ResponseWriter, r *http.Request) {
				source.fail(request, respond(200, layer))
				source.cutAfter(3<<20)(w, r)
			})
			source.importTo(target, importer.Options{})
		},
		"after a damaged part": func(t *testing.T, source *sourceRegistry, target *images.Store) {
			source.fail(request, func(w http.ResponseWriter, r *http.Request) {
				source.fail(request, nil)
				respond(200, strings.Repeat("x", 3<<20), "Content-Length", fmt.Sprint(len(layer)))(w, r)
			})
			source.importTo(target, importer.Options{})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRemote(t, func(t *testing.T, source *sourceRegistry, target *images.Store) {
				source.push("app").image(layer, nil, "1.0")
				if want == nil {
					want = contentsOf(t, source.Store)
				}
				test(t, source, target)
				require.Equal(t, want, contentsOf(t, target))
			})
		})
	}
}
