package web

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"net/url"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// note is a flash message that confirms a change. It appears on the page to which the browser is
// redirected after the change.
type note struct {
	Text    string
	IsError bool
	// Undo holds the form values that revert the change, or is nil if no undo is offered. The
	// "Undo" button posts them to UndoPath, which is relative to /ui/.
	Undo     url.Values
	UndoPath string
}

// These are the values of the query parameter "done", which says what kind of change a flash
// message confirms.
const (
	doneDeleted  = "deleted"
	doneRestored = "restored"
	doneMoved    = "moved"
	doneRevoked  = "revoked"
	doneCleaned  = "cleaned"
	doneMessage  = "message" // the parameter "text" holds the whole message
	doneFailure  = "failure" // like doneMessage, but shown as an error
)

// maxNote is the maximum length in bytes of the query string that carries a flash message, so that
// proxies accept the URL.
const maxNote = 6000

// redirect sends the browser to a page, with the flash message q in the query string. The message
// is signed with an HMAC, because a forged link could otherwise trick a user into pressing "Undo".
func (h *Handler) redirect(ctx context.Context, path string, q url.Values) *route.Page {
	seal, err := h.seal(ctx, q)
	if err != nil {
		h.opt.Logger.Warn("cannot sign the message about a change", "error", err)
		return &route.Page{Redirect: path}
	}
	q.Set("seal", seal)
	return &route.Page{Redirect: path + "?" + q.Encode()}
}

func (h *Handler) seal(ctx context.Context, q url.Values) (string, error) {
	// Sign with the secret that all registry processes share, because another process may serve the
	// next page and must then verify the signature.
	secret, err := h.opt.Images.SharedSecret(ctx)
	if err != nil {
		return "", err
	}
	mac := hmac.New(sha256.New, secret)
	_, _ = mac.Write([]byte("a note on a page: " + q.Encode()))
	return base64.RawURLEncoding.EncodeToString(mac.Sum(nil)), nil
}

// note verifies and decodes the flash message that Handler.redirect put into a query string. The
// result is empty if the query has no validly signed message.
func (h *Handler) note(ctx context.Context, q url.Values) (n note) {
	seal := q.Get("seal")
	if seal == "" {
		return n
	}
	q.Del("seal")
	if want, err := h.seal(ctx, q); err != nil || !hmac.Equal([]byte(seal), []byte(want)) {
		return n
	}
	form := func(fields ...string) url.Values {
		undo := url.Values{"repository": q["repository"]}
		for _, f := range fields {
			undo[f] = q[f]
		}
		return undo
	}
	switch q.Get("done") {
	case doneMessage, doneFailure:
		n.Text = q.Get("text")
		n.IsError = q.Get("done") == doneFailure
	case doneCleaned:
		if _, err := h.opt.Images.Manifest(ctx, q.Get("repository"), digest.Digest(q.Get("digest"))); err == nil {
			return n // The browser has gone back after "Undo".
		}
		n.Text = q.Get("text")
		n.Undo, n.UndoPath = form("cleanup"), "untagged/restore"
	case doneRevoked:
		n.Text = "The token was revoked."
	case doneMoved:
		n.Text = q.Get("tag") + " points to " + display.Short(q.Get("now")) + " now."
		n.Undo, n.UndoPath = form("tag", "version", "now"), "undelete"
	case doneRestored:
		n.Text = "Restored."
		if q.Get("kept") != "" {
			n.Text = "Restored, except for tags that have been set again since."
		}
		if blocked := q["blocked"]; len(blocked) > 0 && images.CheckDigest(digest.Digest(blocked[0])) == nil {
			n.Text += " Blocked images were skipped, such as " + blocked[0] + "."
		}
		if q.Get("expires") != "" {
			n.Text += " A retention rule matches, and may delete the tags again."
		}
		if len(q["tag"])+len(q["untag"])+len(q["digest"]) > 0 {
			n.Undo, n.UndoPath = form("tag", "untag", "digest"), "delete"
		}
	case doneDeleted:
		if h.isUndone(ctx, q) {
			return n
		}
		switch count := len(q["tag"]) + len(q["digest"]); {
		case count == 0:
			n.Text = "It had been deleted already."
			return n
		case count == 1 && len(q["tag"]) == 1:
			tag, _, _ := strings.Cut(q.Get("tag"), "@")
			n.Text = "Deleted " + tag + "."
		case count == len(q["tag"]):
			n.Text = "Deleted " + many(count, "tag") + "."
		default:
			n.Text = "Deleted " + many(count, "image") + "."
		}
		if left, err := strconv.Atoi(q.Get("left")); err == nil && left > 0 {
			n.Text += " " + many(left, "image") + " could not be deleted: try again in a moment."
		}
		n.Undo, n.UndoPath = form("tag", "digest"), "undelete"
	}
	return n
}

// isUndone reports whether all tags of a deletion have their images again, as they do when a
// browser goes back after "Undo".
func (h *Handler) isUndone(ctx context.Context, deletion url.Values) bool {
	for _, pinned := range deletion["tag"] {
		name, short, _ := strings.Cut(pinned, "@")
		t, err := h.opt.Images.Tag(ctx, deletion.Get("repository"), name)
		if err != nil || display.Short(t.Digest) != short { // Without proof, the message stays.
			return false
		}
	}
	return deletion.Has("tag") && !deletion.Has("digest")
}

// restored redirects to a page that confirms a restore and offers to undo it.
func (h *Handler) restored(r *route.Request, path, repository string, results []images.Undeleted, tagsSkipped bool) *route.Page {
	query, err := h.undoRestore(r.Context(), repository, results)
	if err != nil {
		// Building the undo failed, for example because a tag was deleted again right after the
		// restore. Confirm the restore anyway, but without offering to undo it.
		h.opt.Logger.Info("cannot offer to undo a restore", "repository", repository, "error", err)
	}
	if len(query.Encode()) > maxNote {
		query = nil
	}
	if query == nil {
		query = make(url.Values)
	}
	query.Set("done", doneRestored)
	query.Set("repository", repository)
	if tagsSkipped {
		query.Set("kept", "1")
	}
	var tags []string
	for _, one := range results {
		tags = append(tags, one.Tags...)
		if len(one.Blocked) > 0 {
			query.Set("blocked", string(one.Blocked[0]))
		}
	}
	if len(h.opt.Commands.MayExpire(r.Context(), repository, tags)) > 0 {
		query.Set("expires", "1")
	}
	return h.redirect(r.Context(), path, query)
}

// undoRestore returns the form values for an "Undo" button that deletes the restored images again.
// It returns nil if the form would be too large. The form names each tag as TAG@DIGEST, so that the
// button does not delete a different image if the tag has been pushed again in the meantime.
func (h *Handler) undoRestore(ctx context.Context, repository string, restored []images.Undeleted) (url.Values, error) {
	undo := make(url.Values)
	came := make(map[digest.Digest]bool)
	for _, one := range restored {
		for _, d := range one.Manifests {
			came[d] = true
		}
	}
	for _, one := range restored {
		tagged := false
		for _, name := range one.Tags {
			if images.AttachedTo(name) != "" {
				// Leave out cosign's tags, such as sha256-HEX.sig, because deleting an image
				// deletes these tags too.
				continue
			}
			if len(undo["tag"])+len(undo["untag"]) == maxSelected {
				return nil, nil
			}
			tag, err := h.opt.Images.Tag(ctx, repository, name)
			if err != nil {
				return nil, err
			}
			tagged = true
			if came[tag.Digest] {
				undo.Add("tag", name+"@"+string(tag.Digest))
			} else { // Only the tag was restored.
				undo.Add("untag", name+"@"+string(tag.Digest))
			}
		}
		if n := len(one.Manifests); !tagged && n > 0 {
			// An index is restored after its children, so the last manifest is the top-level one,
			// which the undo must delete.
			undo.Add("digest", string(one.Manifests[n-1]))
		}
	}
	return undo, nil
}

// confirmed returns the response to a successful action. A JSON client gets the result, and a
// browser is sent to a page that shows the message.
func (h *Handler) confirmed(r *route.Request, path, message string, result any) *route.Page {
	if r.WantsJSON() {
		return &route.Page{Template: route.JSONOnly, View: result}
	}
	return h.redirect(r.Context(), path, url.Values{"done": {doneMessage}, "text": {message}})
}

// confirm is Handler.confirmed for an operation.
func confirm[Result any](h *Handler, r *route.Request, path, message string, result Result) *route.Reply[Result] {
	return &route.Reply[Result]{Result: result, Page: h.confirmed(r, path, message, result)}
}

// withWarnings joins a confirmation and as many warnings as fit into a flash message. Each warning
// after the first gets its own sentence. A warning may begin with a name, so it is not capitalized.
func withWarnings(message string, warnings []string) string {
	separator := "; "
	for i, warning := range warnings {
		if len(url.QueryEscape(message+warning)) > maxNote/2 {
			return message + "; and " + many(len(warnings)-i, "more warning") + "."
		}
		message += separator + warning
		separator = ". Also, "
	}
	return message + "."
}
