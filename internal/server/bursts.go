package server

import (
	"context"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
	"github.com/elliptics-registry/elliptics-registry/internal/base/memo"
)

// With TLS, the handshakes of a rollout take turns, which also spreads the hosts' first requests.
// Without TLS, those requests would fill the run queue at once, and delay all other clients.

const (
	// calmArrivals is how many new clients can arrive at once without taking turns.
	calmArrivals = 64
	// calmRate is the same limit for each second.
	calmRate = 100
	// clientMemory is how long a client is known after it has connected.
	clientMemory = 10 * time.Minute
	// maxClients limits burstPacer.lastSeen to about 1 MB.
	maxClients = 10_000
)

// burstPacer lets a burst of new clients take turns like TLS handshakes. Known clients never wait,
// because they open another connection whenever a response is late, or, as a proxy may, for each
// request.
type burstPacer struct {
	arrivals *rate.Limiter
	lastSeen memo.Cache[string, time.Time] // by address
}

func newBurstPacer() *burstPacer {
	return &burstPacer{arrivals: rate.NewLimiter(calmRate, calmArrivals), lastSeen: memo.Cache[string, time.Time]{Capacity: maxClients}}
}

type firstTurnKey struct{}

// attach returns the context for a new connection without TLS.
func (p *burstPacer) attach(ctx context.Context, client string) context.Context {
	seen, hasEntry := p.lastSeen.Get(client)
	weight := 1
	if hasEntry {
		weight = 0
	}
	p.lastSeen.Put(client, time.Now(), weight)
	if time.Since(seen) < clientMemory || p.arrivals.Allow() {
		return ctx
	}
	return context.WithValue(ctx, firstTurnKey{}, new(sync.Once))
}

// awaitFirstTurn waits if a request is the first to call it on a connection of a burst.
func awaitFirstTurn(r *http.Request) {
	if first, isInBurst := r.Context().Value(firstTurnKey{}).(*sync.Once); isInBurst {
		first.Do(func() { bulk.AwaitHandshake(r.Context(), r.Host) })
	}
}
