package gc_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// deletion is a registry with the default periods, whose only image was deleted.
type deletion struct {
	*imagestest.Registry
	image, platform *db.Manifest // the same, unless the image is an index
	layer           digest.Digest
	at              time.Time
}

// deleteAtAge pushes a plain image or a signed index, and deletes it after the given hours.
func deleteAtAge(t *testing.T, hours int, isIndex bool, rng *rand.Rand) *deletion {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	var err error
	a.Store, err = images.New(a.Records(), db.Options{Now: a.DB().Options().Now})
	require.NoError(t, err)
	a.Advance(a.Now.Truncate(time.Hour).Sub(a.Now) + time.Duration(60+rng.IntN(60))*time.Minute)
	layer := imagestest.PutBlob(t, a.Store, "r", imagestest.Random(200_000, rng.Uint64()))
	image := a.Put("r", imagestest.Image(t, imagestest.PutBlob(t, a.Store, "r", []byte("{}")), nil, layer))
	d := &deletion{Registry: a, image: image, platform: image, layer: layer.Digest}
	if isIndex {
		d.image = imagestest.PutIndex(t, a.Store, "r", "v1", d.platform)
		for _, subject := range []*db.Manifest{d.image, d.platform} {
			imagestest.Sign(t, a.Store, "r", imagestest.Attach(t, a.Store, "r", subject, "sbom"), ".sig", rng.Uint64())
		}
	}
	a.Pass(hours)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), a, "r", d.image.Digest, ""))
	d.at = a.Now
	return d
}

func (d *deletion) isServed() bool {
	_, err := d.Blob(d.T.Context(), "r", d.layer)
	return err == nil
}

func (d *deletion) hasBlobs() bool {
	for range d.Existing("blob:") {
		return true
	}
	return false
}

// The waits overlap, but none of them is shortened, and the promised date holds.
func TestSpaceReturnsSoonAfterRestorePeriod(t *testing.T) {
	longtest.Skip(t)
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 1))
			isIndex := seed%2 == 1
			d := deleteAtAge(t, []int{0, 1, 11, 13, 23, 30}[seed/2], isIndex, rng)
			done, err := gc.New(d.Store, gc.Options{}).Collect(t.Context(), gc.CollectOptions{Stage: func(gc.Stage) {}, Expired: func(gc.Expired) {}})
			require.NoError(t, err)
			limit := 40 * time.Hour
			if isIndex {
				limit = 55 * time.Hour
			}
			var served time.Time
			for ; d.hasBlobs(); d.Pass(1) {
				require.Less(t, d.Now.Sub(d.at), limit)
				if d.isServed() {
					served = d.Now
				}
				if d.Now.Sub(d.at) >= 24*time.Hour {
					continue
				}
				_, err := d.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: d.image.Digest, DryRun: true})
				require.NoError(t, err)
				if isIndex {
					imagestest.RequireComplete(t, d.Store, "r", d.platform)
				}
			}
			t.Log("in the trash after", d.Now.Sub(d.at))
			link, _, err := d.DB().ReadBlob(t.Context(), "r", d.layer)
			require.NoError(t, err)
			require.GreaterOrEqual(t, link.Mtime.Time().Sub(served), 12*time.Hour, "the time for a push that has skipped the layer")
			require.True(t, d.Now.Before(done.FreeBy))
			d.Pass(int(done.FreeBy.Sub(d.Now) / time.Hour))
			require.Zero(t, d.Keys("chunk:"))
		})
	}
}

// The condemned layers of a deleted image still count, so an undelete needs no room for them.
func TestUndeleteRevivesCondemnedLayers(t *testing.T) {
	d := deleteAtAge(t, 13, false, rand.New(rand.NewPCG(1, 1)))
	d.SetRules(imagestest.Quota(policy.Quota{Name: "q", Prefix: "r", Bytes: 210_000}))
	d.Pass(23)
	require.False(t, d.isServed())
	_, err := d.Undelete(t.Context(), images.Undelete{Repository: "r", Digest: d.image.Digest})
	require.NoError(t, err)
	d.Pass(60)
	imagestest.RequireComplete(t, d.Store, "r", d.image)
	require.Empty(t, d.Fsck(false))
}

func TestLayersOfRunningImageAreNotCondemnedEarly(t *testing.T) {
	for isIndex, hours := range map[bool]int{false: 36, true: 60} {
		d := deleteAtAge(t, 13, isIndex, rand.New(rand.NewPCG(1, 1)))
		report := running.Report{Environment: "production", Images: []running.Image{{Repository: "r", Reference: string(d.image.Digest)}}}
		require.NoError(t, running.Replace(t.Context(), d.Store, report))
		d.Pass(hours)
		require.True(t, d.isServed())
	}
}
