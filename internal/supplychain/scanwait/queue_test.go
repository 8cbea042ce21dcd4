package scanwait

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

func newStore(t *testing.T) *images.Store {
	return imagestest.NewStore(t, imagestest.NewMemStore(1), images.Options{})
}

func start(t *testing.T, store *images.Store) *Queue {
	q := New(store, Options{Mirrored: func(name string) bool { return strings.HasPrefix(name, "docker.io/") }})
	t.Cleanup(loop.Start(context.Background(), q.Run))
	return q
}

func pullOf(repository string, d digest.Digest) Pull {
	return Pull{Repository: repository, Unscanned: []digest.Digest{d}, Arrived: time.Now()}
}

func TestActivityIsStoredEveryFiveMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore(t)
		machines := []*Queue{New(store, Options{}), New(store, Options{})}
		other := New(store, Options{ReadOnly: true})
		require.False(t, other.isScannerActive(t.Context()))
		versions := make(map[format.Timestamp]bool)
		for minute := range 15 {
			machines[minute%2].ScannerAsked(t.Context())
			state, err := store.ReadToolState(t.Context(), activityName)
			require.NoError(t, err)
			versions[state.Timestamp()] = true
			time.Sleep(time.Minute)
		}
		require.Len(t, versions, 3)
		time.Sleep(14 * time.Minute)
		require.True(t, other.isScannerActive(t.Context()))
		time.Sleep(6 * time.Minute)
		require.False(t, other.isScannerActive(t.Context()))
		require.False(t, machines[0].isScannerActive(t.Context()))
	})
}

func TestFloodOfCachedPullsLeavesRoomForPushedImages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := start(t, newStore(t))
		q.ScannerAsked(t.Context())
		var refused atomic.Int32
		hold := func(p Pull) {
			if !q.Hold(t.Context(), p) {
				refused.Add(1)
			}
		}
		for i := range MaxHeld + 5 {
			go hold(pullOf("docker.io/app", digest.FromString(fmt.Sprint(i))))
		}
		synctest.Wait()
		go hold(pullOf("prod/app", digest.FromString("release")))
		time.Sleep(3 * time.Second)
		require.EqualValues(t, 5, refused.Load())
		list, state, err := q.readUrgent(t.Context())
		require.NoError(t, err)
		require.Equal(t, "prod/app", list[0].Repository)
		require.LessOrEqual(t, len(state.Content()), format.InlineLimit)

		q.Stop()
		synctest.Wait()
		require.EqualValues(t, MaxHeld+6, refused.Load())
		require.Empty(t, q.heldPulls())
	})
}

func TestWaitingScannerLearnsOfVisibleImagesThatExist(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore(t)
		client, scanner := start(t, store), start(t, store)
		require.NoError(t, store.SaveToolState(t.Context(), urgentName, []byte("invalid")))
		scanner.ScannerAsked(t.Context())
		push := func(repository string) digest.Digest {
			return imagestest.Put(t, store, repository, imagestest.Image(t, imagestest.PutBlob(t, store, repository, []byte("{}")), nil)).Digest
		}
		d := push("app")
		go client.Hold(t.Context(), pullOf("hidden", push("hidden")))
		go client.Hold(t.Context(), pullOf("app", digest.FromString("deleted")))
		time.AfterFunc(3*time.Second, func() { client.Hold(t.Context(), pullOf("app", d)) })
		began := time.Now()
		urgent, err := scanner.Urgent(t.Context(), func(name string) bool { return name == "app" }, time.Minute)
		require.NoError(t, err)
		require.Equal(t, []search.DueImage{{Repository: "app", Digest: d}}, urgent.Images)
		require.WithinRange(t, time.Now(), began.Add(3*time.Second), began.Add(4*time.Second))

		time.Sleep(urgentPeriod)
		held, err := scanner.Held(t.Context())
		require.NoError(t, err)
		require.Empty(t, held)
	})
}

func TestLongListOfUrgentImagesSaysSo(t *testing.T) {
	store := newStore(t)
	q := New(store, Options{})
	for i := range maxListed + 1 {
		m := imagestest.Put(t, store, "app", imagestest.Image(t, imagestest.PutBlob(t, store, "app", fmt.Appendf(nil, `{"n":%d}`, i)), nil))
		require.NoError(t, q.publish(t.Context(), []urgentImage{{Repository: "app", Digest: m.Digest, Pulled: time.Now().Unix()}}))
		urgent, err := q.Urgent(t.Context(), func(string) bool { return true }, 0)
		require.NoError(t, err)
		require.Len(t, urgent.Images, min(i+1, maxListed))
		require.Equal(t, i == maxListed, urgent.More)
	}
}

func TestScannersGetDifferentUrgentImages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore(t)
		q := New(store, Options{})
		const pushed = maxListed + 5
		for i := range pushed + 1 {
			m := imagestest.PutImage(t, store, "app", uint64(i))
			require.NoError(t, q.publish(t.Context(), []urgentImage{{Repository: "app", Digest: m.Digest, Pulled: time.Now().Unix(), IsCached: i == pushed}}))
		}
		first := func() search.DueImage {
			urgent, err := q.Urgent(t.Context(), func(string) bool { return true }, 0)
			require.NoError(t, err)
			require.Len(t, urgent.Images, maxListed, "no image is hidden")
			return urgent.Images[0]
		}
		stored, _, err := q.readUrgent(t.Context())
		require.NoError(t, err)
		for i := range 2*pushed + 1 {
			require.Equal(t, stored[i%pushed].image(), first(), "the cached image stays last")
		}
		time.Sleep(30 * time.Second)
		require.Equal(t, stored[0].image(), first())
	})
}
