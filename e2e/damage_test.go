//go:build e2e

package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// damageRounds is the default number of files that TestDamagedDataDirectory damages.
// E2E_DAMAGE=1000 selects a long run, and -seed another seed.
const damageRounds = 12

// A file or directory in the data directory is damaged while the registry is stopped. On the next
// start, the registry either serves all remaining data, without any wrong byte, or reports what is
// missing and how to proceed. The registry never hangs, panics, or starts empty.
func TestDamagedDataDirectory(t *testing.T) {
	t.Parallel()
	rounds := uint64(damageRounds)
	if s := os.Getenv("E2E_DAMAGE"); s != "" {
		var err error
		rounds, err = strconv.ParseUint(s, 10, 64)
		require.NoError(t, err, "E2E_DAMAGE")
	}
	seed := seedtest.First(5)
	t.Logf("to repeat this run: E2E_DAMAGE=%d and -seed=%d", rounds, seed)
	origins := damageOrigins(t, seed)
	var tally struct{ refused, lost, whole atomic.Int64 }
	t.Run("rounds", func(t *testing.T) {
		for i := range rounds {
			r := damageRound{rng: rand.New(rand.NewPCG(seed, i)), harm: damages[i%uint64(len(damages))]}
			r.origin = origins[r.rng.IntN(len(origins))]
			entries := entriesOf(t, r.origin.dir, r.harm.entry != nil)
			r.entry = entries[r.rng.IntN(len(entries))]
			t.Run(fmt.Sprintf("%d %s of %s, %s", i, r.entry, r.origin.name, r.harm.name), func(t *testing.T) {
				t.Parallel()
				r.data = copyData(t, r.origin.dir, r.origin.old)
				switch refused, lost := r.run(t); {
				case refused:
					tally.refused.Add(1)
				case lost > 0:
					tally.lost.Add(1)
				default:
					tally.whole.Add(1)
				}
			})
		}
	})
	t.Logf("everything served %d, some of it lost %d, start refused %d", tally.whole.Load(), tally.lost.Load(), tally.refused.Load())
}

// damageOrigin is an undamaged data directory with known images. The rounds of the test damage
// copies of it.
type damageOrigin struct {
	name string
	dir  string
	old  string // an earlier copy of the directory
	// client holds the expected images.
	client *chaosClient
}

// damageOrigins creates data directories after a clean stop and after a kill, with one and with two
// segments.
func damageOrigins(t *testing.T, seed uint64) (out []*damageOrigin) {
	base := t.TempDir()
	data, old := filepath.Join(base, "running"), filepath.Join(base, "old")
	idle := ""
	var fault atomic.Pointer[string]
	fault.Store(&idle)
	client := newChaosClient(0, seed, nil, 1, &fault)
	push := func(p *process, n int) {
		client = client.on(p)
		for range n {
			i := newImage(client.newBlobs(), nil)
			for _, b := range i.blobs {
				require.True(t, client.pushBlob(b))
			}
			require.True(t, client.putTag(fmt.Sprint("image", len(client.images)), i))
			client.images = append(client.images, i)
		}
	}
	keep := func(name string) {
		o := &damageOrigin{name: name, dir: filepath.Join(base, strings.ReplaceAll(name, " ", "-")), old: old}
		require.NoError(t, os.Rename(copyData(t, data, "").dir, o.dir))
		known := *client
		known.tags = maps.Clone(client.tags)
		o.client = &known
		out = append(out, o)
	}
	p := serve(t, "--data", data)
	push(p, 5)
	p.stop()
	require.NoError(t, os.Rename(copyData(t, data, "").dir, old))
	p = serve(t, "--data", data)
	push(p, 15)
	p.stop()
	keep("a directory after a stop")
	p = serve(t, "--data", data)
	push(p, 10)
	p.kill()
	keep("a directory after a kill")
	p = serve(t, "--data", data)
	filler := mustPushBlob(t, p, "filler", content(1, 260<<20)) // more than a segment holds
	push(p, 10)
	p.stop()
	keep("two segments after a stop")
	p = serve(t, "--data", data)
	requireBlob(t, p, "filler", filler, 260<<20)
	push(p, 5)
	p.kill()
	keep("two segments after a kill")
	return out
}

type damageRound struct {
	rng    *rand.Rand
	origin *damageOrigin
	data   *dataCopy
	harm   damage
	entry  string
}

// run executes one round of the test. It reports whether the registry refused to start, and how
// many images were lost.
func (r *damageRound) run(t *testing.T) (refused bool, lost int) {
	r.data.do(t, r.harm, r.entry, r.rng)
	p, err := r.start(t)
	if refused = err != nil; refused {
		require.NotContains(t, err.Error(), "goroutine ", "a panic")
		require.Contains(t, err.Error(), "elliptics-registry: ", "a reason")
		require.Contains(t, err.Error(), r.data.dir, "the error names the data directory")
		if !strings.Contains(err.Error(), "--accept-loss") {
			return refused, 0 // the file is unusable, and the operator must fix it
		}
		p, err = r.start(t, "--accept-loss")
		require.NoError(t, err)
	}
	missing := r.judge(t, p)
	lost = len(missing)
	if lost > 0 {
		inSegments := slices.ContainsFunc([]string{r.entry, r.data.exchanged}, func(path string) bool {
			return strings.HasSuffix(path, ".seg") || strings.HasSuffix(path, "group-1")
		})
		require.True(t, inSegments, "%d images are lost", lost)
		restored := r.harm.name == asEarlier && !strings.HasSuffix(r.entry, ".seg") // equivalent to restoring a consistent backup
		if !restored {
			requireLog(t, p, "level=error") // images are never lost in silence
		}
	}
	fresh, err := pushBlob(p, "fresh", content(9, 300_000))
	if err != nil && r.harm.name == notToBeWritten {
		require.ErrorContains(t, err, "read-only")
		p.stop()
		return refused, lost
	}
	require.NoError(t, err)
	for range 5 { // a damaged layer is detected only when it is pulled
		r.pushAgain(t, p, missing)
		if missing = r.judge(t, p); len(missing) == 0 {
			break
		}
	}
	p.stop()
	require.NotContains(t, p.output(), "goroutine ", "a panic")
	p, err = r.start(t)
	require.NoError(t, err)
	requireBlob(t, p, "fresh", fresh, 300_000)
	require.Empty(t, r.judge(t, p), "images that are lost after they were pushed again")
	p.stop()
	return refused, lost
}

// start starts the registry without the capabilities that let root bypass file permissions.
func (r *damageRound) start(t *testing.T, args ...string) (*process, error) {
	args = append([]string{"--bounding-set=-dac_override,-dac_read_search", program(t, "elliptics-registry"), "serve", "--data", r.data.dir, "--listen", "127.0.0.1:0"}, args...)
	return launch(t, registryLine, exec.Command("setpriv", args...))
}

// judge pulls every image, and returns the tags of the lost images. An image that is temporarily
// unavailable must soon be either served or reported as missing.
func (r *damageRound) judge(t *testing.T, p *process) (lost []string) {
	t.Helper()
	c := r.client(p)
	for tag := range c.tags {
		deadline := time.Now().Add(startTimeout)
		for {
			ok, err := c.pullTag(tag)
			if errors.Is(err, errLost) {
				lost = append(lost, tag)
				break
			}
			require.NoError(t, err)
			if ok {
				break
			}
			require.True(t, time.Now().Before(deadline), "%s can neither be pulled nor is it lost", tag)
			time.Sleep(50 * time.Millisecond)
		}
	}
	return lost
}

// client returns a copy of the damageOrigin's client. A copy is needed because other rounds use the
// same damageOrigin.
func (r *damageRound) client(p *process) *chaosClient {
	c := r.origin.client.on(p)
	c.random = r.rng
	return c
}

// pushAgain pushes the lost images again.
func (r *damageRound) pushAgain(t *testing.T, p *process, tags []string) {
	t.Helper()
	c := r.client(p)
	for _, tag := range tags {
		i := c.tags[tag][0]
		for _, b := range i.blobs {
			require.True(t, c.pushBlob(b), "a layer of %s cannot be pushed again", tag)
		}
		a, err := c.do("PUT", c.path("manifests", tag), bytes.NewReader(i.manifest), manifestType)
		require.NoError(t, err)
		require.Equal(t, http.StatusCreated, a.status, "%s cannot be pushed again: %s", tag, a.body)
	}
}
