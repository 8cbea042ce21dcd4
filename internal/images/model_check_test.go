package images_test

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// These functions name the variables of the history. A tag's value is the number of its manifest,
// or 0. A manifest's or blob's value is 1 if it is in the repository, and otherwise 0.
func tagPath(repo, tag string) string              { return "tag " + repo + ":" + tag }
func manifestPath(repo string, a *artifact) string { return "manifest " + repo + "@" + a.name }
func blobPath(repo string, l *layer) string        { return "blob " + repo + "@" + l.name }

func value(a *artifact) kvtest.Value { return artifactOf(a.digest) + 1 }

func (m *model) access(c *call, path string, a kvtest.Access) {
	a.What, a.Call, a.Answer = c.String(), c.begin, c.end
	m.hist.Add(path, a)
}

// write records in the history that a request may have written v.
func (m *model) write(c *call, path string, v kvtest.Value) {
	m.access(c, path, kvtest.Access{Write: true, Values: []kvtest.Value{v}, Unknown: c.unknown()})
}

// The methods found and lacked record the reads of a request in the history. A read that found
// nothing is checked only if no other event explains the miss, and that is known only at the end of
// the run.
func (m *model) found(c *call, path string, v kvtest.Value) {
	m.access(c, path, kvtest.Access{Values: []kvtest.Value{v}})
}

func (m *model) lacked(c *call, path string, excused func() bool) {
	m.judged = append(m.judged, func() string {
		if !excused() {
			m.access(c, path, kvtest.Access{Values: []kvtest.Value{0}})
		}
		return ""
	})
}

// during reports whether a request that satisfies the function match overlapped the call c, or
// started earlier and may still take effect.
func (m *model) during(c *call, match func(*call) bool) bool {
	return slices.ContainsFunc(m.calls, func(o *call) bool {
		return o != c && o.begin < c.end && (o.unknown() || o.end > c.begin) && match(o)
	})
}

func (m *model) begunBefore(c *call, match func(*call) bool) bool {
	return slices.ContainsFunc(m.calls, func(o *call) bool { return o != c && o.begin < c.end && match(o) })
}

func isInUse(err error) bool {
	var used *images.InUseError
	return errors.As(err, &used)
}

// collected reports whether garbage collection may have removed a blob or manifest before c,
// because a grace period has passed since its last push.
func (m *model) collected(c *call, repo string, d digest.Digest) bool {
	if i := artifactOf(d); i >= 0 && allArtifacts[i].subject == nil && !slices.ContainsFunc(m.pushed, func(a *artifact) bool { return a.uses(d) }) {
		return false
	}
	return m.begunBefore(c, func(r *call) bool {
		return r.kind == review && !slices.ContainsFunc(m.calls, func(o *call) bool {
			pushes := o.kind == pushBlob || o.kind == mountBlob || o.kind == finishUpload || o.kind == putManifest
			names := o.layer != nil && o.layer.digest == d || o.artifact != nil && o.artifact.digest == d
			// Allow ten minutes for clock skew between the registries.
			return pushes && names && o.repo == repo && o.err == nil && o.end != 0 && o.end < c.begin &&
				c.ended.Sub(m.brought(o)) < m.grace-10*time.Minute
		})
	})
}

// brought returns the time at which a push stored its content. If the final PUT of an upload was
// repeated, the time of the first PUT is used. The repeated PUT succeeds while the blob exists, but
// it stores nothing and does not restart the grace period.
func (m *model) brought(o *call) time.Time {
	for _, first := range m.calls {
		if o.kind == finishUpload && first.kind == finishUpload && first.session == o.session && first.begin < o.begin && (first.err == nil || first.unknown()) {
			return first.started
		}
	}
	return o.started
}

// hides reports whether an unacknowledged or aborted deletion may have hidden an object from c. An
// object that such a deletion has marked is collected hours later unless it is referenced.
func (m *model) hides(c *call, k *kind, repo string, d digest.Digest) bool {
	return m.collected(c, repo, d) || m.begunBefore(c, func(o *call) bool {
		if o.end != 0 && o.end < c.begin && c.started.Sub(o.ended) < m.grace/2-10*time.Minute {
			return false
		}
		if o.kind != k || o.repo != repo || !o.unknown() && !turnedBack(o.err) {
			return false
		}
		return o.layer != nil && o.layer.digest == d || o.artifact != nil && o.artifact.digest == d
	})
}

// turnedBack reports whether err means that a deletion started and was then aborted.
func turnedBack(err error) bool { return isInUse(err) || errors.Is(err, db.ErrDenied) }

func enterBlobWritten(m *model, c *call) {
	if c.err == nil || c.unknown() {
		m.write(c, blobPath(c.repo, c.layer), 1)
	}
}

func enterMount(m *model, c *call) {
	enterBlobWritten(m, c)
	if !errors.Is(c.err, images.ErrBlobUnknown) {
		return
	}
	for _, repo := range m.repos {
		if c.from != "" && c.from != repo {
			continue
		}
		m.lacked(c, blobPath(repo, c.layer), func() bool {
			// The registry picks a source repository for the mount, and the blob may then be
			// deleted from that repository. In that case the mount fails, and the client falls back
			// to an upload.
			chosen := c.from == "" && m.during(c, func(o *call) bool { return o.kind == deleteBlob && o.layer == c.layer })
			// Nor does the registry pick a condemned link.
			condemned := c.from == "" && m.shortJumps && m.begunBefore(c, func(o *call) bool { return o.kind == review })
			return chosen || condemned || m.hides(c, deleteBlob, repo, c.layer.digest)
		})
	}
}

func enterGetBlob(m *model, c *call) {
	if c.err != nil {
		return
	}
	switch b := c.result.([]byte); {
	case b == nil:
		enterBlobLacked(m, c, c.repo)
	case string(b) != string(c.layer.bytes):
		m.fail("%s: other bytes", c.request)
	default:
		m.found(c, blobPath(c.repo, c.layer), 1)
	}
}

func enterBlobLacked(m *model, c *call, repo string) {
	m.lacked(c, blobPath(repo, c.layer), func() bool { return m.hides(c, deleteBlob, repo, c.layer.digest) })
}

func enterDeleteBlob(m *model, c *call) {
	if isInUse(c.err) {
		m.judgeInUse(c, c.layer.digest)
		return
	}
	if errors.Is(c.err, images.ErrBlobUnknown) {
		// The deletion has no effect on a blob that was only hidden. A concurrent push of a
		// manifest can still revive that blob.
		m.judged = append(m.judged, func() string {
			m.access(c, blobPath(c.repo, c.layer), kvtest.Access{Write: true, Values: []kvtest.Value{0}, Optional: m.hides(c, deleteBlob, c.repo, c.layer.digest)})
			return ""
		})
		return
	}
	m.write(c, blobPath(c.repo, c.layer), 0)
	if c.unknown() { // the deletion may have found a back-reference, and the revival may arrive at any time
		m.write(c, blobPath(c.repo, c.layer), 1)
	}
}

// judgeInUse checks an "in use" error: the error must name a manifest that referenced the object or
// was about to.
func (m *model) judgeInUse(c *call, d digest.Digest) {
	var used *images.InUseError
	errors.As(c.err, &used)
	if used.User == images.UnfinishedPush {
		m.judgePinned(c, func(o *call) bool { return o.kind == putManifest && o.repo == c.repo && o.artifact.digest == d })
		return
	}
	i := artifactOf(digest.Digest(used.User))
	if i < 0 || !allArtifacts[i].uses(d) {
		m.fail("%s: %v, which does not", c.request, c.err)
		return
	}
	user := allArtifacts[i]
	m.judged = append(m.judged, func() string {
		// The last known event for the referencing manifest must not be an acknowledged deletion.
		var last *call
		for _, o := range m.calls {
			if o.repo != c.repo || o.artifact != user || o.begin >= c.end || o.kind != putManifest && o.kind != deleteManifest {
				continue
			}
			if o.kind == putManifest && (last == nil || o.end == 0 || o.unknown() || o.err != nil || o.end > last.begin) {
				return "" // a stricter check would need the exact order
			}
			last = o
		}
		if last != nil && last.err == nil {
			return fmt.Sprintf("%s: %v, which was deleted", c.request, c.err)
		}
		return ""
	})
}

// judgePinned checks that a request gave way only to the pin of a conflicting request, which must
// have overlapped it unless a fault has prevented the release.
func (m *model) judgePinned(c *call, conflicts func(*call) bool) {
	isFaulty := m.faulty()
	m.judged = append(m.judged, func() string {
		if m.during(c, conflicts) || (isFaulty && m.begunBefore(c, conflicts)) {
			return ""
		}
		return fmt.Sprintf("%s: %v, but no conflicting request holds a pin", c.request, c.err)
	})
}

func enterPutManifest(m *model, c *call) {
	if c.err != nil && !c.unknown() {
		var missing *images.MissingError
		switch {
		case errors.As(c.err, &missing):
			m.judgeMissing(c, missing)
		case errors.Is(c.err, images.ErrBeingDeleted):
			m.judgePinned(c, func(o *call) bool {
				return o.kind == review || (o.kind == deleteManifest && o.repo == c.repo && c.artifact.uses(o.artifact.digest))
			})
		case errors.Is(c.err, db.ErrDenied) && m.rules != nil: // another client set the immutable tag first
			m.access(c, manifestPath(c.repo, c.artifact), kvtest.Access{Write: true, Optional: true, Values: []kvtest.Value{1}})
		default:
			m.fail("%s is refused: %v", c.request, c.err)
		}
		return
	}
	m.write(c, manifestPath(c.repo, c.artifact), 1)
	for _, t := range c.tags {
		m.write(c, tagPath(c.repo, t), value(c.artifact))
	}
}

// judgeMissing checks that the objects reported as missing really were absent.
func (m *model) judgeMissing(c *call, missing *images.MissingError) {
	for _, d := range missing.Digests {
		if !c.artifact.uses(d) {
			m.fail("%s: %s is missing, which it does not name", c.request, d)
		}
		for _, l := range c.artifact.layers {
			if l.digest == d {
				m.lacked(c, blobPath(c.repo, l), func() bool { return m.hides(c, deleteBlob, c.repo, d) && !m.maySkip(c, l) })
			}
		}
		for _, a := range c.artifact.children {
			if a.digest == d {
				m.lacked(c, manifestPath(c.repo, a), func() bool { return m.hides(c, deleteManifest, c.repo, d) })
			}
		}
	}
}

// maySkip reports whether the push c may rely on a layer, because the layer was served less than
// half a grace period earlier.
func (m *model) maySkip(c *call, l *layer) bool {
	return m.begunBefore(c, func(o *call) bool {
		content, _ := o.result.([]byte)
		served := o.kind == getBlob && o.repo == c.repo && o.layer == l && content != nil
		return served && o.end < c.begin && c.ended.Sub(o.started) < m.grace/2-10*time.Minute
	})
}

func enterPull(m *model, c *call) {
	if c.err != nil {
		return
	}
	p := c.result.(pulled)
	m.judgePulled(c, p)
	if p.artifact == nil {
		m.lacked(c, manifestPath(c.repo, c.artifact), func() bool { return m.hides(c, deleteManifest, c.repo, c.artifact.digest) })
		return
	}
	m.found(c, manifestPath(c.repo, c.artifact), 1)
}

func enterPullTag(m *model, c *call) {
	if c.err != nil {
		return
	}
	p := c.result.(pulled)
	m.judgePulled(c, p)
	if p.artifact == nil {
		// While a manifest is being deleted, its tags read as absent. A push that revives the
		// manifest may restore them.
		m.lacked(c, tagPath(c.repo, c.tags[0]), func() bool {
			return m.during(c, func(o *call) bool { return o.kind == deleteManifest && o.repo == c.repo })
		})
		return
	}
	m.found(c, tagPath(c.repo, c.tags[0]), value(p.artifact))
}

// judgePulled checks that a pulled image was complete, unless it was being deleted.
func (m *model) judgePulled(c *call, p pulled) {
	if p.wrong != "" {
		m.fail("%s: %s", c.request, p.wrong)
	}
	if p.lacks == "" {
		return
	}
	m.judged = append(m.judged, func() string {
		deleted := m.during(c, func(o *call) bool { return o.kind == deleteManifest && o.repo == c.repo && o.artifact == p.artifact })
		put := m.during(c, func(o *call) bool { return o.kind == putManifest && o.repo == c.repo && o.artifact == p.artifact })
		if deleted && put {
			return ""
		}
		return fmt.Sprintf("[%d, %d] %s: %s lacks %s", c.begin, c.end, c.request, p.artifact.name, p.lacks)
	})
}

func enterDeleteManifest(m *model, c *call) {
	if isInUse(c.err) {
		m.judgeInUse(c, c.artifact.digest)
	}
	if turnedBack(c.err) {
		return
	}
	m.access(c, manifestPath(c.repo, c.artifact), kvtest.Access{Write: true, Values: []kvtest.Value{0}, Unknown: c.unknown()})
	for _, t := range m.tags {
		m.access(c, tagPath(c.repo, t), kvtest.Access{
			Write: true, Values: []kvtest.Value{0}, Replace: []kvtest.Value{value(c.artifact)}, Unknown: c.unknown(),
		})
	}
}

func enterDeleteTag(m *model, c *call) {
	switch path := tagPath(c.repo, c.tags[0]); {
	case errors.Is(c.err, images.ErrTagUnknown): // the tag was absent at some instant
		m.found(c, path, 0)
	case !errors.Is(c.err, db.ErrDenied):
		m.write(c, path, 0)
	}
}

// listed records in the history whether a listing contained the name of a variable. A name is added
// to its list before its record is written, and is removed from the list after the record is
// deleted.
func (m *model) listed(c *call, path string, is bool, hidden func() bool) {
	if !is {
		m.lacked(c, path, hidden)
		return
	}
	m.judged = append(m.judged, func() string {
		if !m.hist.Linked(path, c.begin, c.end) {
			m.access(c, path, kvtest.Access{Not: true, Values: []kvtest.Value{0}})
		}
		return ""
	})
}

func never() bool { return false }

func enterListTags(m *model, c *call) {
	if c.err != nil {
		return
	}
	for _, t := range m.tags {
		m.listed(c, tagPath(c.repo, t), slices.Contains(c.result.([]string), t), never)
	}
}

func enterListReferrers(m *model, c *call) {
	if c.err != nil {
		return
	}
	list := c.result.([]digest.Digest)
	for _, a := range m.pushed {
		if a.subject == c.artifact {
			m.listed(c, manifestPath(c.repo, a), slices.Contains(list, a.digest), func() bool {
				return m.hides(c, deleteManifest, c.repo, a.digest) || m.during(c, func(o *call) bool { // the manifest's record may be written before its list entry
					return o.kind == putManifest && o.repo == c.repo && o.artifact == a && o.unknown()
				})
			})
		} else if slices.Contains(list, a.digest) {
			m.fail("%s: %s is none", c.request, a.name)
		}
	}
}

// enterListCatalog checks that a repository is listed while it has a manifest.
func enterListCatalog(m *model, c *call) {
	if c.err != nil {
		return
	}
	for _, repo := range m.repos {
		is := slices.Contains(c.result.([]string), repo)
		m.judged = append(m.judged, func() string {
			some, open := false, false
			for _, a := range m.pushed {
				var last *call // the last call that changed the manifest
				busy := false
				for _, o := range m.calls {
					if o.repo != repo || o.artifact != a || o.kind != putManifest && o.kind != deleteManifest || o.begin > c.end || turnedBack(o.err) && o.end < c.begin {
						continue
					}
					// A deletion may fail with ErrManifestUnknown although it had an effect,
					// because garbage collection or another deletion completed its work first.
					gone := o.kind == deleteManifest && errors.Is(o.err, images.ErrManifestUnknown)
					if o.err != nil && !o.unknown() && !turnedBack(o.err) && !gone {
						continue
					}
					busy = busy || o.end > c.begin || o.unknown() || last != nil && last.end > o.begin
					if last == nil || o.end > last.end {
						last = o
					}
				}
				open = open || busy
				collected := m.collected(c, repo, a.digest)
				open = open || last != nil && last.kind == putManifest && collected
				some = some || last != nil && !busy && last.kind == putManifest && !collected
			}
			switch {
			case some && !is:
				return fmt.Sprintf("[%d, %d] %s: %s has a manifest and is not listed", c.begin, c.end, c.request, repo)
			case !some && !open && is && !m.during(c, func(o *call) bool { return o.repo == repo && o.kind != pull }):
				return fmt.Sprintf("[%d, %d] %s: %s has no manifest and is listed", c.begin, c.end, c.request, repo)
			}
			return ""
		})
	}
}

// judgeUpload checks that an upload contains all acknowledged bytes.
func (m *model) judgeUpload(c *call, size int64, ended bool) {
	switch {
	case ended && !c.session.finishing && !c.session.cancelled:
		m.fail("%s: the upload has ended by itself", c.request)
	case !ended && size < c.floor && (c.session.finishing || c.session.cancelled) && m.begunBefore(c, func(o *call) bool { return o.kind == review }):
		// The registry eventually forgets a finished upload, so only unfinished uploads are
		// checked.
	case !ended && size < c.floor:
		m.fail("%s: %d bytes, %d were acknowledged", c.request, size, c.floor)
	}
}

func (m *model) judgeUploadError(c *call) {
	var offset *images.OffsetError
	switch {
	case errors.Is(c.err, images.ErrUploadUnknown):
		m.judgeUpload(c, 0, true)
	case errors.As(c.err, &offset) && !c.session.finishing && !c.session.cancelled:
		m.judgeUpload(c, offset.Want, false)
	case errors.Is(c.err, images.ErrDigestMismatch):
		m.fail("%s: %v", c.request, c.err)
	}
}

func enterAppend(m *model, c *call) {
	if c.err != nil {
		m.judgeUploadError(c)
		return
	}
	if size := c.result.(images.Upload).Size; size != c.to {
		m.fail("%s: %d bytes", c.request, size)
	}
	c.session.acked = max(c.session.acked, c.to)
}

func enterAskUpload(m *model, c *call) {
	if c.err != nil {
		m.judgeUploadError(c)
		return
	}
	u := c.result.(images.Upload)
	m.judgeUpload(c, u.Size, u.Digest != "")
}

func enterFinish(m *model, c *call) {
	enterBlobWritten(m, c)
	if c.err != nil {
		m.judgeUploadError(c)
	}
	if errors.Is(c.err, images.ErrUploadUnknown) { // the upload was canceled, or its blob has been deleted
		s := c.session
		m.judged = append(m.judged, func() string {
			gone := m.collected(c, s.repo, s.layer.digest) || m.begunBefore(c, func(o *call) bool {
				return o.kind == cancelUpload && o.session == s || o.kind == deleteBlob && o.repo == s.repo && o.layer == s.layer
			})
			if !gone {
				return fmt.Sprintf("%s: %v, although the blob is here", c.request, c.err)
			}
			return ""
		})
	}
}

func enterCancel(m *model, c *call) {
	if c.err != nil {
		m.judgeUploadError(c)
	}
}
