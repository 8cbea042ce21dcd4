//go:build e2e

package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
)

// markPattern matches the markers that identify blobs in stored data.
var markPattern = regexp.MustCompile(`\[blob [0-9a-f]{16}\]`)

func markOf(seed [32]byte) string { return fmt.Sprintf("[blob %x]", seed[:8]) }

// lifeClient is a chaosClient that also shares layers with other clients, attaches referrers, and
// undeletes images.
type lifeClient struct {
	*chaosClient
	shared   []blobSource // layers that all clients push or mount from each other
	others   []string     // the other clients' repositories
	undelete func(reference string) (string, error)
}

// run sends random requests until stop is closed. It returns an error if a guarantee is violated.
func (c *lifeClient) run(stop chan struct{}) error { return c.repeat(stop, c.step) }

func (c *lifeClient) step() (err error) {
	switch n := c.random.IntN(20); {
	case n < 6:
		c.push()
	case n < 10:
		err = c.pull()
	case n < 12:
		c.retag()
	case n < 14:
		c.attach()
	case n < 15:
		err = c.delete(true)
	case n < 18:
		err = c.delete(false)
	default:
		c.bringBack()
	}
	if err == nil && c.random.IntN(10) == 0 {
		err = c.pullReferrers()
	}
	return err
}

// push pushes an image, which may have a layer that other images have as well.
func (c *lifeClient) push() {
	blobs := c.newBlobs()
	if c.random.IntN(2) == 0 {
		blobs = append(blobs, c.shared[c.random.IntN(len(c.shared))])
	}
	i := newImage(blobs, nil)
	if !c.pushBlobs(i) {
		c.count("push", false)
		return
	}
	i.state = perhaps
	c.images = append(c.images, i)
	c.count("push", c.putTag(c.randomTag(), i))
}

func (c *lifeClient) pushBlobs(i *image) bool {
	for _, b := range i.blobs {
		if slices.Contains(c.shared, b) && c.mount(b) {
			continue
		}
		if !c.pushBlob(b) {
			return false
		}
		c.sent += b.size
	}
	return true
}

// mount tries to mount a blob from another repository, which might not have the blob.
func (c *lifeClient) mount(b blobSource) bool {
	from := c.others[c.random.IntN(len(c.others))]
	a, err := c.do("POST", c.path("blobs", "uploads/?mount="+b.digest+"&from="+from), nil, "")
	mounted := err == nil && a.status == http.StatusCreated
	if mounted {
		c.count("mount", true)
	}
	return mounted
}

// attach pushes a referrer to an image.
func (c *lifeClient) attach() {
	subject := c.randomImage()
	if subject == nil {
		return
	}
	i := newImage(c.newBlobs()[:2], subject)
	if !c.pushBlobs(i) {
		c.count("attach", false)
		return
	}
	i.state = perhaps
	subject.attached = append(subject.attached, i)
	a, err := c.do("PUT", c.path("manifests", i.digest), bytes.NewReader(i.manifest), manifestType)
	if err == nil && a.status == http.StatusCreated {
		i.state = there
	}
	c.count("attach", i.state == there)
}

// bringBack undeletes an image, if that is still possible.
func (c *lifeClient) bringBack() {
	var list []*image
	for _, i := range c.images {
		if i.state == gone {
			list = append(list, i)
		}
	}
	if len(list) == 0 {
		return
	}
	i := list[max(len(list)-1-c.random.IntN(3), 0)]
	var done struct{ Tags []string }
	out, err := c.undelete(c.repo + "@" + i.digest)
	if err == nil {
		err = json.Unmarshal([]byte(out), &done)
	}
	if err != nil { // the undelete may have partly succeeded
		i.state = perhaps
		for tag := range c.tags {
			c.may(tag, i)
		}
		c.count("undelete", false)
		return
	}
	i.state = there
	for _, tag := range done.Tags {
		c.tags[tag] = []*image{i}
	}
	c.count("undelete", true)
}

// pullReferrers pulls the referrers of an existing image.
func (c *lifeClient) pullReferrers() error {
	i := c.randomImage()
	if i == nil {
		return nil
	}
	for _, r := range i.attached {
		if r.state != there {
			continue
		}
		a, err := c.do("GET", c.path("manifests", r.digest), nil, "")
		if err != nil || a.status >= 500 {
			return nil //nolint:nilerr // nothing can be said now
		}
		if a.status != http.StatusOK {
			return fmt.Errorf("referrer %s of image %s is lost: status %d: %s", r.digest, i.digest, a.status, a.body)
		}
		if _, err := c.pullBlobs(r); err != nil {
			return err
		}
	}
	return nil
}

// decide resolves the outcome of every unacknowledged request. The registry must be available by
// now.
func (c *lifeClient) decide() error {
	ask := func(i *image) error {
		if i.state != perhaps {
			return nil
		}
		a, err := c.do("GET", c.path("manifests", i.digest), nil, "")
		switch {
		case err == nil && a.status == http.StatusOK && i.deleting:
			// If a deletion failed after it had started to remove the image's tags, garbage
			// collection completes that deletion.
		case err == nil && a.status == http.StatusOK:
			i.state = there
		case err == nil && a.status == http.StatusNotFound:
			i.state = gone
		default:
			return fmt.Errorf("%s: image %s: %w: status %d: %s", c.repo, i.digest, err, a.status, a.body)
		}
		return nil
	}
	for _, i := range c.images {
		if err := ask(i); err != nil {
			return err
		}
		for _, r := range i.attached {
			if i.state == gone { // a deleted image's referrers are removed too
				r.state = gone
			} else if err := ask(r); err != nil {
				return err
			}
		}
	}
	return nil
}

// needed adds the markers of all blobs that the client's images may reference.
func (c *lifeClient) needed(marks map[string]bool) {
	for _, i := range c.images {
		for _, o := range append([]*image{i}, i.attached...) {
			for _, b := range o.blobs {
				if o.state != gone {
					marks[b.mark] = true
				}
			}
		}
	}
}

// verifyAll is like verify, but also checks referrers.
func (c *lifeClient) verifyAll() error {
	if err := c.verify(); err != nil {
		return err
	}
	for _, i := range c.images {
		for _, r := range i.attached {
			if r.state != there {
				continue
			}
			a, err := c.do("GET", c.path("manifests", r.digest), nil, "")
			if err == nil && a.status == http.StatusNotFound && i.state != there {
				continue // garbage collection removes the referrers of a deleted image
			}
			if err != nil || a.status != http.StatusOK {
				return fmt.Errorf("%s: referrer %s of %s cannot be pulled: %w: status %d: %s", c.repo, r.digest, i.digest, err, a.status, a.body)
			}
			if ok, err := c.pullBlobs(r); err != nil || !ok {
				return fmt.Errorf("%s: referrer %s of %s cannot be pulled completely: %w", c.repo, r.digest, i.digest, err)
			}
		}
	}
	return nil
}
