package web

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/base/apicode"
	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// Deletion describes the effect that a deletion would have.
type Deletion struct {
	Repository string         `json:"repository"`
	Images     []DeletedEntry `json:"images"`
	// The end of the restore period.
	Until time.Time `json:"until"`
	// An image may be running, so the deletion needs yes.
	NeedsYes bool `json:"needs_yes,omitempty"`
}

// DeletedEntry describes a selected tag or image.
//
// It describes what a deletion would do to one selected tag or image.
type DeletedEntry struct {
	Tag    string        `json:"tag,omitempty"`
	Digest digest.Digest `json:"digest"`
	// MovedFrom is the tag's image on the page from which a browser has come, if that is another.
	MovedFrom digest.Digest `json:"-"`
	Tags      []string      `json:"tags,omitempty"` // all tags that would be deleted
	// The tag or index that would keep the image.
	Stays string `json:"stays,omitempty"`
	// Whether the tag was selected with untag, so that its image stays.
	TagOnly bool     `json:"tag_only,omitempty"`
	Refused string   `json:"refused,omitempty"` // why it cannot be deleted
	Running []string `json:"running,omitempty"` // the environments that run what would be deleted
}

// DeleteResult describes the outcome of a deletion.
type DeleteResult struct {
	Repository string `json:"repository"`
	// The selected tags that were deleted.
	Tags    []string `json:"tags"`
	Digests []string `json:"digests"`           // the selected digests that were deleted
	Missing []string `json:"missing,omitempty"` // the selected tags and digests that did not exist
	// Set if the deletion stopped early, or if nothing existed.
	Error   string       `json:"error,omitempty"`
	Code    apicode.Code `json:"code,omitempty"`
	Left    int          `json:"left,omitempty"`    // the number of selected entries that remain because the deletion stopped
	Running []string     `json:"running,omitempty"` // the environments that run a deleted tag or image
}

// RestoreResult describes the outcome of an undelete.
type RestoreResult struct {
	Repository string          `json:"repository"`
	Tags       []string        `json:"tags"`
	Digests    []digest.Digest `json:"digests"`           // the restored manifests, including platforms and attachments
	Skipped    []string        `json:"skipped,omitempty"` // the selected tags that were not restored, because they exist
	Blocked    []digest.Digest `json:"blocked,omitempty"` // the manifests of a repository that were skipped, because they are blocked
	// The image that a moved tag pointed to before.
	Previous digest.Digest `json:"previous,omitempty"`
}

func newRestoreResult(repository string, restored ...images.Undeleted) *RestoreResult {
	v := &RestoreResult{Repository: repository, Tags: []string{}, Digests: []digest.Digest{}}
	for _, one := range restored {
		v.Tags, v.Digests = append(v.Tags, one.Tags...), append(v.Digests, one.Manifests...)
		v.Blocked = append(v.Blocked, one.Blocked...)
	}
	return v
}

// maxSelected limits the number of images that one request can delete.
const maxSelected = 2 * pageSize

// selection reads the selected tags and images from a form.
func selection(r *route.Request, form url.Values) (repository string, list []images.RemoveImage, err error) {
	repository = form.Get("repository")
	if err := r.CheckChange(access.Delete, repository); err != nil {
		return "", nil, err
	}
	for i, selected := range slices.Concat(form["tag"], form["untag"]) {
		tag, d, pinned := strings.Cut(selected, "@") // In TAG@DIGEST, DIGEST is the image that the tag must still point to.
		if images.CheckTag(tag) != nil || pinned && digest.Digest(d).Validate() != nil {
			return "", nil, route.BadRequest("There is no tag of this name.")
		}
		list = append(list, images.RemoveImage{Repository: repository, Tag: tag, Digest: digest.Digest(d), KeepImage: i >= len(form["tag"])})
	}
	for _, d := range form["digest"] {
		if digest.Digest(d).Validate() != nil {
			return "", nil, route.BadRequest("This is not a digest.")
		}
		list = append(list, images.RemoveImage{Repository: repository, Digest: digest.Digest(d)})
	}
	switch {
	case len(list) == 0:
		return "", nil, route.BadRequest("Nothing is selected. Select at least one tag or digest to delete.")
	case len(list) > maxSelected:
		return "", nil, route.NewProblem(http.StatusBadRequest, "At most "+strconv.Itoa(maxSelected)+" images can be deleted at a time.")
	}
	return repository, list, nil
}

// denied writes a record to the audit log if err is a refusal.
func (h *Handler) denied(r *route.Request, record access.Record, err error) {
	if why, ok := errors.AsType[*route.Problem](err); ok && why.Status == http.StatusForbidden {
		r.AuditDenial(record, why.Message)
	}
}

// confirmDelete runs a deletion as a dry run, and shows the user what the deletion would do.
func (h *Handler) confirmDelete(r *route.Request) (*route.Page, error) {
	form := r.QueryLists("tag", "untag", "digest")
	if !r.WantsJSON() && len(form["tag"]) > 0 { // The checkbox of an image selects all of its tags.
		form["tag"] = strings.Split(strings.Join(form["tag"], ", "), ", ")
	}
	form.Set("repository", r.Query("repository"))
	repository, list, err := selection(r, form)
	if err != nil {
		return nil, err
	}
	v := &Deletion{Repository: repository}
	operator := h.operator(r)
	operator.Consents = true
	if err := operator.WithDryRun(true, func(o imageadmin.Operator) error { return v.preview(r, o, list) }); err != nil {
		return nil, err
	}
	for i, entry := range v.Images {
		list[i].Digest = entry.Digest // The tag may have moved.
	}
	err = h.operator(r).CheckConsent(r.Context(), list)
	v.NeedsYes = errors.Is(err, images.ErrRunning)
	if err != nil && !v.NeedsYes {
		return nil, err
	}
	return &route.Page{Title: "Delete from " + repository, Section: "repositories", Template: "delete.html", View: v, Path: "delete?" + r.URL.RawQuery}, nil
}

// preview deletes the selection with an Operator that discards changes, and describes the outcome.
func (d *Deletion) preview(r *route.Request, dryRun imageadmin.Operator, list []images.RemoveImage) error {
	// If both tags of an image are selected, only the last removal says that the image goes.
	last := make(map[digest.Digest]imageadmin.ImageRemoval)
	for _, one := range list {
		entry := DeletedEntry{Tag: one.Tag, Digest: one.Digest, TagOnly: one.KeepImage}
		done, err := dryRun.RemoveImage(r.Context(), one)
		if errors.Is(err, images.ErrPrecondition) && one.Tag != "" && !r.WantsJSON() {
			entry.MovedFrom = one.Digest
			done, err = dryRun.RemoveImage(r.Context(), images.RemoveImage{Repository: one.Repository, Tag: one.Tag, KeepImage: one.KeepImage})
		}
		if err = cmp.Or(err, done.RunningErr); err == nil {
			entry.Digest = done.Digest
			entry.Tags = done.Tags
			entry.Running = done.Running
			if !one.KeepImage {
				last[done.Digest] = done
				d.Until = *done.Until
			}
		} else if known := r.Explain(err); known.Status < http.StatusInternalServerError {
			entry.Refused = known.Message
		} else {
			return known
		}
		d.Images = append(d.Images, entry)
	}
	for i := range d.Images {
		entry := &d.Images[i]
		if entry.Refused != "" {
			continue
		}
		final := last[entry.Digest]
		entry.Stays = final.NeededBy
		if final.Removed && !entry.TagOnly {
			entry.Running = distinct.Sorted(entry.Running, final.Running)
		}
		entry.Running = r.Viewer.Mask(entry.Running)
	}
	return nil
}

// deleteImages performs a confirmed deletion.
func (h *Handler) deleteImages(r *route.Request) (*route.Page, error) {
	repository, list, err := selection(r, r.PostForm)
	if err != nil {
		return nil, err
	}
	operator := h.operator(r)
	operator.Consents = r.IsSet("yes")
	if err := operator.CheckConsent(r.Context(), list); err != nil {
		return nil, err
	}
	v := &DeleteResult{Repository: repository, Tags: []string{}, Digests: []string{}}
	status := http.StatusOK
	var pinned []string // the deleted tags, with short digests that fit into the flash message
	for i, one := range list {
		done, err := operator.RemoveImage(r.Context(), one)
		if errors.Is(err, images.ErrTagUnknown) || errors.Is(err, images.ErrManifestUnknown) {
			v.Missing = append(v.Missing, cmp.Or(one.Tag, string(one.Digest)))
			continue
		}
		if err != nil && len(v.Tags)+len(v.Digests) > 0 {
			// The earlier images are already deleted, so the response must still list them.
			problem := r.Explain(err)
			status = problem.Status
			v.Error = problem.Message
			v.Left = len(list) - i
			break
		}
		if err != nil {
			return nil, err
		}
		if done.RunningErr != nil {
			h.opt.Logger.Warn("cannot check whether a deleted image runs", "repository", repository, "error", done.RunningErr)
		}
		v.Running = distinct.Sorted(v.Running, done.Running)
		if one.Tag != "" {
			v.Tags = append(v.Tags, one.Tag)
			pinned = append(pinned, one.Tag+"@"+display.Short(done.Digest))
		} else {
			v.Digests = append(v.Digests, string(one.Digest))
		}
	}
	v.Running = r.Viewer.Mask(v.Running)
	if len(v.Missing) == len(list) {
		status, v.Error = http.StatusNotFound, "None of the selected tags and images exists."
	}

	next := "deleted"
	if tags, err := h.opt.Images.TagList(r.Context(), repository); err == nil && len(tags) > 0 {
		next = link("repository/", repository)
	}
	note := url.Values{"done": {doneDeleted}, "repository": {repository}, "tag": pinned, "digest": v.Digests}
	if v.Left > 0 {
		note.Set("left", strconv.Itoa(v.Left))
	}
	p := h.redirect(r.Context(), next, note).WithResult(v)
	p.Status = status
	if v.Error != "" {
		v.Code = apicode.ForStatus(status)
	}
	return p, nil
}

// HasDeletable reports whether at least one entry can be deleted.
func (d *Deletion) HasDeletable() bool {
	return slices.ContainsFunc(d.Images, func(e DeletedEntry) bool { return e.Refused == "" })
}

// undelete restores a tag, an image, or a whole repository, or moves a tag back.
func (h *Handler) undelete(r *route.Request) (*route.Page, error) {
	repository := r.PostForm.Get("repository")
	if err := r.CheckChange(access.ActionUndelete, repository); err != nil {
		return nil, err
	}
	if r.PostForm.Get("version") != "" {
		if len(r.PostForm["tag"]) != 1 || r.PostForm.Has("digest") {
			return nil, route.BadRequest(`The parameter "version" requires exactly one tag and no digest.`)
		}
		return h.move(r, repository)
	}
	if r.PostForm.Has("now") {
		return nil, route.BadRequest(`The parameter "now" requires "version".`)
	}
	requests, err := h.restoration(r.Context(), repository, r.PostForm)
	if err != nil {
		return nil, err
	}
	var restored []images.Undeleted
	var tags, skipped []string
	var nothing error
	for _, request := range requests {
		got, err := h.operator(r).Restore(r.Context(), request)
		if errors.Is(err, images.ErrNotDeleted) {
			// There is nothing to restore, because an earlier iteration of this loop has already
			// restored the image, or because the image was pushed again.
			nothing = err
			if request.Tag != "" && !slices.Contains(tags, request.Tag) {
				skipped = append(skipped, request.Tag)
			}
			continue
		}
		if err != nil {
			return nil, err
		}
		restored = append(restored, got)
		tags = append(tags, got.Tags...)
	}
	if len(restored) == 0 {
		return nil, nothing
	}
	target := link("repository/", repository)
	if one := requests[0]; len(requests) == 1 && (one.Tag != "" || one.Digest != "") {
		target = imagePath(repository, one.Tag, one.Digest)
	}
	result := newRestoreResult(repository, restored...)
	result.Skipped = skipped
	return h.restored(r, target, repository, restored, len(skipped) > 0).WithResult(result), nil
}

// maxRestored exceeds maxSelected, because one row of the page Deleted has all tags of its image.
const maxRestored = 2000

// restoration returns the images and tags that a form selects for restoring. A form that selects no
// image and no tag restores the entire repository.
func (h *Handler) restoration(ctx context.Context, repository string, form url.Values) (list []images.Undelete, err error) {
	if len(form["digest"])+len(form["tag"]) > maxRestored {
		return nil, route.BadRequest(`At most %d tags can be restored at a time. For more, use the command "undelete".`, maxRestored)
	}
	for _, d := range form["digest"] {
		list = append(list, images.Undelete{Repository: repository, Digest: digest.Digest(d)})
	}
	for _, selected := range form["tag"] {
		tag, version, isPinned := strings.Cut(selected, "@") // In TAG@DIGEST, DIGEST is the image that the tag gets back.
		one := images.Undelete{Repository: repository, Tag: tag, IfDeleted: true}
		if isPinned {
			if one.Digest, err = h.earlierImage(ctx, repository, tag, version); err != nil {
				return nil, err
			}
		}
		list = append(list, one)
	}
	if len(list) == 0 {
		list = []images.Undelete{{Repository: repository}}
	}
	return list, nil
}

// earlierImage returns the image in a tag's history that has a full or a short digest.
func (h *Handler) earlierImage(ctx context.Context, repository, tag, version string) (digest.Digest, error) {
	history, err := h.opt.Images.History(ctx, repository, tag)
	if err != nil {
		return "", err
	}
	for _, v := range history {
		if v.Digest != "" && (version == string(v.Digest) || version == display.Short(v.Digest)) {
			return v.Digest, nil
		}
	}
	return "", route.NewProblem(http.StatusConflict, "The history of "+tag+" does not have this image.")
}

// operator returns the Operator that acts for the viewer.
func (h *Handler) operator(r *route.Request) imageadmin.Operator {
	o := h.opt.Commands
	o.By = images.Author(r.Viewer.Name)
	o.Visible = r.Viewer.MayPull
	o.IsAdmin = r.Viewer.Admin
	o.Audit = func(action string, image images.ImageRef, err error) {
		r.Audit(access.ImageRecord(action, image).WithOutcome(err))
		h.reports.DeletionsChanged(image.Repository) // Even a failed change may be partly done.
	}
	return o
}
