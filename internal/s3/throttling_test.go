package s3_test

import (
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/s3"
)

// strictBucket accepts a number of requests each minute. It lists the keys 1 to 5, one on each
// page.
type strictBucket struct {
	perMinute int
	status    int
	code      string

	mu       sync.Mutex
	requests map[int64]int // by minute
}

func (b *strictBucket) RoundTrip(r *http.Request) (*http.Response, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	minute := time.Now().Unix() / 60
	b.requests[minute]++
	w := httptest.NewRecorder()
	switch query := r.URL.Query(); {
	case b.requests[minute] > b.perMinute:
		http.Error(w, "<Error><Code>"+b.code+"</Code></Error>", b.status)
	case query.Has("list-type"):
		last, _ := strconv.Atoi(cmp.Or(query.Get("continuation-token"), query.Get("start-after")))
		fmt.Fprintf(w, "<ListBucketResult><IsTruncated>%t</IsTruncated><NextContinuationToken>%d</NextContinuationToken>"+
			"<Contents><Key>%[2]d</Key></Contents></ListBucketResult>", last < 4, last+1)
	default:
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		w.Header().Set("Content-Length", "0")
	}
	return w.Result(), nil
}

func (b *strictBucket) client(t *testing.T) s3.Client {
	b.requests = make(map[int64]int)
	c, err := s3.NewWithTransport(s3.Options{URL: "s3://images", Endpoint: "http://127.0.0.1:1", Region: "us-east-1"}, b)
	require.NoError(t, err)
	return c
}

func TestThrottledTransfersFinish(t *testing.T) {
	useStaticKeys(t)
	synctest.Test(t, func(t *testing.T) {
		c := (&strictBucket{perMinute: 2, status: 503, code: "SlowDown"}).client(t)
		ctx := s3.WithBackoff(t.Context())
		var g errgroup.Group
		for range 4 {
			g.Go(func() error { return c.Put(ctx, "a", nil) })
			g.Go(func() error {
				_, err := s3.Read(ctx, c, "a", 1)
				return err
			})
		}
		require.NoError(t, g.Wait())
	})
}

func TestThrottledListingResumes(t *testing.T) {
	useStaticKeys(t)
	synctest.Test(t, func(t *testing.T) {
		c := (&strictBucket{perMinute: 2, status: 429}).client(t)
		keys := ""
		require.NoError(t, c.List(s3.WithBackoff(t.Context()), "", func(o s3.Object) error {
			keys += o.Key
			return nil
		}))
		require.Equal(t, "12345", keys)
	})
}

func TestBucketThatThrottlesEverythingFails(t *testing.T) {
	useStaticKeys(t)
	synctest.Test(t, func(t *testing.T) {
		c := (&strictBucket{status: 503, code: "SlowDown"}).client(t)
		start := time.Now()
		require.ErrorContains(t, c.Put(t.Context(), "a", nil), "throttling")
		require.Less(t, time.Since(start), 10*time.Second)
		require.ErrorIs(t, c.Put(s3.WithBackoff(t.Context()), "a", nil), s3.ErrUnavailable)
		require.Less(t, time.Since(start), 2*time.Minute)
	})
}

// MinIO has one code for a damaged object, and for a brief outage of its disks.
func TestUnreadableObjectIsNamedAfterTheRetries(t *testing.T) {
	useStaticKeys(t)
	synctest.Test(t, func(t *testing.T) {
		ctx := s3.WithBackoff(t.Context())
		c := (&strictBucket{status: 503, code: "SlowDownRead"}).client(t)
		_, err := s3.Read(ctx, c, "blobs/a", 1)
		require.ErrorContains(t, err, "the bucket cannot read the object s3://images/blobs/a;")
		require.ErrorIs(t, err, s3.ErrUnreadable)
		require.ErrorIs(t, err, s3.ErrUnavailable)
		require.NotErrorIs(t, err, s3.ErrNotFound)
		require.NotErrorIs(t, c.List(ctx, "", func(s3.Object) error { return nil }), s3.ErrUnreadable)

		c = (&strictBucket{perMinute: 1, status: 503, code: "SlowDownRead"}).client(t)
		for range 2 {
			_, err = s3.Read(ctx, c, "blobs/a", 1)
			require.NoError(t, err)
		}
	})
}
