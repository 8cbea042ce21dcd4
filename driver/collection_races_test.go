//go:build full

package driver_test

import (
	"math/rand/v2"
	"regexp"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"
)

// TestNarrowRaces plays schedules of TestCollectionModel that need thousands of random seeds.
func TestNarrowRaces(t *testing.T) {
	var (
		tag          = ref{"app", "v0"}
		once         = collector{runs: 1, deletesUntagged: true, emptiesTrash: true}
		twice        = collector{runs: 2, deletesUntagged: true, emptiesTrash: true}
		beforeUpload = regexp.MustCompile(`^write file:.*/_uploads/`)
		beforeBlob   = regexp.MustCompile(`^write file:.*/blobs/`)
	)
	for name, play := range map[string]func(r *race){
		"a stale collector marks a revision after another has read the tags": func(r *race) {
			push := r.stalled(r.startPush(newOnOldLayer, tag, asking), beforeTag)
			stale := r.stalled(r.startCollector(once), beforeRevision)
			r.finish(push, stale, r.stalled(r.startCollector(once), beforeListingRevisions))
		},
		"a stale collector marks the layer of a new untagged image": func(r *race) {
			stale := r.stalled(r.startCollector(once), beforeRevision)
			r.finish(r.startPush(newOnOldLayer, newOnOldLayer.in("app"), asking), stale)
			r.finish(r.startCollector(once))
			r.requireComplete("app", newOnOldLayer)
		},
		"a platform is swept after its verification": func(r *race) {
			index := newIndex("an index", oldImage)
			r.serving(func() { require.True(r.t, r.send(index, ref{"zoo", "v1"}, asking)) }) // Its blobs stay.
			push := r.stalled(r.startPush(index, tag, asking), beforeRevision)
			r.finish(r.startCollector(twice), push)
		},
		"two runs within the grace period follow a HEAD": func(r *race) {
			r.hasGrace = true
			r.collect(true)
			push := r.stalled(r.startPush(newOnOldLayer, tag, asking), beforeUpload)
			r.finish(r.startCollector(twice), push)
		},
		"a platform is refused after its revision was written": func(r *race) {
			push := r.stalled(r.startPush(newIndex("an index", release), tag, asking), beforeRevision)
			r.finish(r.startCollector(twice), push)
		},
		"the trash is emptied while a push keeps a layer": func(r *race) {
			r.collect(true)
			push := r.stalled(r.startPush(newOnOldLayer, tag, asking), beforeBlob)
			r.finish(r.startCollector(once), push)
		},
		"a client deletes a link that a push keeps": func(r *race) {
			r.collect(true)
			push := r.stalled(r.startPush(oldImage, tag, trusting), beforeBlob)
			p := r.newProcess(crash{})
			if groups := r.groups.Groups(); len(groups) > 1 {
				p.unreachable = groups[0]
			}
			r.finish(r.startClient(&customer{deleted: digest.FromBytes(chunkedLayer)}, r.registries[2][0], p))
			time.Sleep(time.Second)
			r.finish(push)
		},
		"a subject returns while its referrer is swept": func(r *race) {
			r.attempt(deletionOf("app", "manifests", oldImage.digest().String()), crash{})
			r.collect(true)
			sweep := r.stalled(r.startCollector(once), beforeRevision)
			r.finish(r.startPush(oldImage, tag, asking))
			r.finish(r.startPush(oldSignature, oldSignature.in("app"), asking), sweep)
			r.requireComplete("app", oldSignature)
		},
		"an image with an alias gets a tag": func(r *race) {
			r.collect(true)
			r.finish(r.startPush(aliased, tag, trusting))
			require.True(r.t, r.clients[0].isAccepted, "the aliased layer is lost")
			r.finish(r.startCollector(twice))
		},
	} {
		t.Run(name, func(t *testing.T) {
			registries := newRegistries(t)
			onGarbage(t, hostOptions{}, func(s *site) {
				r := &race{site: s, registries: registries, scheduler: scheduler{random: rand.New(rand.NewPCG(1, 0))}}
				r.collect(false) // It only stores the confirmation.
				play(r)
				r.verify()
			})
		})
	}
}

func (r *race) startPush(a *artifact, target ref, how style) *actor {
	return r.startClient(&customer{artifact: a, target: target, style: how}, r.registries[len(r.clients)][1], r.newProcess(crash{}))
}

func (r *race) stalled(a *actor, at *regexp.Regexp) *actor {
	require.True(r.t, r.stall(a, at), "the process has ended before %s", at)
	return a
}
