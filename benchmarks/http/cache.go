package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/memory"
)

// caches compares several pull-through caches of the same slow upstream registry.
type caches struct {
	kinds   []kind
	address string // the address of the slow upstream registry
	size    int64  // the size of an image, in bytes
	rounds  int
	dir     string
	say     func(format string, args ...any)
}

const (
	slowDelay = 20 * time.Millisecond // the delay of each response
	slowRate  = 50 << 20              // bytes per second on each connection
	layers    = 8
	together  = 8 // the number of clients that pull at the same time
)

// slow is a registry whose responses are delayed, throttled, and counted.
type slow struct {
	http.Handler
	sent atomic.Int64 // the number of bytes sent
}

func (s *slow) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	time.Sleep(slowDelay)
	s.Handler.ServeHTTP(&slowWriter{ResponseWriter: w, slow: s, began: time.Now()}, r)
}

type slowWriter struct {
	http.ResponseWriter
	slow  *slow
	began time.Time
	sent  int64
}

func (w *slowWriter) Write(p []byte) (written int, err error) {
	for len(p) > 0 && err == nil {
		// Count the bytes before writing them, because a client can finish its pull before Write
		// returns.
		part, n := p[:min(len(p), 256<<10)], 0
		w.slow.sent.Add(int64(len(part)))
		n, err = w.ResponseWriter.Write(part)
		w.slow.sent.Add(int64(n - len(part)))
		p = p[n:]
		written = written + n
		w.sent = w.sent + int64(n)
		time.Sleep(time.Until(w.began.Add(time.Duration(w.sent) * time.Second / slowRate)))
	}
	return written, err
}

// pulls holds the results of one cache in one round:
//   - first and second are the durations of an image's first and second pull, in seconds.
//   - together is the time in seconds for several clients to pull an uncached image at once.
//   - sent is the upstream's traffic during those concurrent pulls, divided by the image's size.
type pulls struct{ first, second, together, sent float64 }

var cacheRows = []struct {
	title string
	of    func(pulls) float64
}{
	{"first pull, s", func(p pulls) float64 { return p.first }},
	{"second pull, s", func(p pulls) float64 { return p.second }},
	{fmt.Sprintf("first pull by %d clients at once, s", together), func(p pulls) float64 { return p.together }},
	{"… sent by the upstream registry, in images", func(p pulls) float64 { return p.sent }},
}

// run prints a table with the medians of all rounds. The rounds of the caches are interleaved.
func (c *caches) run(ctx context.Context, out io.Writer) error {
	all := make([][]pulls, len(c.kinds))
	for round, i := range interleave(0, c.rounds, len(c.kinds)) {
		c.say("round %d, %s", round+1, c.kinds[i].name)
		p, err := c.one(ctx, c.kinds[i])
		if err != nil {
			return fmt.Errorf("%s: %w", c.kinds[i].name, err)
		}
		all[i] = append(all[i], p)
	}
	printHead(out, "", names(c.kinds))
	for _, row := range cacheRows {
		cells := []string{row.title}
		for _, of := range all {
			var values []float64
			for _, p := range of {
				values = append(values, row.of(p))
			}
			cells = append(cells, number(median(values)))
		}
		printRow(out, cells)
	}
	return nil
}

func serveOn(address string, h http.Handler) (*http.Server, error) {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	s := &http.Server{Addr: l.Addr().String(), Handler: h, ReadHeaderTimeout: time.Minute}
	go func() { _ = s.Serve(l) }()
	return s, nil
}

// one measures a single cache. The cache starts empty, and the upstream registry and its images are
// new.
func (c *caches) one(ctx context.Context, k kind) (p pulls, err error) {
	registry := memory.New()
	upstream := &slow{Handler: registry}
	fast, err := serveOn("127.0.0.1:0", registry)
	if err != nil {
		return p, err
	}
	defer func() { err = errors.Join(err, fast.Close()) }()
	public, err := serveOn(c.address, upstream)
	if err != nil {
		return p, fmt.Errorf("-cache: %w", err)
	}
	defer func() { err = errors.Join(err, public.Close()) }()
	source := load.NewClient("http://" + fast.Addr)
	defer source.Close()
	dir := filepath.Join(c.dir, "cache")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return p, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	server, err := k.start(ctx, setup{dir: dir, upstream: "http://" + c.address})
	if err != nil {
		return p, err
	}
	defer func() { err = errors.Join(err, server.stop()) }()

	repo := "cache/" + unique()
	image := func(tag string) (*load.Image, error) {
		i := load.NewImage(repo+tag, layers, c.size/layers)
		return i, source.PushImage(ctx, repo, tag, i)
	}
	pull := func(tag string, i *load.Image, clients int) (float64, error) {
		began := time.Now()
		g, ctx := errgroup.WithContext(ctx)
		for range clients {
			g.Go(func() error {
				client := load.NewClient(server.url)
				defer client.Close()
				return client.PullParallel(ctx, repo, tag, i)
			})
		}
		err := g.Wait()
		return time.Since(began).Seconds(), err
	}
	one, err := image("one")
	if err != nil {
		return p, err
	}
	if p.first, err = pull("one", one, 1); err != nil {
		return p, err
	}
	time.Sleep(time.Second) // some caches store a blob shortly after they have served it
	if p.second, err = pull("one", one, 1); err != nil {
		return p, err
	}
	many, err := image("many")
	if err != nil {
		return p, err
	}
	before := upstream.sent.Load()
	p.together, err = pull("many", many, together)
	p.sent = float64(upstream.sent.Load()-before) / float64(c.size)
	return p, err
}
