package permit_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/follow"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestMain(m *testing.M) { imagestest.Main(m) }

// expected states the table again, so that no cell changes by accident. Its columns are immutable
// tags, signatures, blocks, purges, running images, and followed repositories.
var expected = [permit.NumWays]string{
	permit.Client:       "no     no  no  yes      yes no",
	permit.Remove:       "no     no  -   -        ask no",
	permit.Cleanup:      "no     -   -   -        no  no",
	permit.Purge:        "no     yes -   -        yes yes",
	permit.PurgeBlocked: "no     yes -   -        ask yes",
	permit.Undelete:     "no     no  no  -        -   yes",
	permit.Import:       "no     yes no  ask      -   no",
	permit.FileImport:   "no     yes yes ask      -   no",
	permit.Volume:       "no     yes yes blobs    -   no",
	permit.Conversion:   "yes    yes yes -        -   no",
	permit.Restore:      "yes    yes yes yes      -   yes",
	permit.Follower:     "no     yes no  blobs    ask no",
	permit.Cache:        "cached yes own yes      no  no",
	permit.Refusal:      "cached yes -   -        yes no",
	permit.Eviction:     "cached yes -   -        no  yes",
	permit.MirrorBlock:  "no     yes -   -        yes no",
	permit.Retention:    "no     -   -   -        no  yes",
	permit.Collection:   "no     -   -   -        no  yes",
	permit.Completion:   "yes    yes yes -        yes yes",
}

var effects = map[string]permit.Effect{
	"no": permit.Enforce, "ask": permit.Ask, "yes": permit.Exempt, "-": permit.Unrelated,
	"cached": permit.EnforceIfPushed, "blobs": permit.EnforceManifest,
	"own": permit.Exempt, // The way refuses before it reaches the gate.
}

// A danger makes a rule apply to a trial. prepare runs before the way's own preparation, and arm
// after it. Both may be nil.
type danger struct {
	name               string
	ofStore, ofRemoval bool
	prepare, arm       func(t *trial)
}

var dangers = [permit.NumRules]danger{
	permit.Immutable: {name: "immutable", ofStore: true, ofRemoval: true, arm: func(t *trial) { t.makeImmutable(t.tag) }},
	permit.Signatures: {name: "signatures", ofStore: true, ofRemoval: true, prepare: func(t *trial) {
		release := registrytest.Image("release")
		t.seed(t, release, "release")
		t.tag = images.DigestTag(release.Digest) + ".sig"
	}, arm: func(t *trial) { t.makeImmutable("release") }},
	permit.Blocks: {name: "blocks", ofStore: true, arm: func(t *trial) {
		require.NoError(t.T, t.Block(t.T.Context(), denylist.Entry{Image: denylist.ImageName(t.image.Digest)}))
	}},
	permit.Purges: {name: "purges", ofStore: true, prepare: func(t *trial) {
		purged := t.image
		if t.sharesOnlyLayer {
			purged = registrytest.ImageFor("arm64", t.image.Blobs[1])
		}
		push(t, purged, "leak")
		_, err := gc.New(t.Store, gc.Options{}).Purge(t.T.Context(), gc.Purge{Repository: repository, Digest: purged.Digest, By: images.ByPurge})
		require.NoError(t.T, err)
	}},
	permit.Running: {name: "running", ofRemoval: true, arm: func(t *trial) {
		report := running.Report{Environment: "production", Images: []running.Image{{Repository: repository, Reference: t.tag}}}
		require.NoError(t.T, running.Replace(t.T.Context(), t.Store, report))
	}},
	permit.Followed: {name: "followed", ofStore: true, ofRemoval: true, arm: func(t *trial) {
		imagestest.SetPromoted(t.T, t.Store, repository, t.follower != nil) // That locks out a follower.
	}},
}

// TestEveryCell makes each rule apply to each way, and looks whether the change still happens.
func TestEveryCell(t *testing.T) {
	longtest.Skip(t)
	for id, w := range ways {
		t.Run(w.name+"/no rule", func(t *testing.T) {
			require.True(t, w.store == nil || happens(t, w, true, danger{}, variant{}))
			require.True(t, w.remove == nil || happens(t, w, false, danger{}, variant{}))
		})
		for rule, d := range dangers {
			t.Run(w.name+"/"+d.name, func(t *testing.T) {
				want := strings.Fields(expected[id])[rule]
				require.Equal(t, effects[want], permit.Of(permit.Rule(rule), permit.Way(id)).Effect)
				if want == "-" {
					return
				}
				if want == "own" {
					want = "no"
				}
				stores, removes := d.ofStore && w.store != nil, d.ofRemoval && w.remove != nil
				require.True(t, stores || removes, "no scenario drives the cell")
				if stores {
					require.Equal(t, want, observe(t, w, true, permit.Rule(rule)), "storing")
				}
				if removes {
					require.Equal(t, want, observe(t, w, false, permit.Rule(rule)), "removing")
				}
			})
		}
	}
}

// observe returns the word for a cell in expected.
func observe(t *testing.T, w way, stores bool, rule permit.Rule) string {
	with := func(v variant) bool { return happens(t, w, stores, dangers[rule], v) }
	switch {
	case with(variant{}):
		if rule == permit.Immutable && !with(variant{isPushed: true}) {
			return "cached"
		}
		return "yes"
	case with(variant{consents: true}):
		return "ask"
	case rule == permit.Purges && with(variant{sharesOnlyLayer: true}):
		return "blobs"
	}
	return "no"
}

type variant struct {
	consents        bool
	isPushed        bool // the cache finds a pushed image under the tag
	sharesOnlyLayer bool // the purged image is another one
}

// happens runs one trial, and reports whether the tag has changed.
func happens(t *testing.T, w way, stores bool, d danger, v variant) bool {
	trial := newTrial(t, w, v)
	if d.prepare != nil {
		d.prepare(trial)
	}
	trial.seed(trial, registrytest.Image("bystander"), "other")
	prepare, want := w.remove, digest.Digest("")
	if stores {
		prepare, want = w.store, trial.image.Digest
	}
	attempt := prepare(trial)
	require.NotEqual(t, want, trial.digest())
	if d.arm != nil {
		d.arm(trial)
	}
	attempt(v.consents)
	return trial.digest() == want
}

const (
	upstream     = "hub.test"
	upstreamName = "team/app"
	repository   = upstream + "/" + upstreamName
)

// A trial has a registry, and a second one as the source of its imports, follower, and cache.
type trial struct {
	*imagestest.Registry
	variant
	seed   func(t *trial, m registrytest.Manifest, tag string)
	image  registrytest.Manifest
	tag    string
	rules  policy.Rules
	dir    string
	client registrytest.Client // without the admin permission

	source        *images.Store
	sourceURL     string
	atSource      registrytest.Client
	sourceRefuses atomic.Bool
	follower      *follow.Follower
}

func newTrial(t *testing.T, w way, v variant) *trial {
	r := &trial{
		Registry: imagestest.NewRegistry(t, imagestest.NewMemStore(1)), variant: v, seed: w.seed,
		image: registrytest.Image("the image"), tag: "v1", dir: t.TempDir(),
		source: imagestest.NewStore(t, imagestest.NewMemStore(1), images.Options{}),
	}
	if r.seed == nil {
		r.seed = push
	}
	serve := func(h http.Handler) string {
		server := httptest.NewServer(h)
		t.Cleanup(server.Close)
		return server.URL
	}
	asUser := func(*http.Request, []api.Access) (api.Grant, error) { return api.Grant{User: "anna"}, nil }
	r.client = registrytest.New(t, serve(api.New(r.Store, api.Options{Authorize: asUser, Public: func(string) bool { return false }})))
	source := api.New(r.source, api.Options{Followable: r.source})
	r.sourceURL = serve(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if r.sourceRefuses.Load() {
			http.Error(w, `{"errors": [{"code": "PROJECTPOLICYVIOLATION", "message": "it is vulnerable"}]}`, http.StatusPreconditionFailed)
			return
		}
		source.ServeHTTP(w, request)
	}))
	r.atSource = registrytest.New(t, r.sourceURL)
	return r
}

func (t *trial) byTag() images.ImageRef { return images.ImageRef{Repository: repository, Tag: t.tag} }

func (t *trial) operator() imageadmin.Operator {
	return imageadmin.Operator{Store: t.Store, By: "anna"}
}

func (t *trial) makeImmutable(tag string) {
	t.rules.Immutable = []policy.Immutable{{Name: "releases", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{tag}}}
	t.SetRules(new(t.rules))
}

// digest returns the image of the trial's tag, or "".
func (t *trial) digest() digest.Digest {
	tags, err := t.ReadTags(t.T.Context(), repository, []string{t.tag})
	require.NoError(t.T, err)
	return tags[0].Digest
}
