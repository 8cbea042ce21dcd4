package web

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"net/url"
	"strconv"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// note says on the next page what a change did.
type note struct {
	Text string
	// Undo is the form that undoes it, at UndoPath below /ui/; nil: there is none.
	Undo     url.Values
	UndoPath string
}

// The values of the parameter "done".
const (
	doneDeleted  = "deleted"
	doneRestored = "restored"
	doneMoved    = "moved"
	doneRevoked  = "revoked"
)

// maxNote bounds the query of a note in bytes, which proxies must accept in an address.
const maxNote = 6000

// redirect sends the browser to a page, with a note. The note is signed: with a link of
// their own, others could have people undo what nobody did.
func (h *Handler) redirect(ctx context.Context, path string, q url.Values) *page {
	seal, err := h.seal(ctx, q)
	if err != nil {
		h.opt.Logger.Warn("a page cannot say what was changed", "error", err)
		return &page{redirect: path}
	}
	q.Set("seal", seal)
	return &page{redirect: path + "?" + q.Encode()}
}

func (h *Handler) seal(ctx context.Context, q url.Values) (string, error) {
	secret, err := h.opt.Images.SharedSecret(ctx) // the next page may come from another registry
	if err != nil {
		return "", err
	}
	mac := hmac.New(sha256.New, secret)
	_, _ = mac.Write([]byte("a note on a page: " + q.Encode()))
	return base64.RawURLEncoding.EncodeToString(mac.Sum(nil)), nil
}

// note reads the note that redirect has written; an empty one if there is none.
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
	case doneRevoked:
		n.Text = "The token was revoked."
	case doneMoved:
		n.Text = q.Get("tag") + " points to " + short(q.Get("now")) + " now."
		n.Undo, n.UndoPath = form("tag", "version", "now"), "undelete"
	case doneRestored:
		n.Text = "Restored."
		if q.Get("kept") != "" {
			n.Text = "Restored, except for tags that have been set again since."
		}
		if len(q["tag"])+len(q["untag"])+len(q["digest"]) > 0 {
			n.Undo, n.UndoPath = form("tag", "untag", "digest"), "delete"
		}
	case doneDeleted:
		switch count := len(q["tag"]) + len(q["digest"]); {
		case count == 0:
			n.Text = "It had been deleted already."
			return n
		case count == 1 && len(q["tag"]) == 1:
			n.Text = "Deleted " + q.Get("tag") + "."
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

// restored says on a page what came back, except for kept tags, and offers to delete it
// again.
func (h *Handler) restored(r *request, path, repository string, what []images.Undeleted, kept bool) *page {
	query, err := h.undoRestore(r.Context(), repository, what)
	if err != nil { // somebody has deleted it again
		h.opt.Logger.Info("a restoration cannot be undone", "repository", repository, "error", err)
	}
	if len(query.Encode()) > maxNote {
		query = nil
	}
	if query == nil {
		query = make(url.Values)
	}
	query.Set("done", doneRestored)
	query.Set("repository", repository)
	if kept {
		query.Set("kept", "1")
	}
	return h.redirect(r.Context(), path, query)
}

// undoRestore returns the form that deletes again what was restored; nil if that is too
// much for a note. Tags that are pushed until then stay.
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
			if images.AttachedTo(name) != "" { // it goes with its image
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
			} else { // the image was there without the tag
				undo.Add("untag", name+"@"+string(tag.Digest))
			}
		}
		if n := len(one.Manifests); !tagged && n > 0 {
			undo.Add("digest", string(one.Manifests[n-1])) // after its parts
		}
	}
	return undo, nil
}
