package bucket_test

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

var busyTime = flag.Duration("busy.time", 5*time.Minute, "the simulated time of TestRequestsOfABusyDay")

// meter runs one process by its schedule with a fake clock, and counts its requests.
type meter struct {
	scenario
	process  *bucket.Process
	requests map[string]int // by method and first path element, such as "PUT indexes"
}

func newMeter(t *testing.T) *meter {
	m := &meter{scenario: newScenario(t), requests: make(map[string]int)}
	m.bucket.pageSize = 1000
	b := layout.New(hookedClient{simClient{m.sim, nil}, m.checker.String(), func(request string) error {
		kind, _, _ := strings.Cut(request, "/")
		m.requests[kind]++
		return nil
	}})
	b.Parallel = 1
	m.process = bucket.NewProcess(bucket.New(m.r.clients, b, bucket.Options{History: 7 * 24 * time.Hour, Now: m.clock}))
	return m
}

// second lets a second pass, in the given number of steps.
func (m *meter) second(steps time.Duration) {
	ctx := m.clientContext(m.r)
	for range steps {
		m.advance(time.Second / steps)
		_, err := m.process.Tick(ctx)
		require.NoError(m.t, err)
		for m.process.Upload(ctx, false) {
		}
	}
}

// total adds the requests of a sweep, and returns the number of all requests except for the PUTs of
// blobs.
func (m *meter) total() (n int) {
	require.NoError(m.t, m.process.Sweep(m.clientContext(m.r)))
	status, err := m.process.ReadStatus(m.t.Context())
	require.NoError(m.t, err)
	require.Equal(m.t, bucket.StateInSync, status.State)
	delete(m.requests, "PUT blobs")
	for _, count := range m.requests {
		n += count
	}
	m.t.Logf("%d requests: %v", n, m.requests)
	return n
}

func TestRequestsOfAnIdleDay(t *testing.T) {
	longtest.Skip(t)
	m := newMeter(t)
	for range 24 * 60 * 60 {
		m.second(1)
	}
	require.Less(t, m.total(), 3200, "docs/reference/bucket.md states this cost")
}

// Each second, a new image with a new tag arrives. By default, the test extrapolates from a few
// minutes. This command measures a whole day:
//
//	ELLIPTICS_TEST_LONG=1 go test ./internal/bucket -v -run BusyDay -busy.time 24h -timeout 0
func TestRequestsOfABusyDay(t *testing.T) {
	longtest.Skip(t)
	m := newMeter(t)
	var pushes uint64
	push := func() {
		pushes++
		imagestest.PutImage(t, m.r.clients, fmt.Sprint("app", pushes%100), pushes, fmt.Sprint("v", pushes))
	}
	for range 1000 {
		push()
		m.advance(time.Second)
	}
	for range 60 { // This uses up the allowance for a burst.
		push()
		m.second(2)
	}
	clear(m.requests)
	for range *busyTime / time.Second {
		push()
		m.second(2)
	}
	rounds := 0
	for kind, count := range m.requests {
		if kind != "PUT blobs" {
			rounds += count
		}
	}
	// The sweep runs once a day. That of a later day also deletes each replaced part.
	sweep := m.total() - rounds
	perDay := (rounds+m.requests["PUT indexes"])*int(24*time.Hour / *busyTime) + sweep
	t.Logf("%d requests a day", perDay)
	require.Less(t, perDay, 60_000)
}
