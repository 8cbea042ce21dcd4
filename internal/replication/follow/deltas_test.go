package follow_test

import (
	"bytes"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/delta"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/linktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const (
	smallLayer = delta.MinSize
	largeLayer = 8 << 20 // Its download can be resumed.
)

func withDeltas(o *follow.Options) { o.Deltas = true }

func isDelta(r *http.Request) bool { return strings.Contains(r.URL.Path, "/follow/delta/") }

// pushManifest pushes a manifest with everything that it refers to.
func (s *site) pushManifest(repository string, m registrytest.Manifest, tags ...string) *images.Manifest {
	s.t.Helper()
	for _, child := range m.Children {
		s.pushManifest(repository, child)
	}
	for _, blob := range m.Blobs {
		imagestest.PutBlob(s.t, s.Store, repository, blob.Content)
	}
	return imagestest.Put(s.t, s.Store, repository, m.Content, tags...)
}

// build returns an image with one layer for each project.
func build(architecture, version string, size int, projects ...string) registrytest.Manifest {
	var layers []registrytest.Blob
	for _, project := range projects {
		layers = append(layers, registrytest.RebuiltLayer(project+architecture, version, size))
	}
	return registrytest.ImageFor(architecture, layers...)
}

// deltaSites is a source that offers deltas, and its follower.
type deltaSites struct {
	source, local *site
	link          *linktest.Link
	follower      *follow.Follower
}

func withDeltaSites(t *testing.T, test func(t *testing.T, s *deltaSites), change ...func(*follow.Options)) {
	withDeltaLink(t, linktest.Options{}, test, change...)
}

func withDeltaLink(t *testing.T, link linktest.Options, test func(t *testing.T, s *deltaSites), change ...func(*follow.Options)) {
	synctest.Test(t, func(t *testing.T) {
		c := new(clock)
		s := &deltaSites{source: newOfflineSite(t, c, false), local: newOfflineSite(t, c, false)}
		s.source.restart(s.source.disk, api.Options{Deltas: true})
		s.link = linktest.Serve(t, link, s.source)
		s.source.url, s.source.dial = linktest.URL, s.link.Dial
		patient := func(o *follow.Options) { o.Interval = time.Hour }
		s.follower = s.local.follow(s.source, append([]func(*follow.Options){withDeltas, patient}, change...)...)
		test(t, s)
	})
}

// replicate pushes an image to "app", and returns the bytes that its copy takes on the link.
func (s *deltaSites) replicate(m registrytest.Manifest, tag string) int {
	t := s.source.t
	t.Helper()
	s.source.pushManifest("app", m, tag)
	before := s.link.Bytes()
	pass(t, s.follower)
	require.Equal(t, s.source.tags(), s.local.tags())
	stored, err := s.local.Manifest(t.Context(), "app", m.Digest)
	require.NoError(t, err)
	imagestest.RequireComplete(t, s.local.Store, "app", stored)
	return int(s.link.Bytes() - before)
}

func TestBaseOfDelta(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	withDeltaSites(t, func(t *testing.T, s *deltaSites) {
		image := func(architecture, version, project string) registrytest.Manifest {
			return build(architecture, version, smallLayer, project)
		}
		const little = smallLayer / 20
		require.Greater(t, s.replicate(image("amd64", "1", "web"), "web"), smallLayer)
		require.Greater(t, s.replicate(image("amd64", "1", "db"), "db"), smallLayer)
		require.Less(t, s.replicate(image("amd64", "2", "web"), "web"), little, "the tag's previous image")
		require.Less(t, s.replicate(image("amd64", "3", "web"), "v3"), little, "the newest image")
		require.Greater(t, s.replicate(image("arm64", "3", "web"), "v3-arm64"), smallLayer)
		require.Less(t, s.replicate(image("amd64", "4", "web"), "v4"), little, "the newest image for the platform")
		require.Less(t, s.replicate(registrytest.Build("5", image("amd64", "5", "web"), image("arm64", "5", "web")), "multi"), little)
		require.Less(t, s.replicate(registrytest.Build("6", image("arm64", "6", "web"), image("amd64", "6", "web")), "multi"), little)
		require.InEpsilon(t, 7*smallLayer, s.follower.SavedBytes(), 0.01)
	})
}

func TestDeltasNeedBothSides(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for name, c := range map[string]struct {
		isPlain, offers, wants bool
		want                   string
	}{
		"only the source":   {offers: true},
		"only the follower": {wants: true, want: follow.DeltasNotOffered},
		"another product":   {isPlain: true, wants: true, want: follow.DeltasNotOffered},
	} {
		t.Run(name, func(t *testing.T) {
			withDeltaSites(t, func(t *testing.T, s *deltaSites) {
				s.source.plain = c.isPlain
				s.source.restart(s.source.disk, api.Options{Deltas: c.offers})
				s.source.intercept(onDelta(func(http.ResponseWriter, *http.Request, []byte) { t.Error("a delta was requested") }))
				s.replicate(build("amd64", "1", smallLayer, "app"), "latest")
				require.Greater(t, s.replicate(build("amd64", "2", smallLayer, "app"), "latest"), smallLayer)
				require.Equal(t, c.want, s.follower.Status().Deltas)
			}, func(o *follow.Options) { o.Deltas = c.wants })
		})
	}
}

// deltaFault answers the request for a delta, given the correct content.
type deltaFault func(w http.ResponseWriter, r *http.Request, correct []byte)

func onDelta(fault deltaFault) middleware {
	return func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
		if !isDelta(r) {
			registry.ServeHTTP(w, r)
			return
		}
		response := httptest.NewRecorder()
		registry.ServeHTTP(response, r)
		if response.Code != http.StatusOK {
			w.WriteHeader(response.Code)
			return
		}
		maps.Copy(w.Header(), response.Header())
		fault(w, r, response.Body.Bytes())
	}
}

func sendNow(w http.ResponseWriter, content []byte) bool {
	_, err := w.Write(content)
	return err == nil && http.NewResponseController(w).Flush() == nil
}

func refuseWith(status int) deltaFault {
	return func(w http.ResponseWriter, _ *http.Request, _ []byte) {
		w.Header().Set("Retry-After", "3600")
		w.WriteHeader(status)
	}
}

// withWrongByte changes the verbatim header of the layer, so that only the digest reveals it.
func withWrongByte(correct []byte) []byte {
	return bytes.Replace(correct, []byte{0x1f, 0x8b, 8, 0}, []byte{0x1f, 0x8b, 8, 1}, 1)
}

func breakHalfway(w http.ResponseWriter, _ *http.Request, content []byte) {
	sendNow(w, content[:len(content)/2])
	panic(http.ErrAbortHandler)
}

// signatureSize is the length of the part of a delta that precedes its frames.
const signatureSize = 4

func endlessHeartbeats(pause time.Duration) deltaFault {
	return func(w http.ResponseWriter, r *http.Request, correct []byte) {
		sendNow(w, correct[:signatureSize])
		for sendNow(w, []byte{0}) {
			if sleep.For(r.Context(), pause) != nil {
				return
			}
		}
	}
}

// quickFaults need no virtual time.
var quickFaults = map[string]deltaFault{
	"missing base": refuseWith(http.StatusNotFound),
	"busy":         refuseWith(http.StatusConflict),
	"rate limit":   refuseWith(http.StatusTooManyRequests),
	"server error": refuseWith(http.StatusBadGateway),
	"web page": func(w http.ResponseWriter, _ *http.Request, _ []byte) {
		w.Header().Set("Content-Type", "text/html")
		w.Write([]byte("<html>"))
	},
	"other version": func(w http.ResponseWriter, _ *http.Request, correct []byte) {
		w.Write(slices.Concat([]byte("EDL\x09"), correct[signatureSize:]))
	},
	"wrong result": func(w http.ResponseWriter, _ *http.Request, correct []byte) { w.Write(withWrongByte(correct)) },
	"truncated":    func(w http.ResponseWriter, _ *http.Request, correct []byte) { w.Write(correct[:len(correct)-1]) },
	"too long":     func(w http.ResponseWriter, _ *http.Request, correct []byte) { w.Write(append(correct, 0)) },
	"break":        breakHalfway,
}

func TestFailedDeltaFallsBackToWholeLayer(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	faults := maps.Clone(quickFaults)
	faults["silence"] = func(_ http.ResponseWriter, r *http.Request, _ []byte) { <-r.Context().Done() }
	faults["stall"] = endlessHeartbeats(time.Hour)
	faults["slow heartbeats"] = endlessHeartbeats(10 * time.Second)
	faults["fast heartbeats"] = endlessHeartbeats(0)
	first, second := build("amd64", "1", smallLayer, "app"), build("amd64", "2", smallLayer, "app")
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			withDeltaSites(t, func(t *testing.T, s *deltaSites) {
				s.replicate(first, "latest")
				var requests atomic.Int64
				s.source.intercept(onDelta(func(w http.ResponseWriter, r *http.Request, correct []byte) {
					requests.Add(1)
					fault(w, r, correct)
				}))
				began := time.Now()
				require.InEpsilon(t, smallLayer, s.replicate(second, "latest"), 0.2)
				require.Less(t, time.Since(began), 2*time.Minute, "in virtual time")
				require.EqualValues(t, 1, requests.Load())
				require.Zero(t, s.follower.SavedBytes())
				require.Equal(t, transfer.WholeLayers{NoBase: 1, Failed: 1}, s.follower.WholeLayers())
			})
		})
	}
}

func TestDamagedBaseFallsBackToWholeLayer(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	for _, name := range []string{"source", "follower"} {
		t.Run(name, func(t *testing.T) {
			withDeltaSites(t, func(t *testing.T, s *deltaSites) {
				first := build("amd64", "1", smallLayer, "app")
				s.replicate(first, "latest")
				damaged := map[string]*site{"source": s.source, "follower": s.local}[name]
				for key, value := range damaged.disk.Values() {
					if bytes.Contains(value, first.Blobs[1].Content[1000:1100]) {
						damaged.disk.Lose(t, key)
					}
				}
				require.Greater(t, s.replicate(build("amd64", "2", smallLayer, "app"), "latest"), smallLayer)
			})
		})
	}
}

func TestOutputOfFailedDelta(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	first, second := build("amd64", "1", largeLayer, "app"), build("amd64", "2", largeLayer, "app")
	for name, c := range map[string]struct {
		fault  deltaFault
		breaks int      // of the downloads that follow
		want   []string // those downloads
	}{
		"is kept after a break": {breakHalfway, 0, []string{"rest"}},
		"is dropped if wrong":   {quickFaults["wrong result"], 0, []string{"whole"}},
		"is dropped if invalid": {quickFaults["too long"], 0, []string{"whole"}},
		"does not condemn the blob": {
			func(w http.ResponseWriter, r *http.Request, correct []byte) {
				breakHalfway(w, r, withWrongByte(correct))
			},
			2, []string{"rest", "rest", "rest", "whole"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			withDeltaSites(t, func(t *testing.T, s *deltaSites) {
				s.replicate(first, "latest")
				var downloads []string
				s.source.intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
					if strings.HasSuffix(r.URL.Path, "/blobs/"+second.Blobs[1].Digest.String()) {
						downloads = append(downloads, map[bool]string{true: "whole", false: "rest"}[r.Header.Get("Range") == ""])
						if len(downloads) <= c.breaks {
							w.Header().Set("Content-Range", strings.Replace(r.Header.Get("Range"), "=", " ", 1))
							w.WriteHeader(http.StatusPartialContent)
							sendNow(w, nil)
							panic(http.ErrAbortHandler)
						}
					}
					onDelta(c.fault)(w, r, registry)
				})
				sent := s.replicate(second, "latest")
				require.Equal(t, c.want, downloads)
				saved := max(0, largeLayer-sent)
				require.InDelta(t, saved, s.follower.SavedBytes(), 16<<10)
				require.Equal(t, slices.Contains(c.want, "whole"), saved == 0)
			})
		})
	}
}

// For 50 seconds, the source sends only heartbeats, which would be a stall in any other download.
func TestFollowerWaitsForOneDeltaAtATime(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	withDeltaSites(t, func(t *testing.T, s *deltaSites) {
		s.replicate(build("amd64", "1", smallLayer, "a", "b", "c"), "latest")
		var computing sync.Mutex
		s.source.intercept(onDelta(func(w http.ResponseWriter, _ *http.Request, correct []byte) {
			if !computing.TryLock() {
				t.Error("the deltas overlap")
				return
			}
			sendNow(w, correct[:signatureSize])
			for range 2 {
				time.Sleep(25 * time.Second)
				sendNow(w, []byte{0})
			}
			computing.Unlock()
			w.Write(correct[signatureSize:])
		}))
		require.Less(t, s.replicate(build("amd64", "2", smallLayer, "a", "b", "c"), "latest"), smallLayer/20)
	})
}

func TestVerbatimRestFreesTheTurn(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	withDeltaSites(t, func(t *testing.T, s *deltaSites) {
		s.replicate(build("amd64", "1", smallLayer, "a", "b"), "latest")
		second := build("amd64", "2", smallLayer, "a", "b")
		var requests atomic.Int64
		both := make(chan struct{})
		s.source.intercept(onDelta(func(w http.ResponseWriter, r *http.Request, correct []byte) {
			const lastFrame = 2
			sendNow(w, append(correct[:signatureSize], lastFrame))
			if requests.Add(1) == 2 {
				close(both)
			}
			select {
			case <-both:
			case <-r.Context().Done():
				t.Error("the second delta has waited for the first one")
			}
			i := slices.IndexFunc(second.Blobs, func(b registrytest.Blob) bool { return b.Digest.String() == path.Base(r.URL.Path) })
			w.Write(second.Blobs[i].Content)
		}))
		require.InEpsilon(t, 2*smallLayer, s.replicate(second, "latest"), 0.01)
		require.EqualValues(t, 2, requests.Load())
	})
}

func TestRateCountsTheBytesOfDeltas(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	withDeltaSites(t, func(t *testing.T, s *deltaSites) {
		began := time.Now()
		s.replicate(build("amd64", "1", smallLayer, "app"), "latest")
		whole := time.Since(began)
		s.replicate(build("amd64", "2", smallLayer, "app"), "latest")
		require.InEpsilon(t, whole, time.Since(began), 0.05, "in virtual time")
	}, func(o *follow.Options) { o.Rate = 10 << 10 })
}

// simulatedDeltas makes the images of a simulation similar, and lets every other delta fail.
type simulatedDeltas struct{ builds, requests atomic.Int64 }

func (d *simulatedDeltas) push(s *site, repository string) *images.Manifest {
	return s.pushManifest(repository, build("amd64", fmt.Sprint(d.builds.Add(1)), smallLayer, "app"))
}

func (d *simulatedDeltas) link(seed uint64) middleware {
	names := slices.Sorted(maps.Keys(quickFaults))
	return onDelta(func(w http.ResponseWriter, r *http.Request, correct []byte) {
		n := uint64(d.requests.Add(1))
		if n%2 == 0 {
			w.Write(correct)
			return
		}
		quickFaults[names[(seed+n/2)%uint64(len(names))]](w, r, correct)
	})
}
