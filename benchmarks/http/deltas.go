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

// runDeltas pushes each series of builds to a source. It measures how two followers copy each
// build, one without deltas and then one with them.
func runDeltas(ctx context.Context, o options, c comparison) error {
	all := []series{unrelatedSeries(c.scale.Size/32, int64(o.rate)), largeSeries(c.scale.Size)}
	if o.builds != "" {
		fromFiles, err := readSeries(o.builds, int64(o.rate))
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

// run prints a row for each measured build, and their total. Most cells compare "without → with"
// deltas.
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
	pushers := make(map[string]imagePusher)
	var total [2]copyCost
	for n, b := range s.builds {
		if _, exists := pushers[b.repository]; !exists {
			pushers[b.repository] = imagePusher{url: source.url, repository: b.repository, layers: make(map[string]v1.Descriptor)}
		}
		manifest, err := pushers[b.repository].pushBlobs(ctx, b)
		if err != nil {
			return err
		}
		var copies [2]copyCost
		for i, f := range followers {
			if b.title != firstBuild {
				f.limit(s.rate)
			}
			if copies[i], err = f.copy(ctx, b.repository, n, manifest); err != nil {
				return err
			}
		}
		if b.title != firstBuild {
			printRow(out, compareCopies(b.title, copies[0], copies[1]))
			total[0].add(copies[0])
			total[1].add(copies[1])
		}
	}
	printRow(out, compareCopies("total", total[0], total[1]))
	return nil
}

type copyCost struct {
	bytes, seconds           float64
	sourceCPU, followerCPU   float64 // in seconds
	sourcePeak, followerPeak float64 // in MiB
}

func (c *copyCost) add(other copyCost) {
	c.bytes += other.bytes
	c.seconds += other.seconds
	c.sourceCPU += other.sourceCPU
	c.followerCPU += other.followerCPU
	c.sourcePeak = max(c.sourcePeak, other.sourcePeak)
	c.followerPeak = max(c.followerPeak, other.followerPeak)
}

func compareCopies(title string, plain, delta copyCost) []string {
	both := func(of func(copyCost) float64) string { return number(of(plain)) + " → " + number(of(delta)) }
	return []string{
		title,
		number(plain.bytes / (1 << 20)),
		fmt.Sprintf("%.1f%%", 100*delta.bytes/plain.bytes),
		both(func(c copyCost) float64 { return c.seconds }),
		both(func(c copyCost) float64 { return c.sourceCPU }),
		both(func(c copyCost) float64 { return c.followerCPU }),
		both(func(c copyCost) float64 { return c.sourcePeak }),
		both(func(c copyCost) float64 { return c.followerPeak }),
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

// follower copies only its own tags, so that the followers can be measured one after the other.
type follower struct {
	site, source *server
	tag          string // the prefix of its tags
	link         atomic.Pointer[slow]
	proxy        *httptest.Server
}

func startFollower(ctx context.Context, program, dir, tag string, source *server) (f *follower, err error) {
	f = &follower{source: source, tag: tag}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: source.addr()})
	proxy.FlushInterval = -1
	f.link.Store(&slow{Handler: proxy})
	f.proxy = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { f.link.Load().ServeHTTP(w, r) }))
	// With one connection, no probe of ranges adds to the bytes.
	section := fmt.Sprintf("follow: [{name: hq, url: %q, tags: ['%s-*'], check: 1s, connections: 1, deltas: %t}]\n", f.proxy.URL, tag, tag == "deltas")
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

// copy pushes a build's tag to the source, and waits until the follower has it too. By then, the
// follower has verified the digests of the layers.
func (f *follower) copy(ctx context.Context, repository string, build int, manifest []byte) (cost copyCost, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	path := fmt.Sprintf("/v2/%s/manifests/%s-%d", repository, f.tag, build)
	source, site := usage{server: f.source}, usage{server: f.site}
	source.Begin()
	site.Begin()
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
	source.End()
	site.End()
	cost.sourceCPU = source.after.cpu - source.before.cpu
	cost.followerCPU = site.after.cpu - site.before.cpu
	cost.sourcePeak = float64(source.after.peak) / (1 << 20)
	cost.followerPeak = float64(site.after.peak) / (1 << 20)
	return cost, errors.Join(source.err, site.err)
}

// imagePusher pushes blobs whose digests are not known in advance.
type imagePusher struct {
	url, repository string
	layers          map[string]v1.Descriptor // the pushed layers, by name
}

// pushBlobs pushes the blobs of a build, and returns its manifest.
func (p imagePusher) pushBlobs(ctx context.Context, b imageBuild) (manifest []byte, err error) {
	m := v1.Manifest{MediaType: v1.MediaTypeImageManifest}
	m.SchemaVersion = 2
	config := v1.Image{Author: b.title, Platform: v1.Platform{OS: "linux", Architecture: "amd64"}}
	for _, l := range b.layers {
		if _, isPushed := p.layers[l.name]; !isPushed {
			if p.layers[l.name], err = p.pushBlob(ctx, v1.MediaTypeImageLayerGzip, l.write); err != nil {
				return nil, err
			}
		}
		m.Layers = append(m.Layers, p.layers[l.name])
		config.History = append(config.History, v1.History{CreatedBy: l.step})
	}
	m.Config, err = p.pushBlob(ctx, v1.MediaTypeImageConfig, func(w io.Writer) error { return json.NewEncoder(w).Encode(config) })
	if err != nil {
		return nil, err
	}
	return json.Marshal(m)
}

func (p imagePusher) pushBlob(ctx context.Context, mediaType string, write func(io.Writer) error) (d v1.Descriptor, err error) {
	header, err := send(ctx, http.MethodPost, p.url+"/v2/"+p.repository+"/blobs/uploads/", "", nil)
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
