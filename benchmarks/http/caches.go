package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/memory"
)

// transferTimeout limits one round of the comparison of caches.
const transferTimeout = 5 * time.Minute

// The rows of the comparison of caches.
const (
	waitFirstByte    = "a cold image's first byte of a layer"
	waitColdImage    = "the whole cold image"
	waitTenHosts     = "ten hosts at once, the last"
	waitOtherRepo    = "the same image in another repository"
	waitModel        = "a cold model for five hosts, in 16 parts each"
	waitTag          = "a cached tag"
	waitStalledTag   = "a cached tag while upstream stalls"
	waitStalledAgain = "the same tag again"
)

// upstreamName begins the repository names that clients use. This project's registry removes it
// from its requests to upstream, whereas the other caches pass it on.
const upstreamName = "upstream.test"

// caches is the benchmark that compares how long the clients of pull-through caches wait.
type caches struct {
	comparison
	link      shaping
	layerSize int64
	modelSize int64
	stall     time.Duration // how long a stalled upstream takes to answer
	pause     time.Duration // lets a cache finish its background work before the next row

	// zot streams layers only from an upstream with TLS.
	upstreamCert *certificate
	upstreamTLS  *tls.Config
}

func runCaches(ctx context.Context, _ options, c comparison) error {
	c.kinds = slices.DeleteFunc(c.kinds, func(k kind) bool { return k.name == ceiling })
	link := shaping{delay: 50 * time.Millisecond, rate: 8 << 20}
	b := caches{comparison: c, link: link, layerSize: 16 << 20, modelSize: 256 << 20, stall: 20 * time.Second, pause: 500 * time.Millisecond}
	return b.run(ctx, os.Stdout)
}

// run measures the caches in turn, each with its own upstream. The next turn begins when a cache
// only waits for its stalled upstream, which needs no CPU time.
func (c *caches) run(ctx context.Context, out io.Writer) error {
	if err := c.certifyUpstream(); err != nil {
		return err
	}
	results := make([][]map[string]float64, len(c.kinds)) // by kind, round, and row
	turns, ctx := errgroup.WithContext(ctx)
	for round, i := range interleave(0, c.rounds, len(c.kinds)) {
		k := c.kinds[i]
		c.say("round %d, %s", round+1, k.name)
		t := &cacheTrial{caches: c, origin: memory.New(), idle: make(chan struct{}), seconds: map[string]float64{}}
		results[i] = append(results[i], t.seconds)
		turns.Go(func() error {
			if err := t.run(ctx, k); err != nil {
				return fmt.Errorf("%s: %w", k.name, err)
			}
			return nil
		})
		select {
		case <-t.idle:
		case <-ctx.Done():
			return cmp.Or(turns.Wait(), ctx.Err())
		}
	}
	if err := turns.Wait(); err != nil {
		return err
	}
	printHead(out, "seconds", names(c.kinds))
	for _, row := range []string{waitFirstByte, waitColdImage, waitTenHosts, waitOtherRepo, waitModel, waitTag, waitStalledTag, waitStalledAgain} {
		cells := []string{row}
		for _, rounds := range results {
			var seconds []float64
			for _, round := range rounds {
				seconds = append(seconds, round[row])
			}
			cells = append(cells, fmt.Sprintf("%.2f (%.2f–%.2f)", median(seconds), slices.Min(seconds), slices.Max(seconds)))
		}
		printRow(out, cells)
	}
	return nil
}

func (c *caches) certifyUpstream() error {
	cert, err := newCertificate(c.dir)
	if err != nil {
		return err
	}
	pair, err := tls.LoadX509KeyPair(cert.file, cert.keyFile)
	if err != nil {
		return err
	}
	c.upstreamCert = cert
	c.upstreamTLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	return nil
}

// cacheTrial is one round of one cache. As an http.Handler, it is the cache's upstream.
type cacheTrial struct {
	*caches
	origin    *memory.Registry
	isStalled atomic.Bool
	idle      chan struct{}      // closed when the upstream begins to stall
	seconds   map[string]float64 // by row
}

func (t *cacheTrial) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if t.isStalled.Load() {
		select {
		case <-time.After(t.stall):
		case <-r.Context().Done():
			return
		}
	}
	r.URL.Path = strings.Replace(r.URL.Path, "/"+upstreamName, "", 1)
	t.origin.ServeHTTP(w, r)
}

func (t *cacheTrial) run(ctx context.Context, k kind) error {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	direct := httptest.NewServer(t.origin)
	defer direct.Close()
	pusher := load.NewClient(direct.URL)
	defer pusher.Close()
	image := load.NewImage(unique(), 3, t.layerSize)
	rollout := load.NewImage(unique(), 3, t.layerSize)
	model := load.NewImage(unique(), 1, t.modelSize)
	for repo, i := range map[string]*load.Image{"app": image, "copy": image, "rollout": rollout, "model": model} {
		if err := pusher.PushImage(ctx, repo, "v1", i); err != nil {
			return err
		}
	}
	upstream := httptest.NewUnstartedServer(&slow{Handler: t, shaping: t.link})
	upstream.TLS = t.upstreamTLS
	upstream.StartTLS()
	defer upstream.Close()
	return withServer(ctx, k, setup{dir: t.dir, upstream: upstream.URL, upstreamCert: t.upstreamCert, checksEveryTag: true}, func(s *server) error {
		return t.measure(ctx, s.url, image, rollout, model)
	})
}

func (t *cacheTrial) measure(ctx context.Context, url string, image, rollout, model *load.Image) error {
	client := load.NewClient(url)
	defer client.Close()
	var began time.Time
	var first sync.Once
	client.OnFirstByte(func(b *load.Blob) {
		if b != image.Config {
			first.Do(func() { t.seconds[waitFirstByte] = time.Since(began).Seconds() })
		}
	})
	resolveTag := func() error { return client.HeadManifest(ctx, upstreamName+"/app", "v1", image) }
	pullRollout := func(host *load.Client) error { return host.PullParallel(ctx, upstreamName+"/rollout", "v1", rollout) }
	pullModel := func(host *load.Client) error { return host.PullModel(ctx, upstreamName+"/model", "v1", model) }
	for _, step := range []struct {
		row string
		do  func() error
	}{
		{waitColdImage, func() error { return client.PullParallel(ctx, upstreamName+"/app", "v1", image) }},
		{waitTenHosts, func() error { return pullFromHosts(10, url, pullRollout) }},
		{waitOtherRepo, func() error { return client.PullParallel(ctx, upstreamName+"/copy", "v1", image) }},
		{waitModel, func() error { return pullFromHosts(5, url, pullModel) }},
		{waitTag, resolveTag},
		{waitStalledTag, resolveTag},
		{waitStalledAgain, resolveTag},
	} {
		time.Sleep(t.pause)
		if step.row == waitStalledTag {
			t.isStalled.Store(true)
			close(t.idle)
		}
		began = time.Now()
		if err := step.do(); err != nil {
			return fmt.Errorf("%s: %w", step.row, err)
		}
		t.seconds[step.row] = time.Since(began).Seconds()
	}
	return nil
}

// pullFromHosts calls pull with several clients at once.
func pullFromHosts(hosts int, url string, pull func(*load.Client) error) error {
	var pulls errgroup.Group
	for range hosts {
		pulls.Go(func() error {
			client := load.NewClient(url)
			defer client.Close()
			return pull(client)
		})
	}
	return pulls.Wait()
}
