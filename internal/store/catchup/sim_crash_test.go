package catchup_test

import (
	"context"
	"strings"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/catchup"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

const (
	storesNoEntry     bug = "stores no writer entry"
	removesEntryEarly bug = "removes the entry before its writes have ended"
	marksNoGroup      bug = "expires an entry without marks"
)

// crash lets a new registry make changes, and kills it before a distant group has the last of them.
// Another registry then watches for long enough to notice.
func (w *world) crash() {
	w.finishUploads(w.current)
	groups := &victimStore{Mem: w.groups, distant: 1 + w.rand.Uint32N(3), delay: pick(w, []time.Duration{time.Second, time.Minute})}
	var kill context.CancelFunc
	groups.alive, kill = context.WithCancel(w.Context())
	victim := w.open(groups)
	if w.bug != storesNoEntry {
		victim.DB().Records().Groups().KeepWriterEntry()
	}
	for range 1 + w.rand.IntN(3) {
		time.Sleep(time.Duration(1 + w.rand.Int64N(int64(2*time.Second))))
		pick(w, []func(*images.Store){w.push, w.push, w.delete, w.grant, w.revoke})(victim)
	}
	if w.bug == removesEntryEarly {
		require.NoError(w, victim.DB().Records().Groups().RemoveWriterEntry(w.Context()))
	}
	kill()
	synctest.Wait()

	observer, err := store.New(observerStore{w.groups, w.bug}, store.Options{})
	require.NoError(w, err)
	defer observer.Close()
	defer catchup.Start(observer, catchup.Options{})()
	time.Sleep(6 * time.Minute)
}

// victimStore is the storage as a registry sees it until that registry is killed.
type victimStore struct {
	*kvtest.Mem
	alive   context.Context
	distant uint32
	delay   time.Duration // of the writes to the distant group
}

func (s *victimStore) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if group == s.distant {
		_ = sleep.For(s.alive, s.delay) // The kill ends the wait.
	}
	if s.alive.Err() != nil {
		return kvtest.ErrDown
	}
	return s.Mem.Write(ctx, group, key, w)
}

type observerStore struct {
	*kvtest.Mem
	bug bug
}

func (s observerStore) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if s.bug == marksNoGroup && strings.Contains(key, ":missed:") {
		return nil
	}
	return s.Mem.Write(ctx, group, key, w)
}
