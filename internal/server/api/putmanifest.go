package api

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// smallManifest is the size in bytes up to which a manifest needs no memory reservation. Larger
	// manifests share a budget of largeBudget bytes.
	smallManifest = 64 << 10
	largeBudget   = 64 << 20
	// reserveTimeout is how long a request for a large manifest waits for its share of the memory
	// budget.
	reserveTimeout = 10 * time.Second
	// maxTags limits the number of tags that one PUT can set. The OCI specification requires
	// registries to accept at least 10.
	maxTags = 256
	// maxTagHeaders limits the number of OCI-Tag header lines in a response, because some clients
	// refuse a response with too many header lines. Python's HTTP client fails at 100 lines.
	maxTagHeaders = 50
)

// putManifest stores a manifest and sets its tags ("Pushing Manifests").
func (c *call) putManifest() error {
	put := images.PutManifest{MediaType: requestType(c.r), Digest: c.digest, Way: permit.Client, By: c.grant.author(), IsAdmin: c.grant.Admin}
	extra := c.query["tag"]
	if len(extra) > maxTags {
		return newProblem(http.StatusRequestURITooLong, codeUnsupported, fmt.Sprintf("%d tags, maximum %d", len(extra), maxTags), c.detail())
	}
	for _, tag := range append(slices.DeleteFunc([]string{c.tag}, isEmpty), extra...) {
		if err := images.CheckTag(tag); err != nil {
			return err
		}
		if !slices.Contains(put.Tags, tag) {
			put.Tags = append(put.Tags, tag)
		}
	}
	if c.r.Header.Get("Content-Range") != "" { // A partial PUT must be refused (RFC 9110, 14.4).
		return newProblem(http.StatusBadRequest, codeManifestInvalid, "a manifest cannot be pushed in parts: remove Content-Range", c.detail())
	}
	if err := c.putConditions(&put); err != nil {
		return err
	}
	content, release, err := c.readManifest()
	if err != nil {
		return err
	}
	defer release()
	put.Content = content
	tags := slices.Clone(put.Tags) // Keep the request's order, because PutManifest may sort put.Tags.
	m, err := c.h.store.PutManifest(kv.ReadEagerly(c.r.Context()), c.route.name, put)
	if err != nil {
		return err
	}
	c.digest = m.Digest
	c.expectReadBack()
	h := c.w.Header()
	h.Set("Location", c.manifestLocation(m.Digest))
	h.Set("Docker-Content-Digest", m.Digest.String())
	if m.Subject != "" {
		h.Set("OCI-Subject", m.Subject.String())
	}
	accepted := slices.DeleteFunc(slices.Clone(tags), func(tag string) bool { return !slices.Contains(extra, tag) })
	if len(accepted) > maxTagHeaders {
		// To stay within the limit on header lines, send all tags in one comma-separated line,
		// which is equivalent (RFC 9110, 5.3).
		accepted = []string{strings.Join(accepted, ", ")}
	}
	for _, value := range accepted {
		h.Add("OCI-Tag", value)
	}
	c.event(Event{Action: ActionPush, Digest: m.Digest, Tags: tags, MediaType: m.MediaType, Size: m.Size, BuildCache: isBuildCache(m)})
	return c.empty(http.StatusCreated)
}

// isBuildCache parses only the manifests that mention BuildKit's cache, which is much cheaper.
func isBuildCache(m *images.Manifest) bool {
	return bytes.Contains(m.Content, []byte("buildkit.cacheconfig")) && label.Of(m.Document()) == label.BuildCache
}

func isEmpty(s string) bool { return s == "" }

// requestType returns the media type of the request without parameters. It returns "" for the media
// type of HTML forms, because curl sends that type by default.
func requestType(r *http.Request) string {
	t, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";")
	t = strings.TrimSpace(t)
	if strings.EqualFold(t, "application/x-www-form-urlencoded") {
		return ""
	}
	return t
}

// putConditions handles If-Match and If-None-Match (RFC 9110, 13.1). If the path names a tag,
// putConditions only copies the conditions into put. The store then evaluates them when it sets
// that tag. If the path names a digest, putConditions evaluates the conditions itself, before the
// write. That is safe, because the content of a digest never changes.
func (c *call) putConditions(put *images.PutManifest) error {
	failed := newProblem(http.StatusPreconditionFailed, codeDenied, "precondition failed for "+c.route.ref+"", c.detail())
	match, none := c.r.Header.Values("If-Match"), c.r.Header.Values("If-None-Match")
	if c.tag != "" {
		put.ConditionalTag = c.tag
		put.IfMatch = conditionDigests(match, false)
		if len(match) > 0 && len(put.IfMatch) == 0 {
			return failed
		}
		put.IfNoneMatch = conditionDigests(none, true)
		return nil
	}
	if len(match) == 0 && len(none) == 0 {
		return nil
	}
	now, err := c.lookup()
	switch {
	case errors.Is(err, images.ErrManifestUnknown), errors.Is(err, images.ErrTagUnknown), errors.Is(err, images.ErrNameUnknown):
		if len(match) > 0 {
			return failed
		}
		return nil
	case err != nil:
		return err
	}
	if len(match) > 0 && !matches(match, now.Digest, false) || len(none) > 0 && matches(none, now.Digest, true) {
		return failed
	}
	return nil
}

// conditionDigests parses an If-Match or If-None-Match header, and returns the digests in it. For
// the wildcard, it returns the single element "*". Weak entity tags are included only if weakly is
// true.
func conditionDigests(values []string, weakly bool) (digests []digest.Digest) {
	tags, any := parseTags(values)
	if any {
		return []digest.Digest{"*"}
	}
	for _, t := range tags {
		if d, err := digest.Parse(t.value); err == nil && (weakly || !t.weak) {
			digests = append(digests, d)
		}
	}
	return digests
}

// readManifest reads a manifest from the request body. For a large manifest, it reserves a share of
// the memory budget. The caller must call release to give that share back.
func (c *call) readManifest() (content []byte, release func(), err error) {
	limit, length := c.h.opt.MaxManifest, c.r.ContentLength
	release = func() {}
	if length > limit {
		return nil, nil, c.tooLarge()
	}
	b := c.read(-1)
	var buf bytes.Buffer
	if length < 0 {
		if _, err := io.CopyN(&buf, b, smallManifest); errors.Is(err, io.EOF) {
			return buf.Bytes(), release, nil
		} else if err != nil {
			return nil, nil, err
		}
		length = limit + 1
	}
	if length > smallManifest {
		share := min(length, limit)
		if err := c.reserve(share); err != nil {
			return nil, nil, err
		}
		release = func() { c.h.large.Release(share) }
		// Set a deadline for the entire body, so that a client that sends byte by byte cannot keep
		// its reserved memory forever.
		b.until = time.Now().Add(2 * c.h.opt.StallTimeout)
		b.set = time.Time{}
	}
	if missing := length - int64(buf.Len()); missing > 0 {
		buf.Grow(int(min(missing, limit)) + bytes.MinRead)
	}
	if _, err = buf.ReadFrom(io.LimitReader(b, limit+1-int64(buf.Len()))); err == nil && int64(buf.Len()) > limit {
		err = c.tooLarge()
	}
	if err != nil {
		release()
		return nil, nil, err
	}
	return buf.Bytes(), release, nil
}

// tooLarge rejects an oversized manifest. Clients that do not wait for "100 Continue" read the
// response only after they have sent the body, so tooLarge first discards a limited amount of the
// body.
func (c *call) tooLarge() error {
	if c.r.Header.Get("Expect") == "" {
		b := c.read(-1)
		b.until = time.Now().Add(min(10*time.Second, c.h.opt.StallTimeout))
		_, _ = io.CopyN(io.Discard, b, 4*c.h.opt.MaxManifest)
	}
	return newProblem(http.StatusRequestEntityTooLarge, codeManifestInvalid,
		fmt.Sprintf("the manifest is larger than %d bytes", c.h.opt.MaxManifest), c.detail())
}

// reserve waits until n bytes of the memory budget for large manifests are available, and reserves
// them.
func (c *call) reserve(n int64) error {
	ctx, cancel := context.WithTimeout(c.r.Context(), c.h.reserveTimeout)
	defer cancel()
	if err := c.h.large.Acquire(ctx, n); err != nil {
		if c.r.Context().Err() != nil {
			return c.r.Context().Err()
		}
		return newProblem(http.StatusServiceUnavailable, codeUnavailable, "too many concurrent large manifests", c.detail()).with("Retry-After", retryAfter)
	}
	return nil
}
