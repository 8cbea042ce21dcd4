package server

import (
	"net/http/httptest"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/bulk"
)

func TestOnlyNewClientsOfABurstTakeTurns(t *testing.T) {
	scheduler, err := bulk.New()
	require.NoError(t, err)
	defer scheduler.Close()
	pacer := newBurstPacer()
	pacer.arrivals.SetLimit(1e-9) // The test may be slow.
	connect := func(clients int) {
		for client := range clients {
			ctx := scheduler.Attach(pacer.attach(t.Context(), strconv.Itoa(client)), "")
			for range 3 {
				awaitFirstTurn(httptest.NewRequestWithContext(ctx, "GET", "/", nil))
			}
		}
	}
	connect(calmArrivals)
	require.Zero(t, scheduler.Turns(bulk.Handshake))
	connect(calmArrivals + 10) // Only the last ten are new.
	require.EqualValues(t, 10, scheduler.Turns(bulk.Handshake))
}
