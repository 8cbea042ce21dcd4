package route

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/semaphore"
)

func TestBusyPageTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		serve := Limited(semaphore.NewWeighted(2), func(*Request) (*Page, error) {
			time.Sleep(2 * Timeout)
			return new(Page), nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), Timeout)
		defer cancel()
		results := make(chan error)
		for range 3 {
			go func() {
				_, err := serve(&Request{Request: httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil)})
				results <- err
			}()
		}
		require.Equal(t, []error{ErrBusy, nil, nil}, []error{<-results, <-results, <-results})
	})
}
