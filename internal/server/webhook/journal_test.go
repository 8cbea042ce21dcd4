package webhook

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// startStalled starts a Notifier with a webhook of the team shop, whose receiver never answers.
func startStalled(disk Disk, log io.Writer) *Notifier {
	n := New(new(config.Config), Options{Tasks: task.NewRunner(nil), Log: slog.New(slog.NewTextHandler(log, nil)), Disk: disk})
	n.fakeTeamReceivers(stall)
	hook := hookOf("shop", "http://s3cr3t.test/s3cr3t")
	hook.Headers = http.Header{"S3cr3t": {"s3cr3t"}}
	hook.Secret = "whsec_s3cr3ts3cr3ts3cr3ts3cr3ts3cr3t00"
	n.runTeamHooks([]TeamHook{hook})
	return n
}

// tagsAfterKill returns the tags of the events that a start would find.
func tagsAfterKill(disk *fakeDisk) (tags []string) {
	n := startStalled(disk.clone(), io.Discard)
	defer n.Close()
	for _, e := range n.queues["shop"].events() {
		tags = append(tags, e.Tag)
	}
	return tags
}

func TestNothingIsWrittenWithoutADurableEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newFakeDisk()
		n := startStalled(disk, io.Discard)
		require.Nil(t, n.Intend(nil, pushTo("other", "v1")))
		n.Notify(nil, pushTo("other", "v1"))
		n.addIdle(config.Endpoint{Name: "all"})
		n.Notify(nil, api.Event{Action: api.ActionPull})
		n.Notify(nil, api.Event{Action: api.ActionPush, Blob: true})
		n.endpoints = nil
		time.Sleep(time.Hour)
		n.Close()
		require.Zero(t, disk.changes)
	})
}

func TestEventsAreSyncedSoonAndHoldNoSecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newFakeDisk()
		var log bytes.Buffer
		n := startStalled(disk, &log)
		n.Notify(nil, pushTo("shop", "v1"))
		written := len(disk.queueFile().content)
		require.NotZero(t, written)
		time.Sleep(2 * time.Second)
		require.GreaterOrEqual(t, disk.queueFile().synced, written)
		n.Close()
		require.Contains(t, log.String(), "stored=true")
		require.NotContains(t, strings.ToLower(log.String()+string(disk.queueFile().content)), "s3cr3t")
	})
}

func TestARequestWaitsOnlyBrieflyForTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newFakeDisk()
		n := startStalled(disk, io.Discard)
		defer n.Close()
		request := func(tags ...string) time.Duration {
			r, began := httptest.NewRequestWithContext(t.Context(), http.MethodPut, "/", nil), time.Now()
			for _, tag := range tags {
				end := n.Intend(r, pushTo("shop", tag))
				n.NotifyOfChange(r, images.Change{Repository: "teams/shop/app", Tags: []string{tag}, EndIntent: end})
			}
			return time.Since(began)
		}
		disk.locked(func() { disk.delay = 40 * time.Millisecond })
		require.Equal(t, maxWait, request("a", "b", "c", "d"))
		time.Sleep(5 * time.Second)

		hang := make(chan struct{})
		disk.locked(func() { disk.hang = hang })
		require.Equal(t, maxWait, request("e"))
		require.Zero(t, request("f"))
		close(hang)
		time.Sleep(5 * time.Second)
		require.Equal(t, []string{"a", "b", "c", "d", "e", "f"}, tagsAfterKill(disk))
	})
}

func TestAShutdownDoesNotWaitForAHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newFakeDisk()
		disk.hang = make(chan struct{})
		defer close(disk.hang)
		var log bytes.Buffer
		n := startStalled(disk, &log)
		n.Notify(nil, pushTo("shop", "v1"))
		began := time.Now()
		n.Close()
		require.Equal(t, FlushTimeout+closeTimeout, time.Since(began))
		require.Contains(t, log.String(), "stored=false")
	})
}

func TestEventsDuringARewriteAreKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newFakeDisk()
		disk.isFull = true
		n := startStalled(disk, io.Discard)
		defer n.Close()
		var want []string
		for i := range 100 {
			want = append(want, fmt.Sprint(i))
			n.Notify(nil, pushTo("shop", want[i]))
			disk.locked(func() {
				disk.isFull = false
				disk.delay = 30 * time.Millisecond
			})
			time.Sleep(11 * time.Millisecond)
		}
		require.Equal(t, want, tagsAfterKill(disk))
	})
}

func TestADamagedByteLosesAtMostItsRecord(t *testing.T) {
	longtest.Skip(t)
	var file []byte
	for i := range uint64(3) {
		file = append(file, record{Added: i, body: []byte("{}")}.encode(time.Now())...)
	}
	for i := range file {
		for _, value := range []byte{0, '\n', '\t', file[i] ^ 1} {
			changed := bytes.Clone(file)
			changed[i] = value
			intact := 0
			damaged := readRecords(bytes.NewReader(changed), func(r record, _ int) {
				require.Contains(t, string(file), r.At.Format(time.RFC3339Nano))
				require.Equal(t, "{}", string(r.body))
				intact++
			})
			require.GreaterOrEqual(t, intact, 2)
			require.Equal(t, intact == 2, damaged > 0)
		}
	}
}

// failingTags is a storage in which no tag can be read.
type failingTags struct{ err error }

func (failingTags) IsPassive(context.Context) (bool, error) { return false, nil }

func (f failingTags) TagsSetAfter(context.Context, string, time.Time, ...string) ([]*images.SetTag, error) {
	return nil, f.err
}

func TestRestoredEventsWaitForTheStorageButNotForARepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := datadir.Dir{Path: t.TempDir()}
		n := startStalled(dir, io.Discard)
		n.Notify(nil, pushTo("shop", "v1"))
		n.Close()

		n = startStalled(dir, io.Discard)
		n.StopTeamHooks()
		n.Close()

		n = startStalled(dir, io.Discard)
		require.Equal(t, HookState{Lost: 1}, n.StateOf("shop"))
		n.Notify(nil, pushTo("shop", "v2"))
		n.Close()

		n = startStalled(dir, io.Discard)
		defer n.Close()
		_, err := n.Resume(t.Context(), failingTags{context.DeadlineExceeded})
		require.Error(t, err)
		time.Sleep(time.Minute)
		require.Equal(t, HookState{Waiting: 1, Lost: 1}, n.StateOf("shop"))
		n.opt.IsShared = true
		_, err = n.Resume(t.Context(), failingTags{kv.ErrCorrupt})
		require.NoError(t, err)
		require.Equal(t, HookState{Lost: 2}, n.StateOf("shop"))
	})
}

func TestFailedStartsDoNotShortenAStop(t *testing.T) {
	for _, isResumed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			disk := newFakeDisk()
			n := startStalled(disk, io.Discard)
			n.Notify(nil, pushTo("shop", "v1"))
			n.Close()
			time.Sleep(40 * time.Minute)

			n = startStalled(disk, io.Discard)
			if isResumed {
				_, err := n.Resume(t.Context(), failingTags{context.DeadlineExceeded})
				require.Error(t, err)
			}
			n.Close()
			time.Sleep(40 * time.Minute)
			require.Equal(t, isResumed, len(tagsAfterKill(disk)) == 1)
		})
	}
}

// slowRewrites is a disk on which only rewrites are slow.
type slowRewrites struct{ *fakeDisk }

func (d slowRewrites) Sync(f datadir.File) error {
	if f == datadir.NextWebhookQueue {
		time.Sleep(time.Minute)
	}
	return d.fakeDisk.Sync(f)
}

func TestASlowRewriteAtShutdownLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newFakeDisk()
		var log bytes.Buffer
		n := startStalled(slowRewrites{disk}, &log)
		n.Notify(nil, pushTo("shop", "v1"))
		time.Sleep(time.Hour) // The heartbeats make a rewrite due.
		began := time.Now()
		n.Close()
		require.Equal(t, FlushTimeout+closeTimeout, time.Since(began))
		found := tagsAfterKill(disk)
		time.Sleep(5 * time.Minute) // The rewrite ends.
		require.Equal(t, []string{"v1"}, found)
		require.Contains(t, log.String(), "stored=true")
		require.Zero(t, n.StateOf("shop").Lost)
	})
}
