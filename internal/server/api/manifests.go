package api

import (
	"bytes"
	"errors"
	"net/http"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
)

// typeManifestList is the media type of Docker's equivalent of an OCI index.
const typeManifestList = "application/vnd.docker.distribution.manifest.list.v2+json"

// lookup returns the manifest that the path refers to.
func (c *call) lookup() (*images.Manifest, error) {
	if c.tag != "" {
		return c.h.store.Tagged(c.r.Context(), c.route.name, c.tag)
	}
	return c.h.store.Manifest(c.r.Context(), c.route.name, c.digest)
}

// getManifest sends a manifest ("Pulling manifests").
func (c *call) getManifest() error {
	m, err := c.selectManifest()
	if err != nil {
		return err
	}
	if size := min(int64(len(m.Content)), c.h.largeLimit); size > smallManifest && !c.w.head {
		if !c.h.large.TryAcquire(size) {
			// The memory budget for large manifests is exhausted, so this request must wait. Drop
			// the manifest now, and read it again afterwards. Otherwise the waiting requests would
			// hold the very memory that the budget is meant to limit.
			m = nil
			if err := c.reserve(size); err != nil {
				return err
			}
		}
		defer c.h.large.Release(size)
		if m == nil {
			if m, err = c.selectManifest(); err != nil {
				return err
			}
		}
	}
	if err := c.h.opt.CheckPull(c.r, Pull{c.grant, c.route.name, c.tag, m, !c.withholdsChallenge(), c.mayHold()}); err != nil {
		c.recordPull(m) // Count the refused pull as a use, because a client still needs the image.
		return c.refused(err)
	}
	c.digest = m.Digest
	c.recordCached(m.Pushed)
	c.w.setHeader("Docker-Content-Digest", m.Digest.String())
	c.w.setHeader("Etag", etag(m.Digest))
	if c.tag != "" {
		c.w.setHeader("Vary", "Accept")
	}
	done, err := c.conditions(m.Digest)
	if err != nil {
		return err
	}
	if !done {
		c.w.setHeader("Content-Type", safeType(m.MediaType))
		c.w.setHeader("Content-Disposition", "attachment")
		c.w.setHeader("Content-Length", strconv.Itoa(len(m.Content)))
		c.w.WriteHeader(http.StatusOK)
		c.w.content(m.Content)
		if c.w.err != nil {
			return c.w.err
		}
		c.countPull(m)
	}
	c.recordPull(m)
	e := Event{Action: ActionPull, Digest: m.Digest, MediaType: m.MediaType, Size: m.Size}
	e.PushCheck = c.grant.PushCheck
	e.Scanner = c.grant.OnlyScans || (c.grant.Scanner && c.r.Header.Get(scans.Header) != "")
	if c.tag != "" {
		e.Tags = []string{c.tag}
	}
	c.event(e)
	return nil
}

// recordPull records that a client has pulled a manifest, unless the client is a follower registry
// or a vulnerability scanner. The time of the last pull is used by retention rules, to schedule
// vulnerability scans, and to list the images that violate pull rules.
func (c *call) recordPull(m *images.Manifest) {
	if c.usesImages() {
		c.h.store.Pulled(c.route.name, m.Digest)
	}
}

// usesImages reports whether the client is neither a follower nor a scanner.
func (c *call) usesImages() bool {
	return !c.fromFollower() && !c.grant.OnlyScans && c.r.Header.Get(scans.Header) == ""
}

// countPull counts the download of a platform's manifest. The other requests of the same pull, for
// the index and the attachments, do not count.
func (c *call) countPull(m *images.Manifest) {
	if c.w.head || !c.usesImages() || db.IsIndex(m.MediaType) {
		return
	}
	isPartOfPush := c.takeReadBack()
	// BuildKit's attestations may have no subject. Searching is much cheaper than parsing.
	isAttestation := bytes.Contains(m.Content, []byte(`"application/vnd.in-toto+json"`))
	if !isPartOfPush && !isAttestation && m.Subject == "" && images.AttachedTo(c.tag) == "" {
		c.h.opt.CountPull(c.route.name)
	}
}

// selectManifest returns the manifest to send. It normally ignores Accept, as RFC 9110, 12.5.1
// allows, because clients check the type themselves and an error would not help them. As in
// Docker's registry, there is one exception: if a tag points to an index and the client accepts
// only image manifests, the client gets the image for linux/amd64.
func (c *call) selectManifest() (*images.Manifest, error) {
	m, err := c.lookup()
	if err != nil {
		return m, err
	}
	if c.tag == "" || m.MediaType != v1.MediaTypeImageIndex && m.MediaType != typeManifestList {
		return m, nil
	}
	accept := parseAccept(c.r.Header.Values("Accept"))
	if accepts(accept, m.MediaType) || accepts(accept, v1.MediaTypeImageIndex) || accepts(accept, typeManifestList) {
		return m, nil
	}
	for _, d := range m.Document().Manifests {
		if d.Platform == nil || d.Platform.OS != "linux" || d.Platform.Architecture != "amd64" || !accepts(accept, d.MediaType) {
			continue
		}
		child, err := c.h.store.Manifest(c.r.Context(), c.route.name, d.Digest)
		switch {
		case err == nil:
			return child, nil
		case !errors.Is(err, images.ErrManifestUnknown):
			return nil, err
		}
	}
	return m, nil
}

// safeType returns mediaType if it is a JSON type that browsers neither execute nor render as a
// page, and application/octet-stream otherwise. Pushed content must never become a web page or a
// script on this host.
func safeType(mediaType string) string {
	t := strings.ToLower(mediaType)
	if strings.HasPrefix(t, "application/vnd.") && (strings.HasSuffix(t, "json") || strings.HasSuffix(t, "+prettyjws")) || t == "application/json" {
		return mediaType
	}
	return blobType
}

// deleteManifest deletes a manifest with its tags, or only a tag ("Deleting tags", "Deleting
// Manifests").
func (c *call) deleteManifest() error {
	var only []digest.Digest
	if c.conditional() {
		now, err := c.lookup()
		if err != nil {
			return err
		}
		if _, err := c.conditions(now.Digest); err != nil {
			return err
		}
		only = []digest.Digest{now.Digest}
	}
	gate := c.h.store.Gate(permit.Actor{Way: permit.Client, Name: c.grant.author(), IsAdmin: c.grant.Admin})
	if c.tag != "" {
		tag, err := gate.PermitTag(c.r.Context(), c.route.name, c.tag)
		if err != nil {
			return err
		}
		former, err := tag.Delete(c.r.Context(), only...)
		if err != nil {
			return err
		}
		c.event(Event{Action: ActionDelete, Digest: former, Tags: []string{c.tag}})
		c.warnIfRunning(c.tag, "")
		return c.empty(http.StatusAccepted)
	}
	manifest, err := gate.PermitManifest(c.r.Context(), c.route.name, c.digest)
	if err != nil {
		return err
	}
	if err := manifest.Delete(c.r.Context()); err != nil {
		return err
	}
	c.event(Event{Action: ActionDelete, Digest: c.digest})
	c.warnIfRunning("", c.digest)
	if !c.h.opt.DeletedTags {
		return c.empty(http.StatusAccepted)
	}
	tags, err := c.h.store.DeletedTags(c.change(), c.route.name, c.digest)
	if err != nil {
		// Only log the error, because the deletion itself has succeeded.
		c.log().Warn("cannot read the tags of a deleted manifest; notifications will lack them", "error", err)
	}
	if len(tags) > 0 {
		c.event(Event{Action: ActionDelete, Digest: c.digest, Tags: tags})
	}
	return c.empty(http.StatusAccepted)
}

// warnIfRunning adds a warning to the response if a deleted tag or manifest is running. It names no
// environment, because the client may be anonymous.
func (c *call) warnIfRunning(tag string, d digest.Digest) {
	if c.h.opt.Running == nil {
		return
	}
	environments, err := c.h.opt.Running(c.change(), c.route.name, tag, d)
	if err != nil {
		c.log().Warn("cannot check whether a deleted image runs", "error", err)
	}
	if environments > 0 {
		c.w.Header().Add("Warning", `299 - "the deleted image is running; its containers cannot start on another host"`)
	}
}
