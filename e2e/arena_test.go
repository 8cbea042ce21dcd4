//go:build e2e

package e2e

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// arena is a repository in which clients concurrently change the same tags through any registry.
type arena struct {
	registries []string // the registries' addresses
	tool       runTool
	repo       string
	seed       uint64
	history    *history
	layer      blobSource
	serial     atomic.Int64

	mu      sync.Mutex
	mutable []*contest
	once    []*contest // immutable tags
	broken  []string   // responses that are never valid
}

// contest is a tag that clients compete for. The arena replaces it by a new tag before its history
// has too many requests, or too many requests with an unknown outcome, to be checked for
// linearizability.
type contest struct {
	tag     string
	images  []raceImage // the images that clients have tried to push
	now     string      // the last known image of the tag
	left    int
	unknown int
}

type raceImage struct {
	digest   string
	manifest []byte
}

const (
	contestRequests = 40
	contestUnknown  = 8
)

// raceConfig is the configuration of all images in an arena.
var raceConfig = blobSource{size: 100}.sum()

// runTool runs a command with the configuration of a registry.
type runTool func(registry int, args ...string) (out string, status int)

func newArena(registries []string, tool runTool, repo string, seed uint64) *arena {
	layer := blobSource{size: 5000}
	binary.BigEndian.PutUint64(layer.seed[:], seed)
	return &arena{
		registries: registries, tool: tool, repo: repo, seed: seed, history: newHistory(), layer: layer.sum(),
		mutable: make([]*contest, 3), once: make([]*contest, 1),
	}
}

// newImage returns an image with a unique manifest.
func (a *arena) newImage() raceImage {
	i := newImage([]blobSource{raceConfig, a.layer}, nil)
	m := fmt.Appendf(i.manifest[:len(i.manifest)-1:len(i.manifest)-1], `,"annotations":{"serial":"%d"}}`, a.serial.Add(1))
	return raceImage{digestOf(m), m}
}

func digestOf(b []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(b)) }

// pick chooses a random tag from the list. It returns the tag, one of the tag's recent images, and
// the digest that the tag probably points to now.
func (a *arena) pick(list []*contest, random *rand.Rand, prefix string) (c *contest, old *raceImage, now string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	i := random.IntN(len(list))
	if list[i] == nil || list[i].left == 0 || list[i].unknown >= contestUnknown {
		list[i] = &contest{tag: fmt.Sprintf("%s%d", prefix, a.serial.Add(1)), left: contestRequests}
	}
	list[i].left--
	if n := len(list[i].images); n > 0 {
		old = &list[i].images[n-1-random.IntN(min(n, 4))]
	}
	return list[i], old, list[i].now
}

// racer is one client of an arena.
type racer struct {
	*arena
	random  *rand.Rand
	http    *http.Client
	ctx     context.Context // canceling it makes the client give up on its requests
	timeout time.Duration   // the request timeout; if it is 0, each request gets a random timeout
}

func (a *arena) racer(number int) *racer {
	return &racer{
		arena: a, random: rand.New(rand.NewPCG(a.seed, uint64(number))),
		http: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}, ctx: context.Background(),
	}
}

// run changes tags until stop is closed.
func (c *racer) run(stop chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(c.random.IntN(60)) * time.Millisecond):
		}
		r := request{registry: c.random.IntN(len(c.registries))}
		if c.random.IntN(8) == 0 {
			t, _, _ := c.pick(c.once, c.random, immutablePrefix)
			switch n := c.random.IntN(10); {
			case n < 4:
				c.push(t, r, c.newImage())
			case n < 9:
				c.get(t, r)
			default:
				c.delete(t, untag, r)
			}
			continue
		}
		t, old, now := c.pick(c.mutable, c.random, "race")
		n := c.random.IntN(100)
		if old == nil && n >= 40 {
			n = 0
		}
		switch {
		case n < 18:
			c.push(t, r, c.newImage())
		case n < 40:
			c.get(t, r)
		case n < 50:
			c.push(t, r, *old)
		case n < 70:
			r.match = now
			c.pushIf(t, r, c.newImage())
		case n < 78:
			c.delete(t, untag, r)
		case n < 84 && now != "":
			r.match = now
			c.delete(t, untagIf, r)
		default:
			r.image = old.digest
			if c.delete(t, deleteImage, r) == done && c.random.IntN(3) == 0 {
				c.undelete(t, r)
			}
		}
	}
}

// build simulates a CI system until stop is closed. One job pushes new builds, while another job
// deletes old builds and further clients pull.
func (c *racer) build(stop chan struct{}) {
	for {
		select {
		case <-stop:
			return
		default:
		}
		t := &contest{tag: fmt.Sprintf("build%d", c.serial.Add(1))}
		here, elsewhere := c.random.IntN(len(c.registries)), 1+c.random.IntN(len(c.registries)-1)
		old := c.newImage()
		if c.push(t, request{registry: here}, old) != done || c.push(t, request{registry: here}, c.newImage()) != done {
			time.Sleep(100 * time.Millisecond)
			continue
		}
		c.next(t, old, here, (here+elsewhere)%len(c.registries), time.Duration(c.random.IntN(40))*time.Millisecond)
	}
}

// next waits for the given pause, and then pushes a new build through one registry. Through another
// registry, it concurrently deletes an old build and pulls the tag repeatedly.
func (c *racer) next(t *contest, old raceImage, here, elsewhere int, pause time.Duration) {
	one, other, third := c.fork(), c.fork(), c.fork()
	var changes, pulls sync.WaitGroup
	changes.Go(func() { one.delete(t, deleteImage, request{registry: elsewhere, image: old.digest}) })
	changes.Go(func() {
		time.Sleep(pause)
		other.push(t, request{registry: here}, other.newImage())
	})
	ended := make(chan struct{})
	pulls.Go(func() {
		for {
			third.get(t, request{registry: elsewhere})
			select {
			case <-ended:
				return
			case <-time.After(5 * time.Millisecond):
			}
		}
	})
	changes.Wait()
	close(ended)
	pulls.Wait()
}

// fork returns a copy of the client for concurrent use.
func (c *racer) fork() *racer {
	other := *c
	other.random = rand.New(rand.NewPCG(c.random.Uint64(), 0))
	return &other
}

func (c *racer) push(t *contest, r request, i raceImage) result {
	r.do, r.image = push, i.digest
	return c.put(t, r, i, nil)
}

// pushIf pushes an image on the condition that the tag points to r.match. If r.match is empty, the
// condition is that the tag does not exist.
func (c *racer) pushIf(t *contest, r request, i raceImage) result {
	r.do, r.image = pushIf, i.digest
	if r.match == "" {
		return c.put(t, r, i, http.Header{"If-None-Match": {"*"}})
	}
	return c.put(t, r, i, http.Header{"If-Match": {strconv.Quote(r.match)}})
}

func (c *racer) put(t *contest, r request, i raceImage, condition http.Header) result {
	c.mu.Lock()
	if !slices.ContainsFunc(t.images, func(o raceImage) bool { return o.digest == i.digest }) {
		t.images = append(t.images, i)
	}
	c.mu.Unlock()
	return c.send(t, r, http.MethodPut, t.tag, condition, i.manifest)
}

func (c *racer) get(t *contest, r request) { c.send(t, r, http.MethodGet, t.tag, nil, nil) }

// delete deletes a tag, or the image r.image with its tags.
func (c *racer) delete(t *contest, do action, r request) result {
	r.do = do
	switch do {
	case deleteImage:
		return c.send(t, r, http.MethodDelete, r.image, nil, nil)
	case untagIf:
		return c.send(t, r, http.MethodDelete, t.tag, http.Header{"If-Match": {strconv.Quote(r.match)}}, nil)
	default:
		return c.send(t, r, http.MethodDelete, t.tag, nil, nil)
	}
}

// undelete restores the image r.image.
func (c *racer) undelete(t *contest, r request) {
	r.do, r.tag, r.call = undelete, c.repo+":"+t.tag, c.history.now()
	out, status := c.tool(r.registry, "undelete", "--json", c.repo+"@"+r.image)
	r.end, r.result, r.status = c.history.now(), open, status
	var report struct{ Manifests, Tags []string }
	readable := json.NewDecoder(strings.NewReader(out)).Decode(&report) == nil
	switch {
	case status == 0 && readable:
		r.result = done
		for _, tag := range report.Tags {
			r.tags = append(r.tags, c.repo+":"+tag)
		}
	case status == 1 && len(report.Manifests)+len(report.Tags) == 0, strings.Contains(out, "no registry data"):
		r.result = refused
	case status != 1 && status != unanswered:
		c.complain("undelete %s: status %d: %s", r.image, status, out)
	}
	c.record(t, r)
}

// refusals lists, for each action, the HTTP statuses that count as a refusal. Such a status means
// that nothing changed, or that there was nothing to delete. The latter can also happen because the
// registry retried the deletion internally.
var refusals = map[action][]int{
	push:        {http.StatusForbidden},
	pushIf:      {http.StatusPreconditionFailed},
	untag:       {http.StatusNotFound, http.StatusMethodNotAllowed},
	untagIf:     {http.StatusNotFound, http.StatusPreconditionFailed},
	deleteImage: {http.StatusNotFound, http.StatusMethodNotAllowed},
}

// send sends a request for a manifest, and records the outcome of the request.
func (c *racer) send(t *contest, r request, method, reference string, header http.Header, body []byte) result {
	timeout := cmp.Or(c.timeout, []time.Duration{time.Second, 5 * time.Second, 10 * time.Second}[c.random.IntN(3)])
	ctx, cancel := context.WithTimeout(c.ctx, timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, "http://"+c.registries[r.registry]+"/v2/"+c.repo+"/manifests/"+reference, bytes.NewReader(body))
	if err != nil {
		panic(err)
	}
	for name, values := range header {
		req.Header[name] = values
	}
	req.Header.Set("Accept", manifestType)
	req.Header.Set("Content-Type", manifestType)
	r.tag, r.call, r.result = c.repo+":"+t.tag, c.history.now(), open
	resp, err := c.http.Do(req)
	if errors.Is(err, syscall.ECONNREFUSED) {
		time.Sleep(50 * time.Millisecond)
		return refused // the request was never sent
	}
	var answer []byte
	if err == nil {
		answer, err = io.ReadAll(resp.Body)
		resp.Body.Close()
	}
	r.end = c.history.now()
	if err == nil {
		r.status = resp.StatusCode
		if resp.Header.Get("Warning") != "" { // A machine without a quorum gives no ordering guarantees.
			r.status = http.StatusServiceUnavailable
		}
		switch found := r.status == http.StatusOK; {
		case r.do == read && (found || r.status == http.StatusNotFound):
			if r.result = done; found {
				r.image = digestOf(answer)
			}
		case r.status == http.StatusCreated, r.status == http.StatusAccepted:
			r.result = done
		case slices.Contains(refusals[r.do], r.status):
			r.result = refused
		case r.status != http.StatusServiceUnavailable:
			c.complain("%v: %s", r, answer)
		}
	}
	c.record(t, r)
	return r.result
}

func (c *racer) record(t *contest, r request) {
	c.history.add(r)
	c.mu.Lock()
	switch {
	case r.result == open && r.do != read:
		t.unknown++
	case r.result == done && r.do != deleteImage:
		t.now = r.image
	}
	c.mu.Unlock()
	if r.result == open {
		time.Sleep(300 * time.Millisecond) // back off before the next attempt
	}
}

// complain records a response that is never valid.
func (a *arena) complain(format string, args ...any) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.broken = append(a.broken, fmt.Sprintf(format, args...))
}

// prepare pushes the blobs that all images share.
func (a *arena) prepare() error {
	for _, b := range []blobSource{raceConfig, a.layer} {
		if d, err := pushBlob(&process{addr: a.registries[0]}, a.repo, b.content()); err != nil || d != b.digest {
			return fmt.Errorf("%s: the first push: %s: %w", a.repo, d, err)
		}
	}
	return nil
}

// patient is an HTTP transport that retries a request if it fails or its response is truncated,
// because the test machine may be busy.
type patient struct{ http.RoundTripper }

func newPatientClient() *http.Client {
	return &http.Client{Timeout: 2 * startTimeout, Transport: patient{&http.Transport{MaxIdleConnsPerHost: pullers, IdleConnTimeout: time.Second}}}
}

func (p patient) RoundTrip(req *http.Request) (*http.Response, error) {
	for end := time.Now().Add(startTimeout); ; time.Sleep(100 * time.Millisecond) {
		resp, err := p.whole(req)
		if err == nil && resp.StatusCode < http.StatusInternalServerError || time.Now().After(end) {
			return resp, err
		}
	}
}

func (p patient) whole(req *http.Request) (*http.Response, error) {
	resp, err := p.RoundTripper.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}

// pullAll pulls every tag and image that ever existed, with their layers, while no client makes
// changes. The responses are added to the history.
func (a *arena) pullAll(registry int) error {
	client := registrytest.New(nil, "http://"+a.registries[registry]).Via(newPatientClient())
	// pull returns nil if the object does not exist.
	pull := func(path string) ([]byte, error) {
		resp, err := client.Try(http.MethodGet, "/v2/"+a.repo+"/"+path, nil, "Accept", manifestType)
		switch {
		case err != nil:
			return nil, err
		case resp.StatusCode == http.StatusNotFound:
			return nil, nil
		case resp.StatusCode != http.StatusOK:
			return nil, fmt.Errorf("registry %d: %s/%s: status %d: %s", registry+1, a.repo, path, resp.StatusCode, resp.Content)
		}
		return resp.Content, nil
	}
	for _, b := range []blobSource{raceConfig, a.layer} {
		if body, err := pull("blobs/" + b.digest); err != nil {
			return err
		} else if digestOf(body) != b.digest {
			return fmt.Errorf("registry %d: %s: layer %s: %d wrong bytes", registry+1, a.repo, b.digest, len(body))
		}
	}
	body, err := pull("tags/list")
	if err != nil {
		return err
	}
	var list struct{ Tags []string }
	if err := json.Unmarshal(body, &list); err != nil {
		return fmt.Errorf("registry %d: the tags of %s: %w: %s", registry+1, a.repo, err, body)
	}
	var all errgroup.Group
	all.SetLimit(pullers)
	for tag, certain := range a.history.certain() {
		all.Go(func() error {
			r := request{do: read, registry: registry, tag: tag, call: a.history.now()}
			_, name, _ := strings.Cut(tag, ":")
			body, err := pull("manifests/" + name)
			if err != nil {
				return err
			}
			if r.end, r.status = a.history.now(), http.StatusNotFound; body != nil {
				r.image, r.status = digestOf(body), http.StatusOK
			}
			a.history.add(r)
			if listed := slices.Contains(list.Tags, name); certain && listed != (body != nil) {
				return fmt.Errorf("registry %d: %s points to %s, but whether it is listed is %v", registry+1, tag, short(r.image), listed)
			}
			return nil
		})
	}
	for _, image := range a.history.pushed() {
		all.Go(func() error {
			r := request{do: read, registry: registry, call: a.history.now()}
			_, digest, _ := strings.Cut(image, "@")
			body, err := pull("manifests/" + digest)
			if err != nil {
				return err
			}
			if r.end, r.status = a.history.now(), http.StatusNotFound; body != nil {
				r.image, r.status = digestOf(body), http.StatusOK
			}
			if body != nil && r.image != digest {
				return fmt.Errorf("registry %d: %s has other bytes: %s", registry+1, image, body)
			}
			a.history.look(image, r)
			return nil
		})
	}
	return all.Wait()
}

// pullers is the number of requests that pullAll sends concurrently.
const pullers = 16
