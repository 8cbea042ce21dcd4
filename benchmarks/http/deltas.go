package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

const deltaRepository = "bench/deltas"

// runDeltas pushes each series of builds to a source. It measures how two followers copy each
// build, one without deltas and then one with them.
func runDeltas(ctx context.Context, o options, c comparison) error {
	all := []series{unrelatedSeries(c.scale.Size / 32), largeSeries(c.scale.Size)}
	if o.builds != "" {
		fromFiles, err := readSeries(o.builds)
		if err != nil {
			return err
		}
		all = append(all, fromFiles)
	}
	selected, err := selectByKey(all, func(s series) string { return s.key }, o.rows)
	if err != nil {
		return err
	}
	printHead(os.Stdout, "build", []string{"MiB", "bytes", "seconds", "source, CPU s", "follower, CPU s", "source, peak MiB", "follower, peak MiB"})
	for _, s := range selected {
		if err := s.run(ctx, o.ours, filepath.Join(c.dir, s.key), os.Stdout); err != nil {
			return fmt.Errorf("%s: %w", s.key, err)
		}
	}
	return nil
}

// run prints a row for each build but the first. Most cells compare "without → with" deltas.
func (s series) run(ctx context.Context, program, dir string, out io.Writer) (err error) {
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	source, err := startSite(ctx, program, filepath.Join(dir, "source"), "")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, source.stop()) }()
	var followers [2]*follower
	for i, tag := range []string{"plain", "deltas"} {
		if followers[i], err = startFollower(ctx, program, dir, tag, source); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, followers[i].stop()) }()
	}
	pusher := imagePusher{url: source.url, layers: make(map[string]v1.Descriptor)}
	for n, b := range s.builds {
		manifest, err := pusher.pushBlobs(ctx, b)
		if err != nil {
			return err
		}
		var copies [2]copyCost
		for i, f := range followers {
			if copies[i], err = f.copy(ctx, manifest); err != nil {
				return err
			}
			f.limit(s.rate) // The first build is only a preparation, so it had no limit.
		}
		if n > 0 {
			printRow(out, compareCopies(b.title, copies[0], copies[1]))
		}
	}
	return nil
}

type copyCost struct {
	bytes, seconds   float64
	source, follower usage
}

func compareCopies(title string, plain, delta copyCost) []string {
	both := func(of func(copyCost) float64) string { return number(of(plain)) + " → " + number(of(delta)) }
	return []string{
		title,
		number(plain.bytes / (1 << 20)),
		fmt.Sprintf("%.1f%%", 100*delta.bytes/plain.bytes),
		both(func(c copyCost) float64 { return c.seconds }),
		both(func(c copyCost) float64 { return c.source.after.cpu - c.source.before.cpu }),
		both(func(c copyCost) float64 { return c.follower.after.cpu - c.follower.before.cpu }),
		both(func(c copyCost) float64 { return float64(c.source.after.peak) / (1 << 20) }),
		both(func(c copyCost) float64 { return float64(c.follower.after.peak) / (1 << 20) }),
	}
}

// startSite starts a registry that offers deltas, with further sections in its configuration.
func startSite(ctx context.Context, program, dir, sections string) (*server, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	s := &server{program: program}
	storage := "elliptics: {embedded: " + filepath.Join(dir, "data") + "}\n"
	return s, s.serve(ctx, setup{dir: dir}, storage+sections, []string{"REGISTRY_HTTP_DELTAS=true"}, program, "serve", "--config")
}

// follower copies only its own tag, so that the followers can be measured one after the other.
type follower struct {
	site, source *server
	tag          string
	link         atomic.Pointer[slow]
	proxy        *httptest.Server
}

func startFollower(ctx context.Context, program, dir, tag string, source *server) (f *follower, err error) {
	f = &follower{source: source, tag: tag}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: source.addr()})
	proxy.FlushInterval = -1
	f.link.Store(&slow{Handler: proxy})
	f.proxy = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { f.link.Load().ServeHTTP(w, r) }))
	section := fmt.Sprintf("follow: [{name: hq, url: %q, tags: [%s], check: 1s, maxchanged: 100, deltas: %t}]\n", f.proxy.URL, tag, tag == "deltas")
	if f.site, err = startSite(ctx, program, filepath.Join(dir, tag), section); err != nil {
		f.proxy.Close()
		return nil, err
	}
	return f, nil
}

// limit sets the rate of the follower's link, in bytes per second.
func (f *follower) limit(rate int64) {
	f.link.Store(&slow{Handler: f.link.Load().Handler, shaping: shaping{rate: rate}})
}

func (f *follower) stop() error {
	defer f.proxy.Close()
	return f.site.stop()
}

// copy moves the follower's tag at the source, and waits until the follower has moved it too. By
// then, the follower has verified the digests of the layers.
func (f *follower) copy(ctx context.Context, manifest []byte) (copyCost, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	path := "/v2/" + deltaRepository + "/manifests/" + f.tag
	cost := copyCost{source: usage{server: f.source}, follower: usage{server: f.site}}
	cost.source.Begin()
	cost.follower.Begin()
	began := time.Now()
	before := f.link.Load().sent.Load()
	if _, err := send(ctx, http.MethodPut, f.source.url+path, v1.MediaTypeImageManifest, bytes.NewReader(manifest)); err != nil {
		return cost, err
	}
	for {
		header, err := send(ctx, http.MethodHead, f.site.url+path, "", nil)
		if header.Get("Docker-Content-Digest") == digest.FromBytes(manifest).String() {
			break
		}
		if ctx.Err() != nil {
			return cost, fmt.Errorf("the follower has not copied the image: %w\n%s", err, f.site.processes[0].tail())
		}
		time.Sleep(250 * time.Millisecond)
	}
	cost.seconds = time.Since(began).Seconds()
	cost.bytes = float64(f.link.Load().sent.Load() - before)
	cost.source.End()
	cost.follower.End()
	return cost, errors.Join(cost.source.err, cost.follower.err)
}

// imagePusher pushes blobs whose digests are not known in advance.
type imagePusher struct {
	url    string
	layers map[string]v1.Descriptor // the pushed layers, by name
}

// pushBlobs pushes the blobs of a build, and returns its manifest.
func (p imagePusher) pushBlobs(ctx context.Context, b imageBuild) (manifest []byte, err error) {
	m := v1.Manifest{MediaType: v1.MediaTypeImageManifest}
	m.SchemaVersion = 2
	m.Config, err = p.pushBlob(ctx, v1.MediaTypeImageConfig, func(w io.Writer) error {
		return json.NewEncoder(w).Encode(v1.Image{Author: b.title, Platform: v1.Platform{OS: "linux", Architecture: "amd64"}})
	})
	if err != nil {
		return nil, err
	}
	for _, l := range b.layers {
		if _, isPushed := p.layers[l.name]; !isPushed {
			if p.layers[l.name], err = p.pushBlob(ctx, v1.MediaTypeImageLayerGzip, l.write); err != nil {
				return nil, err
			}
		}
		m.Layers = append(m.Layers, p.layers[l.name])
	}
	return json.Marshal(m)
}

func (p imagePusher) pushBlob(ctx context.Context, mediaType string, write func(io.Writer) error) (d v1.Descriptor, err error) {
	header, err := send(ctx, http.MethodPost, p.url+"/v2/"+deltaRepository+"/blobs/uploads/", "", nil)
	if err != nil {
		return d, err
	}
	content, w := io.Pipe()
	defer func() { _ = content.Close() }()
	digester := digest.SHA256.Digester()
	go func() { w.CloseWithError(write(io.MultiWriter(digester.Hash(), w))) }()
	if header, err = send(ctx, http.MethodPatch, p.location(header), "", content); err != nil {
		return d, err
	}
	var last int64
	if _, err := fmt.Sscanf(header.Get("Range"), "0-%d", &last); err != nil {
		return d, err
	}
	d = v1.Descriptor{MediaType: mediaType, Digest: digester.Digest(), Size: last + 1}
	_, err = send(ctx, http.MethodPut, p.location(header)+"&digest="+d.Digest.String(), "", nil)
	return d, err
}

func (p imagePusher) location(header http.Header) string {
	return p.url + strings.TrimPrefix(header.Get("Location"), p.url)
}

// send returns the header of a successful response.
func send(ctx context.Context, method, address, contentType string, body io.Reader) (http.Header, error) {
	request, err := http.NewRequestWithContext(ctx, method, address, body)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", contentType)
	request.Header.Set("Accept", v1.MediaTypeImageManifest)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusMultipleChoices {
		return nil, fmt.Errorf("%s %s: %s", method, request.URL.Path, response.Status)
	}
	return response.Header, nil
}
