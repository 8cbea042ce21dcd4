package mirror_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/plantedtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// conduct is how upstream treats the requests for the layer in one repository.
type conduct string

const (
	serves      conduct = "serves"
	answersLate conduct = "answers-late" // a GET waits longer than the usual timeout
	delaysHead  conduct = "delays-head"
	refusesHead conduct = "refuses-head"
	omitsLength conduct = "omits-length"
	breaks      conduct = "breaks" // sends half of the layer, and refuses the rest
	corrupts    conduct = "corrupts"
	lacks       conduct = "lacks"
	denies      conduct = "denies"
)

// sharingWorld is a cache whose upstream has one private layer, which takes ten seconds to arrive.
// A repository's name has the form OWNER/CONDUCT. Only the owner "public" needs no login upstream,
// and the cache may not serve the repositories of the owner "secret".
type sharingWorld struct {
	upstream *origin
	cache    *testMirror
	layer    []byte
	digest   digest.Digest
}

func newSharingWorld(t *testing.T, size int) *sharingWorld {
	store, _ := newStore(t, images.Options{})
	w := &sharingWorld{upstream: newHandler(store), layer: imagestest.Random(size, 1)}
	w.digest = digest.FromBytes(w.layer)
	w.upstream.registry = w
	w.cache = startCache(t, mirror.Options{
		Name: "upstream.example", URL: "http://127.0.0.1:1", Dial: serveInMemory(t, w.upstream).dial,
		Credentials: func(context.Context, bool) (string, string, error) { return "cache", "s3cr3t", nil },
		Private:     func(repository string) bool { return strings.HasPrefix(repository, "team") },
	})
	return w
}

func (w *sharingWorld) ServeHTTP(out http.ResponseWriter, r *http.Request) {
	owner, rest, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/v2/"), "/")
	name, route, _ := strings.Cut(rest, "/")
	how := conduct(name)
	isHead := r.Method == http.MethodHead
	switch {
	case owner != "public" && r.Header.Get("Authorization") == "":
		respondsWith(http.StatusUnauthorized, "WWW-Authenticate", "Basic realm=test")(out, r)
	case route == "tags/list":
		fmt.Fprint(out, `{"tags":[]}`)
	case how == lacks, how == refusesHead && isHead:
		_ = sleep.For(r.Context(), time.Second)
		respondsWith(http.StatusNotFound)(out, r)
	case how == denies, how == breaks && r.Header.Get("Range") != "":
		_ = sleep.For(r.Context(), time.Second)
		respondsWith(http.StatusForbidden)(out, r)
	default:
		isLate := (how == answersLate && !isHead) || (how == delaysHead && isHead)
		if !isLate || sleep.For(r.Context(), 100*time.Second) == nil {
			w.sendLayer(out, r, how)
		}
	}
}

// sendLayer ignores ranges.
func (w *sharingWorld) sendLayer(out http.ResponseWriter, r *http.Request, how conduct) {
	if how != omitsLength {
		out.Header().Set("Content-Length", strconv.Itoa(len(w.layer)))
	}
	if r.Method == http.MethodHead {
		return
	}
	content := w.layer
	switch how {
	case corrupts:
		content = bytes.Clone(content)
		content[0] ^= 1
	case breaks:
		content = content[:len(content)/2]
	}
	for piece := range slices.Chunk(content, len(w.layer)/10) {
		out.Write(piece)
		out.(http.Flusher).Flush()
		if sleep.For(r.Context(), time.Second) != nil {
			return
		}
	}
}

func (w *sharingWorld) request(method, repository string, headers ...string) answer {
	return w.cache.do(method, "upstream.example/"+repository+"/blobs/"+w.digest.String(), headers...)
}

// pull reports whether a pull has succeeded, which it may only do with the right bytes.
func (w *sharingWorld) pull(t *testing.T, repository string) bool {
	a := w.request("GET", repository)
	isComplete := a.err == nil && a.StatusCode == http.StatusOK
	assert.False(t, isComplete && !bytes.Equal(w.layer, a.body), "%s has got a wrong layer", repository)
	return isComplete
}

// snoop sends one of three requests as a client without access, and returns all that it sees.
func (w *sharingWorld) snoop(repository string, request int) string {
	var a answer
	switch request {
	case 0:
		a = w.request("HEAD", repository)
	case 1:
		a = w.request("GET", repository)
	default:
		a = w.request("GET", repository, "Range", "bytes=0-9")
	}
	if a.Response == nil {
		return a.err.Error()
	}
	a.Header.Del("Date")
	return fmt.Sprintf("%d %v %.300q %v", a.StatusCode, a.Header, a.body, a.err)
}

func TestRepositoriesShareADownload(t *testing.T) {
	for first, wantGETs := range map[conduct]int{serves: 1, answersLate: 1, omitsLength: 1, lacks: 2, denies: 2} {
		t.Run(string(first), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSharingWorld(t, 1000)
				var clients sync.WaitGroup
				clients.Go(func() { assert.Equal(t, wantGETs == 1, w.pull(t, "team/"+string(first))) })
				synctest.Wait()
				for i := range 6 {
					clients.Go(func() { assert.True(t, w.pull(t, fmt.Sprint("team", i/2, "/", serves))) })
				}
				clients.Wait()
				// The first request has no login.
				gets := slices.DeleteFunc(w.upstream.blobMethods(), func(method string) bool { return method != "GET" })
				require.Len(t, gets, 1+wantGETs)
				w.upstream.setFault(dropsConnection)
				for i := range 3 {
					require.True(t, w.pull(t, fmt.Sprint("team", i, "/", serves)), "each repository has mounted the layer")
				}
			})
		})
	}
}

func TestSlowHeadMeansASeparateDownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSharingWorld(t, 1000)
		var clients sync.WaitGroup
		defer clients.Wait()
		clients.Go(func() { w.pull(t, "team/"+string(answersLate)) })
		synctest.Wait()
		began := time.Now()
		require.True(t, w.pull(t, "team/"+string(delaysHead)))
		require.Less(t, time.Since(began), 20*time.Second)
	})
}

// Clients pull one cold layer through repositories that upstream treats differently. Nobody gets a
// wrong layer, and one repository's refusal or break does not fail the others. Clients without
// access get the same responses before, during, and after the downloads.
func TestSharingModel(t *testing.T) {
	longtest.SkipConcurrent(t)
	seedtest.Run(t, "seed ", 0, 40, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) { playSharing(t, rand.New(rand.NewPCG(seed, 1))) })
	})
}

func playSharing(t *testing.T, random *rand.Rand) {
	w := newSharingWorld(t, []int{1000, 1<<20 + 1000}[random.IntN(2)])
	var clients sync.WaitGroup
	after := func(limit int, f func()) {
		delay := time.Duration(random.IntN(limit*10)) * 100 * time.Millisecond
		clients.Go(func() {
			time.Sleep(delay)
			f()
		})
	}

	var snoops []func()
	for _, repository := range []string{"public/lacks", "public/denies", "secret/serves"} {
		for request := range 3 {
			before := w.snoop(repository, request)
			require.Regexp(t, "^40[34] ", before, "the secret has leaked")
			snoops = append(snoops, func() { assert.Equal(t, before, w.snoop(repository, request), "the secret has leaked") })
		}
	}
	for _, snoop := range snoops {
		after(20, snoop)
	}

	conducts := []conduct{serves, serves, answersLate, delaysHead, refusesHead, omitsLength, breaks, corrupts}
	random.Shuffle(len(conducts), func(i, j int) { conducts[i], conducts[j] = conducts[j], conducts[i] })
	conducts = conducts[:4]
	var healthy []string
	for i, how := range conducts {
		repository := fmt.Sprint("team", i, "/", how)
		isHealthy := how != breaks && how != corrupts
		if isHealthy {
			healthy = append(healthy, repository)
		}
		// A client cannot take back the corrupt bytes that it has read, so its first pull may fail.
		mustSucceed := isHealthy && !slices.Contains(conducts, corrupts)
		for range 2 {
			after(12, func() {
				assert.True(t, w.pull(t, repository) || !mustSucceed, "%s has failed among %v", repository, conducts)
			})
		}
	}
	clients.Wait()

	for _, repository := range healthy {
		assert.True(t, w.pull(t, repository), "the retry of %s has failed among %v", repository, conducts)
	}
	for _, snoop := range snoops {
		snoop()
	}
}

// Without -planted, the test checks only that the edits apply.
func TestSharingModelFindsPlantedBugs(t *testing.T) {
	bugs := []struct{ name, file, old, new, symptom string }{
		{"a joiner ignores a refusal", "sharing.go", "if size >= 0 {", "if BUG && size < 0 { d.confirm(size); return true }; OLD", "the secret has leaked"},
		{"a joiner asks under the leader's name", "sharing.go", "size := d.m.promptSize(ctx, d.repository, d.digest)",
			"OLD; if BUG { size = d.m.promptSize(ctx, d.electLeader().repository, d.digest) }", "the secret has leaked"},
		{"a joiner switches to other data", "download.go", "relayed := d.part", "OLD; if BUG { relayed = nil }", "has got a wrong layer"},
	}
	sources := plantedtest.Sources{}
	for _, bug := range bugs {
		sources.Plant(t, bug.name, plantedtest.Edit{File: bug.file, Old: bug.old, New: bug.new})
	}
	if !seedtest.Planted() {
		return
	}
	t.Setenv("ELLIPTICS_TEST_LONG", "1")
	program := sources.Build(t)
	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			require.Contains(t, program.Run(t, bug.name, "-test.run=^TestSharingModel$", "-seeds=200"), bug.symptom)
		})
	}
}
