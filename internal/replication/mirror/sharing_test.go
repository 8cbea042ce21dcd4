package mirror_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/plantedtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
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
	losesGet    conduct = "loses-get" // never answers the first GET
	losesHead   conduct = "loses-head"
	// links lacks the layer until a HEAD or a ranged GET with a login links it, as in zot.
	links conduct = "links"
	// linksForeign is like links, but its manifest lists the layer as a non-distributable one.
	linksForeign conduct = "links-foreign"
	// linksInArtifact is like links, but an artifact's manifest lists the layer.
	linksInArtifact conduct = "links-in-artifact"
)

// sharingWorld is a cache whose upstream has one private layer, which takes ten seconds to arrive.
// A repository's name has the form OWNER/CONDUCT. Only the owner "public" needs no login upstream,
// and the cache may not serve the repositories of the owner "secret".
type sharingWorld struct {
	upstream     *origin
	cache        *testMirror
	layer        []byte
	digest       digest.Digest
	lost, linked sync.Map // the repositories in which upstream has lost a request, or linked the layer
}

func newSharingWorld(t *testing.T, size int) *sharingWorld {
	t.Cleanup(func() { time.Sleep(time.Second) }) // Upstream pauses after the last piece too.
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
	mayLose := (how == losesGet && !isHead) || (how == losesHead && isHead)
	mayLink := how == links || how == linksForeign || how == linksInArtifact
	repository := owner + "/" + name
	switch {
	case (owner != "public" || strings.HasPrefix(route, "blobs/")) && r.Header.Get("Authorization") == "":
		respondsWith(http.StatusUnauthorized, "WWW-Authenticate", "Basic realm=test")(out, r)
	case route == "tags/list":
		fmt.Fprint(out, `{"tags":[]}`)
	case route == "manifests/v1":
		w.sendManifest(out, how)
	case route != "blobs/"+w.digest.String():
		respondsWith(http.StatusNotFound)(out, r)
	case mayLose && w.loses(repository):
		<-r.Context().Done()
	case how == lacks, how == refusesHead && isHead, mayLink && !w.isLinked(repository, r):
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

func (w *sharingWorld) loses(repository string) bool {
	_, hasLost := w.lost.LoadOrStore(repository, true)
	return !hasLost
}

func (w *sharingWorld) isLinked(repository string, r *http.Request) bool {
	if r.Method == http.MethodHead || r.Header.Get("Range") != "" {
		w.linked.Store(repository, true)
	}
	_, isLinked := w.linked.Load(repository)
	return isLinked
}

func (w *sharingWorld) sendManifest(out http.ResponseWriter, how conduct) {
	layer := v1.Descriptor{MediaType: v1.MediaTypeImageLayer, Digest: w.digest, Size: int64(len(w.layer))}
	if how == linksForeign {
		layer.MediaType = "application/vnd.oci.image.layer.nondistributable.v1.tar"
	}
	config := v1.DescriptorEmptyJSON
	config.MediaType = v1.MediaTypeImageConfig
	if how == linksInArtifact {
		config.MediaType = "application/vnd.cncf.helm.config.v1+json"
	}
	manifest := registrytest.ManifestOf(config, layer)
	out.Header().Set("Content-Type", manifest.MediaType)
	out.Write(registrytest.JSON(manifest.MediaType, manifest).Content)
}

// cacheManifest makes the cache store a manifest that lists the layer.
func (w *sharingWorld) cacheManifest(repository string) {
	w.cache.get("upstream.example/" + repository + "/manifests/v1")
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

// layerGETs returns the requests to send the layer that upstream has got since the last call.
func (w *sharingWorld) layerGETs() []string {
	return slices.DeleteFunc(w.upstream.takeRequests(), func(request string) bool {
		return !strings.HasPrefix(request, "GET") || !strings.HasSuffix(request, w.digest.String())
	})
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
	// A leader without an answer gets one substitute, and repeats its own request.
	for first, wantGETs := range map[conduct]int{serves: 1, answersLate: 3, losesGet: 3, omitsLength: 1, lacks: 2, denies: 2} {
		t.Run(string(first), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSharingWorld(t, 1000)
				for i := range 3 {
					w.cacheManifest(fmt.Sprint("team", i, "/", serves))
				}
				var clients sync.WaitGroup
				clients.Go(func() { assert.Equal(t, first != lacks && first != denies, w.pull(t, "team/"+string(first))) })
				synctest.Wait()
				for i := range 6 {
					clients.Go(func() { assert.True(t, w.pull(t, fmt.Sprint("team", i/2, "/", serves))) })
				}
				clients.Wait()
				require.Len(t, w.layerGETs(), wantGETs)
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
		w.cacheManifest("team/" + string(delaysHead))
		var clients sync.WaitGroup
		defer clients.Wait()
		clients.Go(func() { w.pull(t, "team/"+string(answersLate)) })
		synctest.Wait()
		began := time.Now()
		require.True(t, w.pull(t, "team/"+string(delaysHead)))
		require.Less(t, time.Since(began), 20*time.Second)
	})
}

func TestLostGetDelaysNobodyForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const transfer = 10 * time.Second
		w := newSharingWorld(t, 1000)
		var clients sync.WaitGroup
		defer clients.Wait()
		for repository, wait := range map[string]time.Duration{"team/loses-get": 30 * time.Second, "team1/serves": 5 * time.Second, "team2/serves": 5 * time.Second} {
			w.cacheManifest(repository)
			clients.Go(func() {
				if repository != "team/loses-get" {
					time.Sleep(time.Second)
				}
				began := time.Now()
				assert.True(t, w.pull(t, repository))
				assert.InDelta(t, (wait + transfer).Seconds(), time.Since(began).Seconds(), 1, repository)
			})
		}
	})
}

// If upstream is slow for every GET, replacing each leader in turn would end the sharing.
func TestSubstituteIsNotReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSharingWorld(t, 1000)
		var clients sync.WaitGroup
		for i := range 10 {
			repository := fmt.Sprint("team", i, "/", answersLate)
			w.cacheManifest(repository)
			clients.Go(func() { assert.True(t, w.pull(t, repository)) })
		}
		clients.Wait()
		require.Len(t, w.layerGETs(), 4, "the leader and its substitute send each request twice")
	})
}

func TestPlainGetConfirmsAnUnlistedBlobForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSharingWorld(t, 1000)
		w.cacheManifest("team/serves")
		head := func(repository string) []string {
			require.EqualValues(t, len(w.layer), w.request("HEAD", repository).ContentLength)
			return w.upstream.blobMethods()
		}
		require.Equal(t, []string{"HEAD"}, head("team/serves"))
		require.Equal(t, []string{"GET"}, head("team1/serves"))
		require.Equal(t, []string{"HEAD"}, head("team1/serves"))
		require.Equal(t, []string{"GET"}, head("team2/serves"))
		time.Sleep(11 * time.Minute)
		require.Equal(t, []string{"GET"}, head("team1/serves"))
	})
}

// Clients pull one cold layer through repositories that upstream treats differently. Nobody gets a
// wrong layer, and one repository's refusal or break does not fail the others. A lost or late
// answer delays nobody for long. Clients without access get the same responses before, during,
// and after the downloads.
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
	w.cacheManifest("public/links-foreign")
	w.cacheManifest("public/links-in-artifact")
	for _, repository := range []string{"public/lacks", "public/denies", "public/links", "public/links-foreign", "public/links-in-artifact", "secret/serves"} {
		for request := range 3 {
			before := w.snoop(repository, request)
			require.Regexp(t, "^40[34] ", before, "the secret has leaked")
			snoops = append(snoops, func() { assert.Equal(t, before, w.snoop(repository, request), "the secret has leaked") })
		}
	}
	for _, snoop := range snoops {
		after(20, snoop)
	}

	conducts := []conduct{serves, serves, answersLate, delaysHead, refusesHead, omitsLength, breaks, corrupts, losesGet, losesHead}
	random.Shuffle(len(conducts), func(i, j int) { conducts[i], conducts[j] = conducts[j], conducts[i] })
	conducts = conducts[:4]
	var healthy []string
	for i, how := range conducts {
		repository := fmt.Sprint("team", i, "/", how)
		if random.IntN(3) > 0 {
			w.cacheManifest(repository)
		}
		isHealthy := how != breaks && how != corrupts
		if isHealthy {
			healthy = append(healthy, repository)
		}
		// A client cannot take back the corrupt bytes that it has read, so its first pull may fail.
		mustSucceed := isHealthy && !slices.Contains(conducts, corrupts)
		for range 2 {
			after(12, func() {
				began := time.Now()
				assert.True(t, w.pull(t, repository) || !mustSucceed, "%s has failed among %v", repository, conducts)
				assert.Less(t, time.Since(began), longestPull(how, conducts), "%s has waited too long among %v", repository, conducts)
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

// longestPull limits a pull from a repository with the conduct how, among all conducts. The limits
// include the transfer, and a leader that breaks halfway.
func longestPull(how conduct, all []conduct) time.Duration {
	hasLateGet := slices.Contains(all, answersLate)
	hasLostGet := slices.Contains(all, losesGet)
	switch {
	case how == answersLate, how == delaysHead, hasLateGet && hasLostGet: // A substitute can be late too.
		return 150 * time.Second
	case how == losesGet, how == losesHead:
		return 60 * time.Second
	}
	return 30 * time.Second
}

// Without -planted, the test checks only that the edits apply.
func TestModelsFindPlantedBugs(t *testing.T) {
	bugs := []struct{ name, file, old, new, symptom string }{
		{"a joiner ignores a refusal", "sharing.go", "if size >= 0 {", "if BUG && size < 0 { d.confirm(size); return true }; OLD", "the secret has leaked"},
		{"a joiner asks under the leader's name", "sharing.go", "size := d.m.promptSize(ctx, d.repository, d.digest)",
			"OLD; if BUG { leader, _ := d.electLeader(); size = d.m.promptSize(ctx, leader.repository, d.digest) }", "the secret has leaked"},
		{"a joiner switches to other data", "download.go", "relayed := d.part", "OLD; if BUG { relayed = nil }", "has got a wrong layer"},
		{"a joiner keeps an unanswered leader", "sharing.go", "if !isSubstitute &&", "if !BUG && !isSubstitute &&", "has waited too long"},
		{"a lost request is not repeated", "../remote/headers.go", "waited >= headerTimeout", "OLD && !BUG", "has waited too long"},
		{"a HEAD confirms an unlisted blob", "confirm.go", "!isVouchedFor", "OLD && !BUG", "the secret has leaked"},
		{"a joiner's HEAD confirms an unlisted blob", "confirm.go", "if !m.needsPlainGet(repository, d)", "OLD || BUG", "the secret has leaked"},
		{"a foreign layer counts as listed", "confirm.go", "db.IsNonDistributable(blob.MediaType)", "OLD && !BUG", "the secret has leaked"},
		{"an artifact vouches for its layers", "confirm.go", "image.Config.MediaType != configType", "OLD && !BUG", "the secret has leaked"},
		{"a repository stays public for an hour", "private.go", "struct{}{}, publicTTL)", "struct{}{}, map[bool]time.Duration{false: publicTTL, true: time.Hour}[BUG])", "a private image was served"},
		{"a moved tag skips the check", "private.go", "err := m.checkPublic(ctx, repository, images.ErrManifestUnknown)", "OLD; if BUG { err = nil }", "a private image was served"},
		{"a cached tag ignores the mark", "tags.go", "m.checkMark(ctx, repository, images.ErrManifestUnknown); err != nil", "OLD && !BUG", "image was served"},
		{"the start marks nothing", "marking.go", "isOwn && m.opt.Private(repository)", "OLD && !BUG", "an unlisted image was served"},
		{"a mark is never cleared", "marks.go", "list == nil || !list.Has(name)", "OLD || BUG", "a cached tag was lost"},
		{"only a HEAD reveals a move", "tags.go", "if now.Digest != have.Digest", "OLD && !BUG", "a private image was served"},
		{"a configuration links nothing", "completion.go", `if source == ""`, "OLD || BUG", "a pulled image is not whole"},
		{"a layer downloads nothing", "completion.go", "if blob != image.Document().Config.Digest", "OLD && !BUG", "a pulled image is not whole"},
		{"a configuration downloads the layers", "completion.go", "c.links.add(repository, image.Digest)", "OLD; if BUG { c.downloads.add(repository, image.Digest) }", "that no node needs"},
		{"the newest manifest counts as pulled", "pullorder.go", "served, _ := o.last.Get(blobKey(repository, manifest))", "OLD; if BUG { served = 0 }", "TestWholeImagesModel/seed"},
		{"a private repository counts as deleted", "private.go", "Err: errTurnedPrivate}", "Err: map[bool]error{false: errTurnedPrivate, true: remote.ErrNotFound}[BUG]}", "a cached tag was lost"},
		{"a tag moves without a verdict", "held.go", "if isGated &&", "OLD !BUG &&", "a node has an outage"},
		{"a tag moves before the scan", "held.go", "v.Refuses()", "OLD && !(BUG && v.Status == pullrules.Undecided)", "a node has an outage"},
		{"a platform is not judged", "held.go", "h.m.cache.pulled(repository, one.Digest)", "if BUG && one == manifests[len(manifests)-1] { break }; OLD", "a node has an outage"},
		{"a tag leaves a refused image", "held.go", "return reason, nil",
			`if isRefused, _ := h.isRefused(ctx, repository, tag, previous, platforms); isRefused && BUG { return "", nil }; OLD`, "a node has an outage"},
		{"unknown signatures pass", "gate.go", "if failure != nil {", "if failure != nil && BUG { return nil }; OLD", "was served"},
		{"signatures are fetched once", "gate.go", "g.fetched.Put(key, err, pause)", "if BUG { pause *= 10_000 }; OLD", "the newest image never arrives"},
		{"a gate needs no scan", "../../supplychain/pullrules/gate.go", "cached.RequireScan = true", "OLD && !BUG", "without a clean scan was served"},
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
			models := "Sharing|Privacy"
			switch path.Base(bug.file) {
			case "completion.go", "pullorder.go":
				models = "WholeImages"
			case "gate.go", "held.go":
				models = "Gate"
			}
			require.Contains(t, program.Run(t, bug.name, "-test.run=^Test("+models+")Model$", "-seeds=200"), bug.symptom)
		})
	}
}
