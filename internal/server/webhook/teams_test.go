package webhook

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func newNotifier(log io.Writer) *Notifier {
	logger := slog.New(slog.NewTextHandler(log, nil))
	return New(new(config.Config), Options{Tasks: task.NewRunner(logger), Log: logger})
}

// runTeamHooks removes all other webhooks of teams.
func (n *Notifier) runTeamHooks(hooks []TeamHook) {
	n.SetTeamHooks(hooks, func(string) bool { return false })
}

func hookOf(team, url string) TeamHook {
	return TeamHook{
		ID: team, Team: team, Namespace: "teams/" + team, Endpoint: config.Endpoint{Name: "deploy", URL: url},
		Actions: []string{api.ActionPush}, MaySend: func() bool { return true },
	}
}

func pushTo(team, tag string) api.Event {
	return api.Event{Action: api.ActionPush, Repository: "teams/" + team + "/app", Tags: []string{tag}}
}

// fakeTeamReceivers answers all teams' requests without a network.
func (n *Notifier) fakeTeamReceivers(f receiverFunc) { n.teams.transport = f }

func stall(r *http.Request) (int, error) {
	<-r.Context().Done()
	return 0, r.Context().Err()
}

func TestTheStandardLibraryVerifiesSignatures(t *testing.T) {
	secret := config.NewWebhookSecret()
	verifier, err := standardwebhooks.NewWebhook(string(secret))
	require.NoError(t, err)
	var verified atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		assert.NoError(t, err)
		assert.NoError(t, verifier.Verify(body, r.Header))
		assert.Error(t, verifier.Verify(append(body, ' '), r.Header))
		assert.Contains(t, string(body), `"id":"`+r.Header.Get("Webhook-Id")+`"`)
		verified.Add(1)
	}))
	defer server.Close()
	n := newNotifier(io.Discard)
	hook := hookOf("shop", server.URL)
	hook.Secret = secret
	n.runTeamHooks([]TeamHook{hook})
	n.SetEndpoints([]config.Endpoint{{Name: "file", URL: server.URL, Format: "cloudevents", Secret: secret}})
	n.Notify(nil, pushTo("shop", "v1"))
	d, _ := n.Test(httptest.NewRequest(http.MethodPost, "/", nil), "shop", "lea")
	require.Equal(t, "200 OK", d.Outcome)
	n.Close()
	require.EqualValues(t, 3, verified.Load())
}

func TestATeamsReceiverCannotRedirectOrBeRead(t *testing.T) {
	unlisted := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a redirect was followed") }))
	defer unlisted.Close()
	var response atomic.Value
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		assert.NoError(t, err)
		fmt.Fprint(conn, response.Load())
		_, _ = io.Copy(io.Discard, conn) // until the client closes it
		assert.NoError(t, conn.Close())
	}))
	defer server.Close()
	var log bytes.Buffer
	n := newNotifier(&log)
	n.runTeamHooks([]TeamHook{hookOf("shop", server.URL+"/s3cr3t?s3cr3t")})
	const end = "\r\nConnection: close\r\nContent-Length: 6\r\n\r\ns3cr3t"
	outcomes := map[string]string{
		"HTTP/1.1 500 s3cr3t" + end: "500 Internal Server Error",
		"s3cr3t\r\n\r\n":            "no connection, or no valid response",
		"HTTP/1.1 307 Moved\r\nLocation: http://[s3cr3t" + end: "no connection, or no valid response",
	}
	for _, status := range []int{301, 302, 303, 307, 308} {
		outcomes[fmt.Sprintf("HTTP/1.1 %d Moved\r\nLocation: %s/s3cr3t%s", status, unlisted.URL, end)] = fmt.Sprint(status, " (redirects are not followed)")
	}
	for text, want := range outcomes {
		response.Store(text)
		d, _ := n.Test(httptest.NewRequest(http.MethodPost, "/", nil), "shop", "lea")
		require.Equal(t, want, d.Outcome)
		require.False(t, d.Accepted)
	}
	n.Close()
	require.Empty(t, log.String())
}

func TestATeamGetsOnlyItsOwnChanges(t *testing.T) {
	var bodies []string
	n := newNotifier(io.Discard)
	n.fakeTeamReceivers(func(r *http.Request) (int, error) {
		body, err := io.ReadAll(r.Body)
		bodies = append(bodies, string(body))
		return http.StatusOK, err
	})
	n.runTeamHooks([]TeamHook{hookOf("shop", "http://receiver.test")})
	client := httptest.NewRequest(http.MethodPut, "/", nil)
	for _, change := range []func(*api.Event){
		func(*api.Event) {},
		func(e *api.Event) { e.Repository = "teams/shop2/app" },
		func(e *api.Event) { e.Repository = "teams" },
		func(e *api.Event) { e.Action = api.ActionPull },
		func(e *api.Event) { e.Blob = true },
		func(e *api.Event) { e.User = images.FollowActor("hq") },
	} {
		e := pushTo("shop", "v1")
		change(&e)
		n.Notify(client, e)
	}
	n.Close()
	require.Len(t, bodies, 1)
	require.NotContains(t, bodies[0], client.RemoteAddr)
	require.Contains(t, bodies[0], `"request":{"id":"","host":"example.com",`)
}

func TestRetriesOfATeamSlowDownAndStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var attempts atomic.Int64
		var isStopped atomic.Bool
		var log bytes.Buffer
		n := newNotifier(&log)
		n.fakeTeamReceivers(func(*http.Request) (int, error) {
			attempts.Add(1)
			return http.StatusServiceUnavailable, nil
		})
		hook := hookOf("shop", "http://receiver.test")
		hook.MaySend = func() bool { return !isStopped.Load() }
		n.runTeamHooks([]TeamHook{hook})
		n.Notify(nil, pushTo("shop", "v1"))
		attemptsInAnHour := func() int64 {
			time.Sleep(time.Hour)
			return attempts.Swap(0)
		}
		attemptsInAnHour()
		require.EqualValues(t, 12, attemptsInAnHour())
		require.Len(t, n.Deliveries("teams/shop"), keptDeliveries)
		isStopped.Store(true)
		require.Zero(t, attemptsInAnHour())
		require.Empty(t, log.String())
		n.Close()
		require.Contains(t, log.String(), `msg="unsent event" team=shop webhook=deploy stored=false`)
		require.Empty(t, n.opt.Tasks.Statuses())
	})
}

func heapInUse() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

type lineCounter struct{ atomic.Int64 }

func (c *lineCounter) Write(line []byte) (int, error) {
	c.Add(1)
	return len(line), nil
}

// The fake clock advances only while every goroutine waits, so it shows that no push has waited.
func TestFiveHundredStalledReceivers(t *testing.T) {
	longtest.Skip(t)
	synctest.Test(t, func(t *testing.T) {
		var delivered atomic.Int64
		dir := datadir.Dir{Path: t.TempDir()}
		var lines lineCounter
		n := New(new(config.Config), Options{Tasks: task.NewRunner(nil), Log: slog.New(slog.NewTextHandler(&lines, nil)), Disk: dir})
		n.fakeTeamReceivers(func(r *http.Request) (int, error) {
			if r.Host != "healthy.test" {
				return stall(r)
			}
			delivered.Add(1)
			return http.StatusOK, nil
		})
		hooks := []TeamHook{hookOf("healthy", "http://healthy.test"), hookOf("quiet", "http://stalled.test")}
		for i := range 500 {
			hooks = append(hooks, hookOf(fmt.Sprint(i), "http://stalled.test"))
		}
		n.runTeamHooks(hooks)
		fileSize := func() int64 {
			info, err := os.Stat(filepath.Join(dir.Path, datadir.WebhookQueue.Name()))
			require.NoError(t, err)
			return info.Size()
		}
		before, began := heapInUse(), time.Now()
		for round := range 50 {
			for i := range 500 {
				large := pushTo(fmt.Sprint(i), "v1")
				large.User = strings.Repeat("x", 4000)
				n.Notify(nil, large)
			}
			n.Notify(nil, pushTo("healthy", "v1"))
			if round%10 == 0 {
				n.Notify(nil, pushTo("quiet", "v1"))
			}
			synctest.Wait()
			require.Less(t, fileSize(), 2*n.shared.journal.live.Load()+maxSlack)
			if round%10 == 9 {
				require.Zero(t, time.Since(began))
				time.Sleep(2 * syncDelay)
				synctest.Wait()
				require.Less(t, fileSize(), 2*n.shared.journal.live.Load()+slack)
				began = time.Now()
			}
		}
		require.Less(t, n.shared.journal.live.Load(), int64(2*maxQueuedOfTeams))
		require.LessOrEqual(t, lines.Load(), int64(500+maxLossLines), "the flood of losses is summarized")
		require.EqualValues(t, 50, delivered.Load())
		require.LessOrEqual(t, n.shared.teamBytes.Load(), int64(maxQueuedOfTeams))
		require.Less(t, heapInUse()-before, int64(2*maxQueuedOfTeams))
		quiet, busy := n.StateOf("quiet"), n.StateOf("7")
		require.Equal(t, []int{5, 0}, []int{quiet.Waiting, quiet.Lost}, "only the longest queues lose events")
		require.Equal(t, 50, busy.Waiting+busy.Lost)
		require.Greater(t, busy.Lost, 25)

		n.runTeamHooks(hooks[:300])
		n.Close()
		require.Equal(t, FlushTimeout, time.Since(began), "a shutdown has one deadline")
		n.runTeamHooks(nil)
		require.Zero(t, n.shared.teamBytes.Load())
	})
}

func TestReloadKeepsQueues(t *testing.T) {
	var mu sync.Mutex
	got := make(map[string]int)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/down" {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		got[r.URL.Path]++
	}))
	defer server.Close()
	var log bytes.Buffer
	n := newNotifier(&log)
	at := func(name, path string) config.Endpoint { return config.Endpoint{Name: name, URL: server.URL + path} }
	n.SetEndpoints([]config.Endpoint{at("same", "/down"), at("corrected", "/down"), at("removed", "/down")})
	same := n.endpoints[0]
	n.Notify(nil, pushTo("shop", "v1"))
	n.SetEndpoints([]config.Endpoint{at("new", "/new"), at("corrected", "/corrected"), at("same", "/down")})
	n.Notify(nil, pushTo("shop", "v2"))
	require.Same(t, same, n.endpoints[2])
	require.Equal(t, 2, n.Queued()["same"])
	require.NotContains(t, n.Queued(), "removed")

	n.SetEndpoints([]config.Endpoint{at("new", "/new"), at("corrected", "/corrected")})
	n.Close()
	require.Equal(t, map[string]int{"/new": 1, "/corrected": 2}, got)
	require.Contains(t, log.String(), `msg="unsent event" endpoint=removed`)
	for _, status := range n.opt.Tasks.Statuses() {
		require.Zero(t, status.FailingFor(), status.Target)
	}
}

func TestOnlyAnUnconfirmedEventYieldsToALaterOne(t *testing.T) {
	const hangs = 0
	for _, c := range []struct {
		host   string
		status int
		yields bool
	}{
		{"receiver.test", hangs, true}, {"receiver.test", http.StatusFound, true}, {"receiver.test", http.StatusGatewayTimeout, true},
		{"receiver.test", http.StatusServiceUnavailable, false}, {"unreachable.test", hangs, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newNotifier(io.Discard)
			defer n.Close()
			n.fakeTeamReceivers(func(r *http.Request) (int, error) {
				if c.status == hangs {
					<-r.Context().Done()
					return 0, context.DeadlineExceeded
				}
				return c.status, nil
			})
			n.runTeamHooks([]TeamHook{hookOf("shop", "http://"+c.host)})
			lostAfter := func(pause time.Duration, tags ...string) int {
				for _, tag := range tags {
					n.Notify(nil, pushTo("shop", tag))
				}
				time.Sleep(pause)
				return n.StateOf("shop").Lost
			}
			require.Zero(t, lostAfter(maxRetryTime-time.Second, "v1", "v2"))
			require.Equal(t, c.yields, lostAfter(time.Hour) == 1, "the last event stays: %+v", c)
			require.Equal(t, c.yields, lostAfter(TeamTimeout+time.Second, "v3") == 2, "%+v", c)
		})
	}
}

func TestASuccessfulTestRetriesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var status atomic.Int64
		status.Store(http.StatusServiceUnavailable)
		n := newNotifier(io.Discard)
		defer n.Close()
		n.fakeTeamReceivers(func(*http.Request) (int, error) { return int(status.Load()), nil })
		n.runTeamHooks([]TeamHook{hookOf("shop", "http://receiver.test")})
		n.Notify(nil, pushTo("shop", "v1"))
		time.Sleep(time.Hour)
		failing := n.StateOf("shop")
		require.Equal(t, "503 Service Unavailable", failing.Last.Outcome)
		require.Equal(t, maxTeamBackoff, failing.NextAttempt.Sub(failing.Last.Time))

		status.Store(http.StatusOK)
		n.Test(httptest.NewRequest(http.MethodPost, "/", nil), "shop", "lea")
		synctest.Wait()
		repaired := n.StateOf("shop")
		require.Equal(t, HookState{Last: repaired.Last}, repaired)
		require.Equal(t, "v1", repaired.Last.Tag)
	})
}
