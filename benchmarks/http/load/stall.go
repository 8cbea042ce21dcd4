package load

import (
	"context"
	"errors"
	"io"
	"math"
	"net/http"
	"sync"
	"sync/atomic"
)

// Stalled is a set of requests that have started and do not end until Release is called.
type Stalled struct {
	Begun   atomic.Int64 // the number of requests that have started as intended
	Refused atomic.Int64 // the number of requests that were rejected with 503 or 429
	Failed  atomic.Int64 // the number of requests that have failed with any other error

	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// Settled returns the number of requests whose outcome is known: the sum of Begun, Refused, and
// Failed.
func (s *Stalled) Settled() int64 { return s.Begun.Load() + s.Refused.Load() + s.Failed.Load() }

// Release closes the connections and waits until all requests have ended.
func (s *Stalled) Release() {
	s.cancel()
	s.wg.Wait()
}

func stall(ctx context.Context, n int, one func(ctx context.Context, s *Stalled, i int) error) *Stalled {
	ctx, cancel := context.WithCancel(ctx)
	s := &Stalled{cancel: cancel}
	for i := range n {
		s.wg.Go(func() {
			err := one(ctx, s, i)
			if status := (*StatusError)(nil); errors.As(err, &status) &&
				(status.Status == http.StatusServiceUnavailable || status.Status == http.StatusTooManyRequests) {
				s.Refused.Add(1)
			} else if err != nil && ctx.Err() == nil {
				s.Failed.Add(1)
			}
		})
	}
	return s
}

// StallPushes starts n uploads that each send some bytes and then stall.
func (c *Client) StallPushes(ctx context.Context, repo string, n int, sent int64) *Stalled {
	blob := NewBlob("stalled", sent)
	return stall(ctx, n, func(ctx context.Context, s *Stalled, _ int) error {
		at, err := c.begin(ctx, repo)
		if err != nil {
			return err
		}
		_, err = c.call(ctx, request{method: http.MethodPatch, path: at, length: -1, wants: []int{http.StatusAccepted},
			header: map[string]string{"Content-Type": mediaBytes},
			body:   io.MultiReader(blob.Reader(0, sent), &waiting{ctx: ctx, s: s})})
		return err
	})
}

// FloodPushes starts n uploads that send data as fast as the registry accepts it.
func (c *Client) FloodPushes(ctx context.Context, repo string, n int) *Stalled {
	endless := &Blob{Size: math.MaxInt64, unit: make([]byte, 64<<10)}
	return stall(ctx, n, func(ctx context.Context, s *Stalled, _ int) error {
		at, err := c.begin(ctx, repo)
		if err != nil {
			return err
		}
		s.Begun.Add(1)
		_, err = c.patch(ctx, at, endless, 0, endless.Size, true)
		return err
	})
}

// waiting is a reader that stalls an upload in the middle of its body. Its Read blocks until
// Stalled.Release is called.
type waiting struct {
	ctx context.Context
	s   *Stalled
}

func (w *waiting) Read([]byte) (int, error) {
	w.s.Begun.Add(1)
	<-w.ctx.Done()
	return 0, w.ctx.Err()
}
