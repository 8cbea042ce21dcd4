package remote

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/linktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// All durations in this file are in virtual time.

func timeDownload(t *testing.T, u *Endpoint, want []byte) (seconds float64) {
	t.Helper()
	began := time.Now()
	requireDownload(t, u, want)
	return time.Since(began).Seconds()
}

// repeatDownloads keeps downloading, with a pause after each download, until the test ends.
func repeatDownloads(t *testing.T, u *Endpoint, length int64, pause time.Duration) {
	var client sync.WaitGroup
	t.Cleanup(client.Wait)
	client.Go(func() {
		for sleep.For(t.Context(), pause) == nil {
			if r, err := u.Blob(t.Context(), "shop/app", digest.FromString("other"), 0, length); err == nil {
				io.Copy(io.Discard, r)
				r.Close()
			}
		}
	})
}

func TestSpeedFollowsTheTightestLimit(t *testing.T) {
	// Speeds are multiples of one connection's limit. 32 ranges stand for 256 MiB.
	for name, c := range map[string]struct {
		ranges, linkRate, connections int64
		minSpeed, maxSpeed            float64
	}{
		"256 MiB":           {ranges: 32, connections: 16, minSpeed: 5, maxSpeed: 16},
		"1 GiB":             {ranges: 128, connections: 16, minSpeed: 8, maxSpeed: 16},
		"link":              {ranges: 128, connections: 16, linkRate: 4, minSpeed: 3.4, maxSpeed: 4},
		"three connections": {ranges: 64, connections: 3, minSpeed: 2.5, maxSpeed: 3},
		"one connection":    {ranges: 16, connections: 1, minSpeed: 0.9, maxSpeed: 1},
	} {
		inBubble(t, name, func(t *testing.T) {
			blob := newBlob(int(c.ranges) * testRange)
			link := linktest.Serve(t, linktest.Options{Rate: c.linkRate * testRange, ConnectionRate: testRange, RoundTrip: 50 * time.Millisecond}, blob)
			u := endpointBehind(t, link, maxRanges)
			u.connections = c.connections
			speed := float64(c.ranges) / timeDownload(t, u, blob.Content)
			t.Logf("%.1f times the limit", speed)
			require.Greater(t, speed, c.minSpeed)
			require.Less(t, speed, c.maxSpeed)
			require.InEpsilon(t, len(blob.Content), link.Bytes(), 0.02)
		})
	}
}

// Beside other downloads, a range does speed its own download up, but at their expense.
func TestSharedLinkCostsOneProbe(t *testing.T) {
	for others := range 5 {
		inBubble(t, fmt.Sprint(others, " other downloads"), func(t *testing.T) {
			blob := newBlob(8 * testRange)
			u := endpointBehind(t, linktest.Serve(t, sharedLink, blob), maxRanges)
			for range others {
				repeatDownloads(t, u, 0, 0)
			}
			time.Sleep(time.Second)
			r, err := download(t.Context(), u, 0)
			require.NoError(t, err)
			defer r.Close()
			_, err = io.CopyN(io.Discard, r, 6*testRange)
			require.NoError(t, err)
			require.EqualValues(t, others+2, blob.Requests.Load())
			require.False(t, u.link.allowsProbes())
		})
	}
}

// Another program's traffic imitates TCP's slow start.
func TestProbeGetsNoCreditForASlowStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blob := newBlob(8 * testRange)
		link := linktest.Serve(t, sharedLink, blob)
		u := endpointBehind(t, link, maxRanges)
		for range 4 {
			go func() {
				if resp, err := link.Client().Get(linktest.URL); err == nil {
					io.CopyN(io.Discard, resp.Body, testRange/12)
					resp.Body.Close()
				}
			}()
		}
		requireDownload(t, u, blob.Content)
		require.False(t, u.link.allowsProbes())
	})
}

// A fast connection fills the probe before its first sample has ended.
func TestRangesHelpUpToAFastConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ranges, perSecond = 128, 5 // 1 GiB at 40 MiB/s
		blob := newBlob(ranges * testRange)
		link := linktest.Serve(t, linktest.Options{ConnectionRate: perSecond * testRange, RoundTrip: 20 * time.Millisecond}, blob)
		require.Less(t, timeDownload(t, endpointBehind(t, link, maxRanges), blob.Content), ranges/perSecond/4.0)
	})
}

func TestBadVerdictsPauseProbesEverLonger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blob := newBlob(8 * testRange)
		u := endpointBehind(t, linktest.Serve(t, sharedLink, blob), maxRanges)
		probesAfter := func(pause time.Duration) bool {
			time.Sleep(pause)
			before := blob.Requests.Load()
			requireDownload(t, u, blob.Content)
			return blob.Requests.Load() > before+1
		}
		require.True(t, probesAfter(0))
		require.False(t, probesAfter(9*time.Minute))
		require.True(t, probesAfter(time.Minute))
		require.False(t, probesAfter(19*time.Minute))
		require.True(t, probesAfter(time.Minute))
		require.True(t, probesAfter(24*time.Hour))
		require.True(t, probesAfter(10*time.Minute), "old verdicts are forgotten")
	})
}

func TestOneDownloadProbesAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blob := newBlob(8 * testRange)
		u := endpointBehind(t, linktest.Serve(t, sharedLink, blob), maxRanges)
		var clients sync.WaitGroup
		for range 3 {
			clients.Go(func() { requireDownload(t, u, blob.Content) })
		}
		clients.Wait()
		require.EqualValues(t, 3+1, blob.Requests.Load())
	})
}

func TestDisturbedProbeGivesNoVerdict(t *testing.T) {
	disturb := func(t *testing.T, u *Endpoint) {
		go func() {
			for !u.link.isStepping.Load() {
				time.Sleep(300 * time.Millisecond)
			}
			if r, err := download(t.Context(), u, 0); err == nil {
				r.Close()
			}
		}()
	}
	inBubble(t, "the download probes again", func(t *testing.T) {
		blob := newBlob(64 * testRange)
		u := rangedEndpoint(t, blob, maxRanges)
		disturb(t, u)
		require.Less(t, timeDownload(t, u, blob.Content), 16.0)
	})
	inBubble(t, "but not behind nginx", func(t *testing.T) {
		blob := newBlob(16 * testRange)
		nginx := remotetest.Nginx(linktest.Serve(t, perConnection, blob))
		u := endpointBehind(t, linktest.Serve(t, linktest.Options{}, nginx), maxRanges)
		disturb(t, u)
		requireDownload(t, u, blob.Content)
		require.True(t, u.link.allowsProbes())
		require.EqualValues(t, 3, blob.Requests.Load(), "two streams, and one probe")
		time.Sleep(time.Minute) // nginx finishes its downloads.
	})
	inBubble(t, "repeated probes cost little", func(t *testing.T) {
		blob := newBlob(64 * testRange)
		link := linktest.Serve(t, sharedLink, blob)
		u := endpointBehind(t, link, maxRanges)
		repeatDownloads(t, u, 1, 2*time.Second)
		requireDownload(t, u, blob.Content)
		require.True(t, u.link.allowsProbes())
		require.InEpsilon(t, len(blob.Content), link.Bytes(), 0.05)
	})
}

// A blob that nginx has cached says nothing about the next one.
func TestGoodVerdictIsNotRemembered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blob := newBlob(16 * testRange)
		nginx := remotetest.Nginx(linktest.Serve(t, perConnection, blob))
		var isCached atomic.Bool
		u := rangedEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if isCached.Load() {
				blob.ServeHTTP(w, r)
				return
			}
			nginx.ServeHTTP(w, r)
		}), maxRanges)
		isCached.Store(true)
		require.Less(t, timeDownload(t, u, blob.Content), 8.0)
		isCached.Store(false)
		blob.Requests.Store(0)
		requireDownload(t, u, blob.Content)
		require.EqualValues(t, 2, blob.Requests.Load())
		time.Sleep(time.Minute) // nginx finishes its downloads.
	})
}

func TestFastConnectionOrSlowConsumerDoesNotProbe(t *testing.T) {
	for name, c := range map[string]struct {
		baseline          sample
		isHurried, probes bool
	}{
		"slow connection": {sample{own: 49 << 20}, false, true},
		"fast connection": {sample{own: 51 << 20}, false, false},
		"hurried":         {sample{own: 51 << 20}, true, true},
		"slow consumer":   {sample{own: 1 << 20, isConsumerSlow: true}, true, false},
	} {
		inBubble(t, name, func(t *testing.T) {
			content, err := download(t.Context(), rangedEndpoint(t, newBlob(8*testRange), maxRanges), 0)
			require.NoError(t, err)
			defer content.Close()
			r := content.(trackedDownload).ReadCloser.(*rangeReader)
			r.end = 1 << 30
			if c.isHurried {
				r.source.up.Hurry(r.source.digest)
			}
			r.tryStep(c.baseline)
			require.Equal(t, c.probes, r.ramp.step != nil)
		})
	}
}

// resumeDownload reads a blob to its end, and resumes after errors as the callers of Download do.
func resumeDownload(ctx context.Context, u *Endpoint) []byte {
	var got bytes.Buffer
	for range 1000 {
		r, err := download(ctx, u, got.Len())
		if err == nil {
			_, err = got.ReadFrom(r)
			r.Close()
		}
		if err == nil {
			break
		}
		time.Sleep(time.Second)
	}
	return got.Bytes()
}

func TestBreaksKeepTheBufferedRanges(t *testing.T) {
	longtest.SkipConcurrent(t)
	for name, opt := range map[string]linktest.Options{"shared": sharedLink, "limit per connection": perConnection} {
		for _, ranges := range []int64{1, 3, 10, 30} {
			for _, downtime := range []time.Duration{0, 2 * time.Second, 20 * time.Second} {
				inBubble(t, fmt.Sprint(name, ", ", ranges, " ranges, down for ", downtime), func(t *testing.T) {
					blob := newBlob(40 * testRange)
					opt.BreakEvery = ranges * testRange
					opt.Downtime = downtime
					link := linktest.Serve(t, opt, blob)
					require.True(t, bytes.Equal(blob.Content, resumeDownload(t.Context(), endpointBehind(t, link, maxRanges))))
					require.InEpsilon(t, len(blob.Content), link.Bytes(), 0.1)
				})
			}
		}
	}
}

func TestRangesResumeAfterAnOutage(t *testing.T) {
	outage := func(t *testing.T, downtime time.Duration) (*Endpoint, []byte) {
		blob := newBlob(128 * testRange)
		link := linktest.Serve(t, linktest.Options{ConnectionRate: testRange, Downtime: downtime}, blob)
		time.AfterFunc(5300*time.Millisecond, link.Break)
		return endpointBehind(t, link, maxRanges), blob.Content
	}
	inBubble(t, "short", func(t *testing.T) {
		u, content := outage(t, 5*time.Second)
		require.Less(t, timeDownload(t, u, content), 25.0)
	})
	inBubble(t, "long", func(t *testing.T) {
		u, _ := outage(t, time.Hour)
		began := time.Now()
		r, err := download(t.Context(), u, 0)
		require.NoError(t, err)
		defer r.Close()
		_, err = io.ReadAll(r)
		require.True(t, isBreak(err), err)
		require.Less(t, time.Since(began), time.Minute)
	})
}

func TestMismatchIsABadVerdictOnlyAfterRanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blob := newBlob(16 * testRange)
		u := rangedEndpoint(t, blob, maxRanges)
		requireDownload(t, u, blob.Content)
		require.False(t, u.BlameRanges(digest.FromString("another layer")))
		require.True(t, u.link.allowsProbes())
		require.True(t, u.BlameRanges(digest.FromString("layer")))
		require.False(t, u.link.allowsProbes())
	})
}
