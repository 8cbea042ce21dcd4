package mirror_test

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// Upstream disconnects, stalls, ignores ranges, or sends wrong bytes. No client ever receives a
// wrong blob as complete, no wrong data is stored, and pulls succeed once upstream recovers.
func TestFaultyTransfers(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	for seed := range uint64(20) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			transfer(t, seed)
		})
	}
}

// transfer makes clients pull a blob during and after upstream faults. The seed selects the faults.
func transfer(t *testing.T, seed uint64) {
	o := newOrigin(t)
	m := newMirror(t, o.url)
	m.ShortenTimeouts(500 * time.Millisecond)
	r := rand.New(rand.NewPCG(seed, 1))
	sizes := []int{0, 1, 1000, 1 << 20, 1<<20 + 1, 3 << 20, 9 << 20}
	content := imagestest.Random(sizes[r.IntN(len(sizes))], 1000+seed)
	d := o.blob(t, "app", content).Digest
	var mu sync.Mutex
	var wrong atomic.Bool // whether upstream has sent corrupted bytes
	o.setFault(func(w http.ResponseWriter, q *http.Request) bool {
		if q.Method != http.MethodGet {
			return false
		}
		mu.Lock()
		kind, at := r.IntN(7), r.IntN(len(content)+1)
		mu.Unlock()
		from := 0
		if s, ok := strings.CutPrefix(q.Header.Get("Range"), "bytes="); ok && kind != 1 {
			s, _, _ = strings.Cut(s, "-")
			from, _ = strconv.Atoi(s)
		}
		body := content
		switch kind {
		case 0, 6:
			return false
		case 2:
			w.WriteHeader(http.StatusInternalServerError)
			return true
		case 3:
			if from >= len(body) {
				return false
			}
			wrong.Store(true)
			body = bytes.Clone(content)
			body[from+(at%(len(body)-from))] ^= 1
		}
		w.Header().Set("Content-Length", strconv.Itoa(len(body)-from))
		if from > 0 {
			w.Header().Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", from, len(body)-1, len(body)))
			w.WriteHeader(http.StatusPartialContent)
		}
		cut := max(at, from)
		if kind == 1 || kind == 3 { // send the entire blob
			cut = len(body)
		}
		_, _ = w.Write(body[from:cut])
		if kind == 5 && cut < len(body) {
			_ = http.NewResponseController(w).Flush()
			<-q.Context().Done()
		}
		if cut < len(body) {
			panic(http.ErrAbortHandler)
		}
		return true
	})
	var wg sync.WaitGroup
	for range 3 {
		wg.Go(func() {
			a := m.do("GET", "app/blobs/"+d.String())
			switch {
			case a.err == nil && a.Response != nil && a.StatusCode == http.StatusOK && !bytes.Equal(a.body, content):
				t.Errorf("a whole body of %d bytes is not the blob", len(a.body))
			case a.Response != nil && a.StatusCode == http.StatusOK && !wrong.Load() && !bytes.HasPrefix(content, a.body):
				t.Errorf("%d bytes, and they are not the blob's", len(a.body))
			}
		})
	}
	wg.Wait()
	o.setFault(nil)
	require.Eventually(t, func() bool {
		a := m.do("GET", "app/blobs/"+d.String())
		return a.err == nil && a.StatusCode == http.StatusOK && bytes.Equal(a.body, content)
	}, 20*time.Second, 10*time.Millisecond)
	b, err := m.Blob(t.Context(), "app", d)
	require.NoError(t, err)
	require.Equal(t, int64(len(content)), b.Size)
}

// Upstream restarts during a download. Clients still get the complete blob, and no bytes are
// fetched twice.
func TestUpstreamRestartDuringDownload(t *testing.T) {
	t.Parallel()
	o := newOrigin(t)
	content := imagestest.Random(5<<20, 1)
	blob := "app/blobs/" + o.blob(t, "app", content).Digest.String()
	m := newMirror(t, o.url)
	var down atomic.Int64 // Unix time in nanoseconds until which upstream is down
	var sent atomic.Int64
	o.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodGet {
			return false
		}
		if time.Now().UnixNano() < down.Load() {
			dropsConnection(w, r)
		}
		if down.Load() != 0 {
			return false
		}
		w.Header().Set("Content-Length", strconv.Itoa(len(content)))
		n, _ := w.Write(content[:3<<20])
		sent.Store(int64(n))
		_ = http.NewResponseController(w).Flush()
		time.Sleep(100 * time.Millisecond)
		down.Store(time.Now().Add(700 * time.Millisecond).UnixNano())
		panic(http.ErrAbortHandler)
	})
	m.gets(blob, content)
	require.Less(t, m.Stats().Bytes, uint64(len(content)+1<<20))
}

// Repeated failing pulls do not fill the disk with partial downloads.
func TestFailuresDoNotPileUp(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	racetest.SkipSequential(t)
	content, wrong := imagestest.Random(4<<20, 1), imagestest.Random(4<<20, 2)
	for name, fault := range map[string]func(w http.ResponseWriter){
		"too short": func(w http.ResponseWriter) {
			w.Header().Set("Content-Length", strconv.Itoa(len(content)))
			_, _ = w.Write(content[:3<<20])
			panic(http.ErrAbortHandler)
		},
		"wrong": func(w http.ResponseWriter) { _, _ = w.Write(wrong) },
		"endless": func(w http.ResponseWriter) {
			for range 11 {
				_, _ = w.Write(wrong)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				o, m := virtualProxy(t)
				blob := "app/blobs/" + o.blob(t, "app", content).Digest.String()
				m.ShortenTimeouts(500 * time.Millisecond)
				m.RestoreMismatchTTL()
				o.setFault(func(w http.ResponseWriter, r *http.Request) bool {
					if r.Method == http.MethodGet {
						fault(w)
					}
					return r.Method == http.MethodGet
				})
				for range 4 {
					a := m.do("GET", blob)
					require.False(t, a.err == nil && a.Response != nil && a.StatusCode == http.StatusOK, "%d bytes", len(a.body))
				}
				stored := 0
				for _, v := range m.groups.Snapshot(1, "") {
					stored += len(v)
				}
				require.Less(t, stored, 2*len(content))
			})
		})
	}
}

// Parallel range requests for a layer cause a single download, whether the client gives the end of
// each range or just closes the connection. A client that reads one small range does not wait for
// the download.
func TestParallelRanges(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	const part, parts = 5 << 20, 6
	content := imagestest.Random(part*parts, 1)
	upstream := newOrigin(t)
	blob := "app/blobs/" + upstream.blob(t, "app", content).Digest.String()
	for _, end := range []string{"open", "closed"} {
		t.Run(end, func(t *testing.T) {
			t.Parallel()
			o := serve(t, upstream.Store)
			m := newMirror(t, o.url)
			m.Wait(1000 * time.Hour) // long enough for any machine
			// The full download waits for the request for the small range. Otherwise it could
			// overtake that range.
			ready := make(chan struct{})
			release := sync.OnceFunc(func() { close(ready) })
			var ranges sync.Map
			o.setFault(func(w http.ResponseWriter, r *http.Request) bool {
				if wanted := r.Header.Get("Range"); wanted != "" {
					ranges.Store(wanted, true)
					release()
				} else if r.Method == http.MethodGet {
					return sendsLate(w, r, content, ready)
				}
				return false
			})
			var clients sync.WaitGroup
			for i := range parts {
				clients.Go(func() {
					from, to := i*part, ""
					if end == "closed" {
						to = strconv.Itoa(from + part - 1)
					}
					r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, m.url+"/v2/"+blob, http.NoBody)
					if err != nil {
						t.Error(err)
						return
					}
					r.Header.Set("Range", fmt.Sprintf("bytes=%d-%s", from, to))
					resp, err := m.client.Do(r)
					if err != nil {
						t.Error(err)
						return
					}
					defer resp.Body.Close()
					got := make([]byte, part)
					if _, err := io.ReadFull(resp.Body, got); err != nil || !bytes.Equal(got, content[from:from+part]) {
						t.Errorf("part %d is wrong: %v", i, err)
					}
				})
			}
			m.gets(blob, content[len(content)-100:], "Range", "bytes=-100")
			clients.Wait()
			var list []any
			ranges.Range(func(wanted, _ any) bool { list = append(list, wanted); return true })
			require.Equal(t, []any{fmt.Sprintf("bytes=%d-", len(content)-100)}, list)
		})
	}
}
