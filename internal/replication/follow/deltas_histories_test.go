package follow_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/linktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// slowLink carries a small layer in eight seconds.
var slowLink = linktest.Options{Rate: smallLayer / 8, RoundTrip: 40 * time.Millisecond}

// step is an instruction of a Dockerfile, whose layer has nearly the same content in each build.
type step struct {
	instruction, content string
	size                 int
}

func buildSteps(version string, steps ...step) registrytest.Manifest {
	config := v1.Image{Platform: v1.Platform{OS: "linux", Architecture: "amd64"}, Author: version}
	var layers []registrytest.Blob
	for _, s := range steps {
		config.History = append(config.History, v1.History{CreatedBy: s.instruction}, v1.History{CreatedBy: "ENV A=b", EmptyLayer: true})
		layers = append(layers, registrytest.RebuiltLayer(s.content, version, s.size))
	}
	return registrytest.NewManifest(registrytest.JSON(v1.MediaTypeImageConfig, config), layers...)
}

// withAndWithoutDeltas returns a figure for a follower with deltas, relative to one without them.
func withAndWithoutDeltas(t *testing.T, link linktest.Options, measure func(t *testing.T, s *deltaSites) time.Duration) float64 {
	took := make(map[bool]time.Duration)
	for _, deltas := range []bool{false, true} {
		withDeltaLink(t, link, func(t *testing.T, s *deltaSites) { took[deltas] = measure(t, s) }, func(o *follow.Options) {
			o.Deltas = deltas
			o.Interval = time.Second
		})
	}
	t.Logf("%v with deltas, and %v without", took[true], took[false])
	return took[true].Seconds() / took[false].Seconds()
}

// awaitCopy returns the virtual time until a running follower has all of the source's tags.
func (s *deltaSites) awaitCopy(names ...string) time.Duration {
	began := time.Now()
	for _, name := range names {
		for readTag(s.local.Store, name) != readTag(s.source.Store, name) {
			require.Less(s.source.t, time.Since(began), time.Hour)
			time.Sleep(250 * time.Millisecond)
		}
	}
	return time.Since(began)
}

// All layers have the same size, so only their steps tell them apart.
func TestRebuiltLayersFindTheirBases(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	withDeltaSites(t, func(t *testing.T, s *deltaSites) {
		packages, code := step{"RUN npm ci", "packages", smallLayer}, step{"COPY . .", "code", smallLayer}
		inserted, api := step{"RUN apt-get install git", "git", smallLayer}, step{"RUN go build", "api", smallLayer}
		const little = smallLayer / 20
		s.replicate(buildSteps("1", packages, code), "web-1")
		require.Less(t, s.replicate(buildSteps("2", inserted, packages, code), "web-2"), smallLayer+little, "an inserted layer")
		unrelated := s.replicate(buildSteps("3", api), "api-3")
		require.Less(t, unrelated, smallLayer*101/100, "an unrelated layer")
		require.Less(t, s.replicate(buildSteps("4", code), "web-4"), little, "two kinds of image")
		require.Less(t, s.replicate(buildSteps("5", api), "api-5"), little, "two kinds of image")

		zstd := registrytest.NewBlob(v1.MediaTypeImageLayerZstd, make([]byte, smallLayer))
		s.replicate(registrytest.ImageFor("amd64", zstd, registrytest.Layer("small")), "zstd")
		require.Equal(t, transfer.WholeLayers{NoBase: 2, Dissimilar: 2, NotGzip: 1}, s.follower.WholeLayers())
		run(t, s.follower)
		time.Sleep(time.Minute)
		require.Equal(t, "Deltas have saved 4.0 MiB. Large layers that came whole: 1 in zstd or another format than gzip, "+
			"2 without a similar layer here, 2 with almost only new content.", s.follower.Status().DeltaText())
	})
}

func TestBacklogHasOneWholeLayer(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	for name, c := range map[string]struct {
		link     linktest.Options
		interval time.Duration
	}{
		"fast link":                  {linktest.Options{}, time.Minute},
		"slow link":                  {slowLink, time.Minute},
		"downloads outlast the pass": {slowLink, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withDeltaLink(t, c.link, func(t *testing.T, s *deltaSites) {
				var names []string
				for i := range 9 {
					version := fmt.Sprint("v", i)
					s.source.pushManifest("app", buildSteps(version, step{"COPY dir:" + version + " in /app", "app", smallLayer}), version)
					names = append(names, "app:"+version)
				}
				run(t, s.follower)
				s.awaitCopy(names...)
				require.Equal(t, transfer.WholeLayers{NoBase: 1}, s.follower.WholeLayers())
				require.Less(t, s.link.Bytes(), int64(smallLayer*12/10))
			}, func(o *follow.Options) { o.Interval = c.interval })
		})
	}
}

func TestFailedDownloadReleasesItsWaiters(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	withDeltaSites(t, func(t *testing.T, s *deltaSites) {
		var layers []string
		for i := range 3 {
			image := build("amd64", fmt.Sprint(i), smallLayer, "app")
			s.source.pushManifest("app", image, fmt.Sprint("v", i))
			layers = append(layers, "/v2/app/blobs/"+image.Blobs[1].Digest.String())
		}
		var hasFailed atomic.Bool
		s.source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
			if slices.Contains(layers, r.URL.Path) && !hasFailed.Swap(true) {
				time.Sleep(10 * time.Second)
				w.WriteHeader(http.StatusNotFound)
				return
			}
			registry.ServeHTTP(w, r)
		})
		require.Len(t, s.follower.Pass(t.Context()).Details, 1)
		require.Len(t, s.local.tags(), 2)
	})
}

func TestLargeDeltaDelaysNoSmallImage(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	for _, isDeclined := range []bool{false, true} {
		ratio := withAndWithoutDeltas(t, slowLink, func(t *testing.T, s *deltaSites) time.Duration {
			s.source.pushManifest("model", build("amd64", "1", smallLayer, "model"), "1")
			s.source.pushManifest("app", build("amd64", "1", smallLayer, "app"), "1")
			stop := run(t, s.follower)
			defer stop()
			s.awaitCopy("model:1", "app:1")
			s.source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
				if isDeclined && strings.HasPrefix(r.URL.Path, "/v2/app/") && isDelta(r) {
					w.WriteHeader(http.StatusConflict)
					return
				}
				registry.ServeHTTP(w, r)
			})
			s.source.pushManifest("model", build("amd64", "2", 6*smallLayer, "model"), "2")
			time.Sleep(3 * time.Second)
			s.source.pushManifest("app", build("amd64", "2", smallLayer, "app"), "2")
			return s.awaitCopy("app:2")
		})
		require.Less(t, ratio, map[bool]float64{false: 0.5, true: 1.2}[isDeclined])
	}
}

func TestUnrelatedImagesLoseLittle(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	const builds = 6
	for name, c := range map[string]struct {
		link         linktest.Options
		repositories int
	}{
		// With equal steps and sizes, these layers wait for each other and try deltas in vain.
		"one repository":              {slowLink, 1},
		"a limit for each connection": {linktest.Options{ConnectionRate: slowLink.Rate}, builds},
	} {
		ratio := withAndWithoutDeltas(t, c.link, func(t *testing.T, s *deltaSites) time.Duration {
			var names []string
			for i := range builds {
				repository, tag := fmt.Sprint("app", i%c.repositories), fmt.Sprint(i)
				s.source.pushManifest(repository, buildSteps("1", step{"COPY . .", tag, smallLayer}), tag)
				names = append(names, repository+":"+tag)
			}
			run(t, s.follower)
			took := s.awaitCopy(names...)
			require.Less(t, s.follower.ReceivedBytes(), int64(builds*smallLayer*101/100))
			return took
		})
		require.Less(t, ratio, 1.2, name)
	}
}
