//go:build e2e

package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// chaosClient sequentially pushes, pulls, tags, and deletes images in its own repository, and
// tracks the expected state. A failed or unanswered request may or may not have taken effect, so
// the client tracks both outcomes.
type chaosClient struct {
	repo       string
	registries []string
	random     *rand.Rand
	http       *http.Client
	images     []*image
	tags       map[string][]*image // the possible images of each tag; a nil image means absent
	begun      time.Time
	sent       int64   // the number of bytes sent
	rate       float64 // the push rate limit, in bytes per second
	tally      tally
	succeeded  *sync.Map               // has the kinds of operation that have succeeded; may be read while the client runs
	fault      *atomic.Pointer[string] // the active fault
	marks      bool                    // whether blobs contain markers that can be found on disk
}

// tally counts successful and failed operations by kind and by fault.
type tally map[string]*outcome

type outcome struct{ ok, refused int }

func (o outcome) String() string { return fmt.Sprintf("%d, refused %d", o.ok, o.refused) }

func (a tally) count(what string, ok, refused int) {
	if a[what] == nil {
		a[what] = &outcome{}
	}
	a[what].ok += ok
	a[what].refused += refused
}

// count records the outcome of an operation, and the fault that was active.
func (c *chaosClient) count(what string, ok bool) {
	for _, w := range []string{what, "during: " + *c.fault.Load()} {
		if ok {
			c.tally.count(w, 1, 0)
			c.succeeded.Store(w, true)
		} else {
			c.tally.count(w, 0, 1)
		}
	}
	if !ok { // back off before the next attempt
		time.Sleep(100 * time.Millisecond)
	}
}

// chaosTimeout is the client's request timeout. It is longer than the registry's own timeouts,
// because a request that the client has abandoned could still take effect much later.
const chaosTimeout = 3 * time.Minute

func newChaosClient(number int, seed uint64, registries []string, rate float64, fault *atomic.Pointer[string]) *chaosClient {
	return &chaosClient{
		repo:       fmt.Sprintf("chaos/client%d", number),
		registries: registries,
		random:     rand.New(rand.NewPCG(seed, uint64(number)+1)),
		http:       &http.Client{Timeout: chaosTimeout, Transport: &http.Transport{DisableKeepAlives: true}},
		tags:       make(map[string][]*image),
		begun:      time.Now(),
		rate:       rate,
		tally:      make(tally),
		succeeded:  new(sync.Map),
		fault:      fault,
	}
}

// on returns a copy of the client that talks to another registry. The copy has the same expected
// state.
func (c *chaosClient) on(p *process) *chaosClient {
	other := *c
	other.registries = []string{p.addr}
	return &other
}

// run sends random requests until stop is closed. It returns an error if a guarantee is violated.
func (c *chaosClient) run(stop chan struct{}) error { return c.repeat(stop, c.step) }

func (c *chaosClient) step() (err error) {
	switch n := c.random.IntN(20); {
	case n < 7:
		c.push()
	case n < 14:
		err = c.pull()
	case n < 17:
		c.retag()
	case n < 18:
		err = c.delete(true)
	default:
		err = c.delete(false)
	}
	return err
}

// repeat calls step at the client's rate, until it fails or stop is closed.
func (c *chaosClient) repeat(stop chan struct{}, step func() error) error {
	for {
		select {
		case <-stop:
			return nil
		default:
		}
		if err := step(); err != nil {
			return fmt.Errorf("%s: %w", c.repo, err)
		}
		ahead := time.Duration(float64(c.sent)/c.rate*float64(time.Second)) - time.Since(c.begun)
		time.Sleep(min(max(ahead, 5*time.Millisecond), time.Second))
	}
}

// answer is a registry's response.
type answer struct {
	status int
	header http.Header
	body   []byte
}

var (
	// errUnanswered means that the request may or may not have been executed.
	errUnanswered = errors.New("unanswered")
	// errLost means that an acknowledged push is missing.
	errLost = errors.New("is lost")
)

func (c *chaosClient) do(method, path string, body io.Reader, contentType string) (answer, error) {
	if !strings.HasPrefix(path, "/") { // an upload's Location, which any registry can continue
		l, err := url.Parse(path)
		if err != nil {
			return answer{}, err
		}
		path = l.RequestURI()
	}
	var resp registrytest.Response
	var err error
	// If a registry refuses the connection, the request had no effect. Try the next registry, as a
	// load balancer would.
	for _, i := range c.random.Perm(len(c.registries)) {
		resp, err = registrytest.New(nil, "http://"+c.registries[i]).Via(c.http).Try(method, path, body, "Content-Type", contentType, "Accept", manifestType)
		if !errors.Is(err, syscall.ECONNREFUSED) {
			break
		}
	}
	if err != nil {
		return answer{}, fmt.Errorf("%w: %w", errUnanswered, err)
	}
	return answer{resp.StatusCode, resp.Header, resp.Content}, nil
}

func (c *chaosClient) path(kind, name string) string {
	return "/v2/" + c.repo + "/" + kind + "/" + name
}

// push pushes and tags an image, spreading the requests over the registries.
func (c *chaosClient) push() {
	i := newImage(c.newBlobs(), nil)
	for _, b := range i.blobs {
		if !c.pushBlob(b) {
			c.count("push", false)
			return
		}
		c.sent += b.size
	}
	i.state = perhaps
	c.images = append(c.images, i)
	c.count("push", c.putTag(c.randomTag(), i))
}

func (c *chaosClient) pushBlob(b blobSource) bool {
	a, err := c.do("POST", c.path("blobs", "uploads/"), nil, "")
	if err != nil || a.status != http.StatusAccepted {
		return false
	}
	r := b.content()
	for left := b.size; left > 0; {
		n := left
		if c.random.IntN(2) == 0 { // upload in several parts
			n = min(left, 1+c.random.Int64N(5<<20))
		}
		a, err = c.do("PATCH", a.header.Get("Location"), io.LimitReader(r, n), "application/octet-stream")
		if err != nil || a.status != http.StatusAccepted {
			return false
		}
		left -= n
	}
	a, err = c.do("PUT", a.header.Get("Location")+"&digest="+b.digest, nil, "application/octet-stream")
	return err == nil && a.status == http.StatusCreated
}

func (c *chaosClient) randomTag() string { return fmt.Sprintf("tag%d", c.random.IntN(12)) }

// putTag stores the manifest of an image under a tag.
func (c *chaosClient) putTag(tag string, i *image) bool {
	a, err := c.do("PUT", c.path("manifests", tag), bytes.NewReader(i.manifest), manifestType)
	if err == nil && a.status == http.StatusCreated {
		i.state = there
		c.tags[tag] = []*image{i}
		return true
	}
	if i.state == gone {
		i.state = perhaps
	}
	c.may(tag, i)
	return false
}

// may records that a tag may now point to the given image, or may still have one of its previous
// values.
func (c *chaosClient) may(tag string, i *image) {
	states, known := c.tags[tag]
	if !known {
		states = []*image{nil}
	}
	if !slices.Contains(states, i) {
		states = append(slices.Clone(states), i)
	}
	c.tags[tag] = states
}

// randomImage returns a random existing image.
func (c *chaosClient) randomImage() *image {
	var list []*image
	for _, i := range c.images {
		if i.state == there {
			list = append(list, i)
		}
	}
	if len(list) == 0 {
		return nil
	}
	return list[c.random.IntN(len(list))]
}

func (c *chaosClient) retag() {
	if i := c.randomImage(); i != nil {
		c.count("tag", c.putTag(c.randomTag(), i))
	}
}

// delete deletes a tag, or an image with all of its tags.
func (c *chaosClient) delete(onlyTag bool) error {
	if onlyTag {
		tag := c.randomTag()
		states := c.tags[tag]
		if len(states) != 1 || states[0] == nil || states[0].state != there {
			return nil
		}
		a, err := c.do("DELETE", c.path("manifests", tag), nil, "")
		switch {
		case err == nil && a.status == http.StatusAccepted:
			c.tags[tag] = []*image{nil}
			c.count("delete", true)
		case err == nil && a.status == http.StatusNotFound:
			return fmt.Errorf("tag %s is gone: %s", tag, a.body)
		default:
			c.may(tag, nil)
			c.count("delete", false)
		}
		return nil
	}
	i := c.randomImage()
	if i == nil {
		return nil
	}
	a, err := c.do("DELETE", c.path("manifests", i.digest), nil, "")
	switch {
	case err == nil && a.status == http.StatusAccepted:
		i.state = gone
		for tag, states := range c.tags {
			if at := slices.Index(states, i); at >= 0 {
				c.tags[tag] = slices.Replace(slices.Clone(states), at, at+1, (*image)(nil))
			}
		}
		c.count("delete", true)
	case err == nil && a.status == http.StatusNotFound:
		return fmt.Errorf("image %s is gone: %s", i.digest, a.body)
	default:
		i.state, i.deleting = perhaps, true
		for tag, states := range c.tags {
			if slices.Contains(states, i) {
				c.may(tag, nil)
			}
		}
		c.count("delete", false)
	}
	return nil
}

// pull pulls a random tag. The registry may fail or abort the request, but must not return wrong
// data.
func (c *chaosClient) pull() error {
	tag := c.randomTag()
	if _, known := c.tags[tag]; !known {
		return nil
	}
	ok, err := c.pullTag(tag)
	c.count("pull", ok)
	return err
}

// pullTag pulls and checks a tag. It reports false if the registry was unavailable.
func (c *chaosClient) pullTag(tag string) (ok bool, err error) {
	a, err := c.do("GET", c.path("manifests", tag), nil, "")
	if err != nil || a.status >= 500 {
		return false, nil
	}
	states := c.tags[tag]
	switch {
	case a.status == http.StatusNotFound:
		if slices.ContainsFunc(states, func(i *image) bool { return i == nil || i.state != there }) {
			return true, nil
		}
		return false, fmt.Errorf("tag %s %w: %s", tag, errLost, a.body)
	case a.status != http.StatusOK:
		return false, fmt.Errorf("tag %s: status %d: %s", tag, a.status, a.body)
	}
	for _, i := range states {
		if i != nil && i.state != gone && bytes.Equal(i.manifest, a.body) {
			return c.pullBlobs(i)
		}
	}
	return false, fmt.Errorf("tag %s stands for something else: %s", tag, a.body)
}

func (c *chaosClient) pullBlobs(i *image) (ok bool, err error) {
	for _, b := range i.blobs {
		a, err := c.do("GET", c.path("blobs", b.digest), nil, "")
		switch {
		case err != nil || a.status >= 500:
			return false, nil
		case a.status != http.StatusOK:
			return false, fmt.Errorf("blob %s of image %s %w: status %d: %s", b.digest, i.digest, errLost, a.status, a.body)
		}
		want, _ := io.ReadAll(b.content())
		if !bytes.Equal(want, a.body) {
			return false, fmt.Errorf("blob %s of image %s: %d wrong bytes came, of %d", b.digest, i.digest, len(a.body), b.size)
		}
	}
	return true, nil
}

// verify checks the client's entire expected state. The registry must be available by now.
func (c *chaosClient) verify() error {
	listed, err := c.listedTags()
	if err != nil {
		return err
	}
	for tag, states := range c.tags {
		if ok, err := c.pullTag(tag); err != nil || !ok {
			return fmt.Errorf("%s: tag %s cannot be pulled: %w", c.repo, tag, err)
		}
		if isListed := slices.Contains(listed, tag); len(states) == 1 && isListed != (states[0] != nil) {
			return fmt.Errorf("%s: tag %s: listed is %v", c.repo, tag, isListed)
		}
	}
	for _, i := range c.images {
		a, err := c.do("GET", c.path("manifests", i.digest), nil, "")
		switch {
		case err != nil || a.status != http.StatusOK && a.status != http.StatusNotFound:
			return fmt.Errorf("%s: image %s cannot be pulled: %w: status %d: %s", c.repo, i.digest, err, a.status, a.body)
		case a.status == http.StatusOK && i.state == gone:
			return fmt.Errorf("%s: image %s is back", c.repo, i.digest)
		case a.status == http.StatusNotFound && i.state == there:
			return fmt.Errorf("%s: image %s %w: %s", c.repo, i.digest, errLost, a.body)
		case a.status == http.StatusNotFound:
			continue
		case !bytes.Equal(i.manifest, a.body):
			return fmt.Errorf("%s: image %s has another manifest: %s", c.repo, i.digest, a.body)
		}
		if ok, err := c.pullBlobs(i); err != nil || !ok {
			return fmt.Errorf("%s: image %s cannot be pulled completely: %w", c.repo, i.digest, err)
		}
	}
	return nil
}

func (c *chaosClient) listedTags() ([]string, error) {
	a, err := c.do("GET", c.path("tags", "list"), nil, "")
	if err == nil && a.status == http.StatusNotFound {
		return nil, nil // nothing was pushed, which can happen on a slow machine
	}
	if err != nil || a.status != http.StatusOK {
		return nil, fmt.Errorf("%s: tags cannot be listed: %w: status %d: %s", c.repo, err, a.status, a.body)
	}
	var list struct{ Tags []string }
	return list.Tags, json.Unmarshal(a.body, &list)
}
