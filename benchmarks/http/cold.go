package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// coldRow is a measurement of layers that no cache has yet.
type coldRow struct {
	key, title string
	link       shaping // the link to the origin
	caches     int     // the length of the chain of caches
	nginx      bool    // a caching nginx stands between the origin and the caches
	measure    func(context.Context, *coldSite) (string, error)
}

// coldRows returns the rows for a link's rate. The sizes of their layers are multiples of size.
func coldRows(rate, size int64) []coldRow {
	const delay = 50 * time.Millisecond
	limited := shaping{delay: delay, connectionRate: rate}
	shared := shaping{delay: delay, rate: rate}
	breaking := shaping{delay: delay, rate: rate, breakEvery: size / 32, downtime: 2 * time.Second}
	mib := func(size int64) string { return fmt.Sprint(size>>20, " MiB") }
	return []coldRow{
		{"large", "limit per connection, " + mib(2*size) + ": times the limit", limited, 1, false, coldSpeed(2 * size)},
		{"medium", "limit per connection, " + mib(size/2) + ": times the limit", limited, 1, false, coldSpeed(size / 2)},
		{"beside", "shared link, " + mib(size/128) + " beside " + mib(size/2) + ": seconds", shared, 1, false, coldBeside(size/128, size/2)},
		{"nginx", "behind nginx, two layers of " + mib(size/8) + ": traffic", shared, 1, true, coldTraffic(size/8, 2)},
		{"chain", "two chained caches, " + mib(size/4) + ": traffic", shared, 2, false, coldTraffic(size/4, 1)},
		{"breaks", "a break every " + mib(size/32) + ", " + mib(size/4) + ": traffic", breaking, 1, false, coldTraffic(size/4, 1)},
	}
}

func runCold(ctx context.Context, o options, c comparison) error {
	rows, err := selectByKey(coldRows(int64(o.rate), c.scale.Size), func(r coldRow) string { return r.key }, o.rows)
	if err != nil {
		return err
	}
	c.kinds = []kind{{name: "plain download"}, ours("cache", o.ours, 1)}
	if o.old != "" {
		c.kinds = append(c.kinds, ours("old cache", o.old, 1))
	}
	return c.printCold(ctx, rows, os.Stdout)
}

// printCold measures the columns of a row at the same time, each over its own link. A kind without
// a start function stands for a client without a cache.
func (c *comparison) printCold(ctx context.Context, rows []coldRow, out io.Writer) error {
	printHead(out, "cold layers", names(c.kinds))
	for _, row := range rows {
		cells := make([]string, len(c.kinds))
		columns, ctx := errgroup.WithContext(ctx)
		for i, k := range c.kinds {
			columns.Go(func() (err error) {
				cells[i], err = c.measureCold(ctx, row, k)
				return err
			})
		}
		if err := columns.Wait(); err != nil {
			return fmt.Errorf("%s: %w", row.key, err)
		}
		printRow(out, append([]string{row.title}, cells...))
	}
	return nil
}

func (c *comparison) measureCold(ctx context.Context, row coldRow, k kind) (cell string, err error) {
	site := &coldSite{isPlain: k.start == nil}
	site.link = &slow{Handler: site, shaping: row.link}
	origin := httptest.NewServer(site.link)
	defer origin.Close()

	var chain []kind
	if row.nginx {
		chain = append(chain, nginx())
	}
	for i := 0; i < row.caches && !site.isPlain; i++ {
		chain = append(chain, k)
	}
	var through func(upstream string, chain []kind) error
	through = func(upstream string, chain []kind) (err error) {
		if len(chain) > 0 {
			return withServer(ctx, chain[0], setup{dir: c.dir, upstream: upstream}, func(s *server) error { return through(s.url, chain[1:]) })
		}
		site.url = upstream
		cell, err = row.measure(ctx, site)
		return err
	}
	err = through(origin.URL, chain)
	return cell, err
}

// nginx describes how to start nginx as a cache of blobs, with its default locking.
func nginx() kind {
	const config = `daemon off; master_process off; pid nginx.pid; events {}
http {
  access_log off;
  client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
  proxy_cache_path cache keys_zone=blobs:1m;
  server {
    listen %s;
    location / {
      proxy_pass %s; proxy_cache blobs; proxy_cache_valid 200 1d;
      proxy_cache_convert_head off; proxy_cache_key $request_method$uri;
    }
  }
}`
	return kind{"nginx", func(ctx context.Context, with setup) (*server, error) {
		s := &server{}
		return s, s.listen(ctx, nil, func(addr string) (*process, error) {
			file := filepath.Join(with.dir, "nginx.conf")
			if err := os.WriteFile(file, fmt.Appendf(nil, config, addr, with.upstream), 0o600); err != nil {
				return nil, err
			}
			return startProcess(with.dir, "nginx", nil, "nginx", "-p", with.dir, "-e", "stderr", "-c", file)
		})
	}}
}

// coldSite is an origin, which generates its layers, and the address from which a client pulls.
type coldSite struct {
	link    *slow
	url     string
	isPlain bool     // the client pulls without a cache
	layers  sync.Map // by digest
}

func (s *coldSite) newLayer(size int64) *load.Blob {
	layer := load.NewBlob(unique(), size)
	s.layers.Store(layer.Digest, layer)
	return layer
}

func (s *coldSite) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	found, ok := s.layers.Load(path.Base(r.URL.Path))
	if !ok {
		w.WriteHeader(http.StatusNotFound)
		return
	}
	layer := found.(*load.Blob)
	w.Header().Set("Content-Type", "application/octet-stream")
	http.ServeContent(w, r, "", time.Time{}, io.NewSectionReader(layerReader{layer}, 0, layer.Size))
}

type layerReader struct{ *load.Blob }

func (l layerReader) ReadAt(p []byte, offset int64) (int, error) {
	return io.ReadFull(l.Reader(offset, int64(len(p))), p)
}

// pull downloads and verifies a layer. After a break, it requests the rest.
func (s *coldSite) pull(ctx context.Context, layer *load.Blob) error {
	const maxFailures, pause = 20, 500 * time.Millisecond
	verifier := digest.Digest(layer.Digest).Verifier()
	for offset, failures := int64(0), 0; offset < layer.Size; {
		n, err := s.copyFrom(ctx, verifier, layer, offset)
		offset += n
		if n > 0 {
			failures = 0
			continue
		}
		failures++
		if failures == maxFailures || ctx.Err() != nil {
			return fmt.Errorf("the pull has stopped after %d bytes: %w", offset, err)
		}
		time.Sleep(pause)
	}
	if !verifier.Verified() {
		return errors.New("the layer does not match its digest")
	}
	return nil
}

func (s *coldSite) copyFrom(ctx context.Context, w io.Writer, layer *load.Blob, offset int64) (int64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url+"/v2/bench/cold/blobs/"+layer.Digest, nil)
	if err != nil {
		return 0, err
	}
	if offset > 0 {
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= http.StatusMultipleChoices {
		return 0, errors.New(resp.Status)
	}
	return io.Copy(w, resp.Body)
}

func (s *coldSite) timePull(ctx context.Context, layer *load.Blob) (seconds float64, err error) {
	began := time.Now()
	err = s.pull(ctx, layer)
	return time.Since(began).Seconds(), err
}

func waitUntil(ctx context.Context, condition func() bool) {
	for !condition() && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
}

// coldSpeed measures a pull's speed as a multiple of the limit for one connection.
func coldSpeed(size int64) func(context.Context, *coldSite) (string, error) {
	return func(ctx context.Context, s *coldSite) (string, error) {
		size := size
		if s.isPlain {
			size /= 16 // Its speed is constant, and the whole layer would take very long.
		}
		seconds, err := s.timePull(ctx, s.newLayer(size))
		return number(float64(size) / seconds / float64(s.link.connectionRate)), err
	}
}

// coldBeside times a small pull, once a large one has had the time to find out what helps.
func coldBeside(smallSize, largeSize int64) func(context.Context, *coldSite) (string, error) {
	return func(ctx context.Context, s *coldSite) (string, error) {
		small, large := s.newLayer(smallSize), s.newLayer(largeSize)
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		go func() { cancel(errors.Join(errors.New("the large pull has ended first"), s.pull(ctx, large))) }()
		waitUntil(ctx, func() bool { return s.link.sent.Load() > largeSize/16 })
		seconds, err := s.timePull(ctx, small)
		return number(seconds), errors.Join(err, context.Cause(ctx))
	}
}

// coldTraffic pulls layers in turn, and divides the origin's traffic for each by its size.
func coldTraffic(size int64, layers int) func(context.Context, *coldSite) (string, error) {
	return func(ctx context.Context, s *coldSite) (cell string, err error) {
		for i := range layers {
			before := s.link.sent.Load()
			if err := s.pull(ctx, s.newLayer(size)); err != nil {
				return "", err
			}
			waitUntil(ctx, func() bool { return s.link.open.Load() == 0 })
			if i > 0 {
				cell += ", then "
			}
			cell += fmt.Sprintf("%.2f", float64(s.link.sent.Load()-before)/float64(size))
		}
		return cell, ctx.Err()
	}
}
