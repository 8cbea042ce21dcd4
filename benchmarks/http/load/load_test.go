package load

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/memory"
)

// tiny is the smallest scale at which every row does all of its steps.
var tiny = Scale{
	Size: 3<<20 + 12345, Chunk: 1 << 20, Range: 300_000, Layer: 2000, Resumed: 2 << 20,
	Images: 10, Tags: 40, Listed: 30, Repositories: 12, Page: 7, Heads: 50, Deletes: 10, Resumes: 4, Mounts: 30, Walks: 2,
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// bench returns a Bench for an in-memory registry. The registry is behind a handler that may inject
// faults.
func bench(t *testing.T, spoil func(http.Handler) http.Handler) *Bench {
	s := httptest.NewServer(spoil(memory.New()))
	t.Cleanup(s.Close)
	c := NewClient(s.URL)
	t.Cleanup(c.Close)
	return &Bench{Client: c, Scale: tiny, Unique: "80x1"}
}

func honest(h http.Handler) http.Handler { return h }

func row(t *testing.T, key string) Row {
	for _, r := range Rows {
		if r.Key == key {
			return r
		}
	}
	t.Fatalf("no row %s", key)
	return Row{}
}

func TestAllRowsSucceedOnARegistryThatIsRight(t *testing.T) {
	b := bench(t, honest)
	for _, r := range Rows {
		got, err := b.Run(testContext(t), r)
		require.NoError(t, err, r.Key)
		require.Zero(t, got.Failed, "%s: %s", r.Key, got.Failure)
		require.Positive(t, got.Rate, r.Key)
		require.Positive(t, got.Received, r.Key)
	}
}

// Rows can run repeatedly on the same registry.
func TestRowsRunAgain(t *testing.T) {
	b := bench(t, honest)
	for _, unique := range []string{"80x1", "80x2"} {
		b.Unique = unique
		for _, r := range Rows {
			_, err := b.Run(testContext(t), r)
			require.NoError(t, err, r.Key)
		}
	}
}

// answer is a response that a fault can modify before the client receives it.
type answer struct {
	*httptest.ResponseRecorder
	r *http.Request
}

func spoiled(change func(answer)) func(http.Handler) http.Handler {
	return func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			a := answer{httptest.NewRecorder(), r}
			h.ServeHTTP(a, r)
			change(a)
			for name, values := range a.Header() {
				w.Header()[name] = values
			}
			w.WriteHeader(a.Code)
			_, _ = w.Write(a.Body.Bytes())
		})
	}
}

// ignored returns a fault that answers the selected requests with a success status, without
// executing them.
func ignored(status int, which func(*http.Request) bool) func(http.Handler) http.Handler {
	return func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !which(r) {
				h.ServeHTTP(w, r)
				return
			}
			_, _ = io.Copy(io.Discard, r.Body)
			w.WriteHeader(status)
		})
	}
}

func isBlob(r *http.Request) bool {
	return strings.Contains(r.URL.Path, "/blobs/sha256:") && r.Method == http.MethodGet
}

// Wrong content with the right status is detected.
func TestFaultsAreFound(t *testing.T) {
	flip := spoiled(func(a answer) {
		if b := a.Body.Bytes(); isBlob(a.r) && len(b) > 0 {
			b[len(b)-1] ^= 1
		}
	})
	short := spoiled(func(a answer) {
		if isBlob(a.r) {
			a.Body.Truncate(a.Body.Len() - 1)
			a.Header().Del("Content-Length")
		}
	})
	long := spoiled(func(a answer) {
		if isBlob(a.r) {
			a.Body.WriteByte(0)
			a.Header().Del("Content-Length")
		}
	})
	otherDigest := spoiled(func(a answer) {
		if a.r.Method == http.MethodHead && strings.Contains(a.r.URL.Path, "/manifests/") && a.Code == http.StatusOK {
			a.Header().Set("Docker-Content-Digest", "sha256:"+strings.Repeat("0", 64))
		}
	})
	otherManifest := spoiled(func(a answer) {
		if b := a.Body.Bytes(); a.r.Method == http.MethodGet && strings.Contains(a.r.URL.Path, "/manifests/") && a.Code == http.StatusOK {
			b[len(b)/2] ^= 1
		}
	})
	missingName := spoiled(func(a answer) {
		if bytes.HasPrefix(a.Body.Bytes(), []byte(`{"name`)) || bytes.HasPrefix(a.Body.Bytes(), []byte(`{"repo`)) {
			b := a.Body.Bytes()
			at := bytes.Index(b, []byte("00003"))
			if at > 0 {
				b[at+4] = 'x'
			}
		}
	})
	keeps := ignored(http.StatusAccepted, func(r *http.Request) bool { return r.Method == http.MethodDelete })
	dropsWrites := ignored(http.StatusCreated, func(r *http.Request) bool {
		return r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, "-000003")
	})
	noMount := ignored(http.StatusCreated, func(r *http.Request) bool { return r.URL.Query().Get("mount") != "" })
	for _, c := range []struct {
		name  string
		spoil func(http.Handler) http.Handler
		rows  []string
	}{
		{"a byte is wrong", flip, []string{"push", "push-chunks", "push-four", "pull-first", "pull", "pull-four", "pull-quarters", "ranges-first", "ranges", "open-ranges", "push-small", "pull-small", "repositories", "resume", "mount"}},
		{"a byte is missing", short, []string{"push", "pull", "ranges", "pull-small", "resume"}},
		{"a byte is too much", long, []string{"push", "pull", "ranges", "pull-small", "resume"}},
		{"a tag is something else", otherDigest, []string{"head", "pull-small", "push-small", "repositories"}},
		{"a manifest is another", otherManifest, []string{"tags", "pull-small", "push-small", "repositories"}},
		{"a name is missing", missingName, []string{"list", "list-pages", "catalog"}},
		{"deleted content still exists", keeps, []string{"delete"}},
		{"pushed content is missing", dropsWrites, []string{"tags", "push-small"}},
		{"a mounted blob is missing", noMount, []string{"mount"}},
	} {
		for _, key := range c.rows {
			t.Run(c.name+", "+key, func(t *testing.T) {
				got, err := bench(t, c.spoil).Run(testContext(t), row(t, key))
				if err == nil {
					require.Positive(t, got.Failed)
					require.NotEmpty(t, got.Failure)
				}
			})
		}
	}
}

// Occasional failures are counted, and the row continues.
func TestRefusalsAreCounted(t *testing.T) {
	refuses := ignored(http.StatusInternalServerError, func(r *http.Request) bool {
		return r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, "7")
	})
	got, err := bench(t, refuses).Run(testContext(t), row(t, "tags"))
	require.NoError(t, err)
	require.Equal(t, 4, got.Failed)
	require.Equal(t, 36.0, got.Ops)
	require.Contains(t, got.Failure, "HTTP 500")
}

func TestARowEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	hangs := func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPatch {
				cancel()
				_, _ = io.Copy(io.Discard, r.Body) // until the client disconnects
				<-r.Context().Done()
				return
			}
			h.ServeHTTP(w, r)
		})
	}
	_, err := bench(t, hangs).Run(ctx, row(t, "push"))
	require.ErrorIs(t, err, context.Canceled)
}

func TestContent(t *testing.T) {
	b := NewBlob("seed", 2*period+17)
	whole, err := io.ReadAll(b.Reader(0, b.Size))
	require.NoError(t, err)
	require.Len(t, whole, int(b.Size))
	require.Equal(t, b.Digest, NewBlob("seed", b.Size).Digest)
	require.NotEqual(t, b.Digest, NewBlob("other", b.Size).Digest)
	require.NoError(t, iotest.TestReader(b.Reader(0, b.Size), whole))
	part := whole[period-5 : period+90]
	require.NoError(t, b.Check(iotest.OneByteReader(bytes.NewReader(part)), period-5, int64(len(part)), true))
	require.Error(t, b.Check(bytes.NewReader(whole[period-6:period+89]), period-5, int64(len(part)), true), "shifted")
	require.Error(t, b.Check(bytes.NewReader(whole[period-5:]), period-5, int64(len(part)), true), "too much")
	require.NoError(t, b.Check(bytes.NewReader(whole[period-5:]), period-5, int64(len(part)), false))
	require.ErrorIs(t, b.Check(bytes.NewReader(part[:10]), period-5, int64(len(part)), false), io.ErrUnexpectedEOF)
}

// Bytes that arrive at the client's socket count as received, even if the client never reads them.
func TestReceivedCountsUnreadBytes(t *testing.T) {
	b := bench(t, honest)
	ctx := testContext(t)
	repo, blob, err := b.large(ctx)
	require.NoError(t, err)
	before := b.Client.Received()
	require.NoError(t, b.Client.PullBlob(ctx, repo, blob))
	require.GreaterOrEqual(t, b.Client.Received()-before, uint64(blob.Size))
	before = b.Client.Received()
	require.NoError(t, b.Client.PullOpen(ctx, repo, blob, 0, 1000))
	require.Greater(t, b.Client.Received()-before, uint64(1000))
}

func TestStalledRequestsAreCountedAndReleased(t *testing.T) {
	b := bench(t, honest)
	ctx := testContext(t)
	pushes := b.Client.StallPushes(ctx, "stalled", 5, 1000)
	require.Eventually(t, func() bool { return pushes.Begun.Load() == 5 }, time.Minute, time.Millisecond)
	pushes.Release()
	require.Zero(t, pushes.Refused.Load())
}
