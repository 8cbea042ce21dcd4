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
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// Deletion is the confirmation page for a deletion.
type Deletion struct {
	Repository string         `json:"repository"`
	Images     []DeletedEntry `json:"images"`
	// Until is the time until which the images could be restored if they were deleted now.
	Until time.Time `json:"until"`
}

// DeletedEntry describes what a deletion would do to one selected tag or image.
type DeletedEntry struct {
	Tag    string        `json:"tag,omitempty"`
	Digest digest.Digest `json:"digest"`
	// Tags are all tags that will be deleted.
	Tags []string `json:"tags,omitempty"`
	// Stays names another tag or an index that still refers to the image, and so keeps the image
	// from being deleted. It is "" if nothing keeps the image.
	Stays string `json:"stays,omitempty"`
	// TagOnly is true if the request asks to delete only the tag, and to keep the image.
	TagOnly bool `json:"tag_only,omitempty"`
	// Refused is the reason why the tag or image cannot be deleted, or "".
	Refused string `json:"refused,omitempty"`
	// Running lists the environments in which the tag or image is running.
	Running []string `json:"running,omitempty"`
}

// DeleteResult is the response to a deletion.
type DeleteResult struct {
	Repository string `json:"repository"`
	// Tags and Digests are the selected tags and images that were deleted. Missing lists the
	// selected ones that did not exist.
	Tags    []string `json:"tags"`
	Digests []string `json:"digests"`
	Missing []string `json:"missing,omitempty"`
	// Error is set if the deletion stopped early, or if none of the selected tags and images
	// existed. Left is the number of selected tags and images that remain after an early stop.
	Error string       `json:"error,omitempty"`
	Code  apicode.Code `json:"code,omitempty"`
	Left  int          `json:"left,omitempty"`
	// Running lists the environments in which the deleted tags and images are running.
	Running []string `json:"running,omitempty"`
}

// RestoreResult is the response to an undelete.
type RestoreResult struct {
	Repository string          `json:"repository"`
	Tags       []string        `json:"tags"`
	Digests    []digest.Digest `json:"digests"` // all restored manifests, including referrers and the children of indexes
	// Skipped are the selected tags that were not restored, because a tag of that name exists.
	Skipped []string `json:"skipped,omitempty"`
	// Previous is set if the request has moved a tag back to an earlier image. It is the digest
	// that the tag pointed to before the request.
	Previous digest.Digest `json:"previous,omitempty"`
}

func newRestoreResult(repository string, restored ...images.Undeleted) *RestoreResult {
	v := &RestoreResult{Repository: repository, Tags: []string{}, Digests: []digest.Digest{}}
	for _, one := range restored {
		v.Tags, v.Digests = append(v.Tags, one.Tags...), append(v.Digests, one.Manifests...)
	}
	return v
}

// maxSelected limits the number of images that one request can delete.
const maxSelected = 2 * pageSize

// removal is one tag or image that the user has selected for deletion.
type removal struct {
	images.RemoveImage
	keepImage bool // delete only the tag
}

// selection reads the selected tags and images from a form.
func selection(r *route.Request, form url.Values) (repository string, list []removal, err error) {
	repository = form.Get("repository")
	if images.CheckRepository(repository) != nil || !r.Viewer.MayPull(repository) {
		return "", nil, route.NotFound("There is no repository of this name, or you may not see it.")
	}
	if !r.Viewer.MayDelete(repository) {
		return "", nil, route.Forbidden(r, "delete from "+repository)
	}
	for i, selected := range slices.Concat(form["tag"], form["untag"]) {
		tag, d, pinned := strings.Cut(selected, "@") // In TAG@DIGEST, DIGEST is the image that the tag must still point to.
		if images.CheckTag(tag) != nil || pinned && digest.Digest(d).Validate() != nil {
			return "", nil, route.BadRequest("There is no tag of this name.")
		}
		list = append(list, removal{images.RemoveImage{Repository: repository, Tag: tag, Digest: digest.Digest(d), By: images.Author(r.Viewer.Name)}, i >= len(form["tag"])})
	}
	for _, d := range form["digest"] {
		if digest.Digest(d).Validate() != nil {
			return "", nil, route.BadRequest("This is not a digest.")
		}
		list = append(list, removal{images.RemoveImage{Repository: repository, Digest: digest.Digest(d), By: images.Author(r.Viewer.Name)}, false})
	}
	switch {
	case len(list) == 0:
		return "", nil, route.BadRequest("Nothing is selected. Select at least one tag or digest to delete.")
	case len(list) > maxSelected:
		return "", nil, route.NewProblem(http.StatusBadRequest, "At most "+strconv.Itoa(maxSelected)+" images can be deleted at a time.")
	}
	return repository, list, nil
}

// denied records a refused action in the audit log.
func (h *Handler) denied(r *route.Request, action string, err error) {
	var why *route.Problem
	if errors.As(err, &why) && why.Status == http.StatusForbidden {
		r.Audit(route.Change{Action: action, User: r.Viewer.Name, Repository: r.PostForm.Get("repository"), Denied: why.Message})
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
	if err := h.opt.Images.WithScratch(func(scratch *images.Store) error { return h.previewDeletion(r, scratch, list, v) }); err != nil {
		return nil, err
	}
	return &route.Page{Title: "Delete from " + repository, Section: "repositories", Template: "delete.html", View: v}, nil
}

// previewDeletion simulates the deletion of the selected tags and images, and describes the outcome
// in v. It performs the deletion on scratch, which reads from the real store but discards all
// changes.
func (h *Handler) previewDeletion(r *route.Request, scratch *images.Store, list []removal, v *Deletion) error {
	finalUsers := make(map[digest.Digest]string)
	for _, one := range list {
		entry := DeletedEntry{Tag: one.Tag, Digest: one.Digest, TagOnly: one.keepImage}
		if done, err := one.apply(r.Context(), scratch); err == nil {
			entry.Digest, entry.Tags = done.Digest, done.Tags
			if !one.keepImage {
				finalUsers[done.Digest], v.Until = done.User, done.Until
			}
		} else if known := r.Explain(err); known.Status < http.StatusInternalServerError {
			entry.Refused = known.Message
		} else {
			return known
		}
		v.Images = append(v.Images, entry)
	}
	environments, err := running.Read(r.Context(), scratch)
	if err != nil {
		return err
	}
	for i := range v.Images {
		entry := &v.Images[i]
		if entry.Refused != "" {
			continue
		}
		// Use the result of the last deletion that concerned this image, which may be a later
		// entry's. For example, if both tags of an image are selected, only the second deletion
		// reports that nothing keeps the image.
		entry.Stays = finalUsers[entry.Digest]
		deleted := entry.Digest
		if entry.TagOnly || entry.Stays != "" {
			deleted = ""
		}
		if entry.Running, err = environments.Affected(r.Context(), v.Repository, entry.Tags, deleted); err != nil {
			return err
		}
		entry.Running = r.Viewer.Mask(entry.Running)
	}
	return nil
}

// affected returns the environments that run what a deletion has just removed.
func (h *Handler) affected(r *route.Request, one removal, done images.RemovedImage) (environments []string) {
	if one.keepImage || done.User != "" {
		done.Digest = ""
	}
	list, err := h.opt.ReadRunning(r.Context())
	if err == nil {
		environments, err = list.Affected(r.Context(), one.Repository, done.Tags, done.Digest)
	}
	if err != nil {
		h.opt.Logger.Warn("cannot check whether a deleted image runs", "repository", one.Repository, "error", err)
	}
	return environments
}

// deleteImages performs a confirmed deletion.
func (h *Handler) deleteImages(r *route.Request) (*route.Page, error) {
	repository, list, err := selection(r, r.PostForm)
	if err != nil {
		h.denied(r, access.Delete, err)
		return nil, err
	}
	v := &DeleteResult{Repository: repository, Tags: []string{}, Digests: []string{}}
	status := http.StatusOK
	for i, one := range list {
		done, err := one.apply(r.Context(), h.opt.Images)
		if errors.Is(err, images.ErrTagUnknown) || errors.Is(err, images.ErrManifestUnknown) {
			v.Missing = append(v.Missing, cmp.Or(one.Tag, string(one.Digest)))
			continue
		}
		if err != nil && len(v.Tags)+len(v.Digests) > 0 {
			// Log the error instead of returning it. The earlier images in the selection are
			// already deleted, so the response must still list them.
			h.opt.Logger.Error("not all selected images could be deleted", "repository", repository, "tag", one.Tag, "error", err)
			problem := r.Explain(err)
			status = problem.Status
			v.Error = problem.Message
			v.Left = len(list) - i
			break
		}
		if err != nil {
			return nil, err
		}
		r.Audit(route.Change{Action: access.Delete, User: r.Viewer.Name, Repository: repository, Tag: one.Tag, Digest: one.Digest})
		v.Running = append(v.Running, h.affected(r, one, done)...)
		if one.Tag != "" {
			v.Tags = append(v.Tags, one.Tag)
		} else {
			v.Digests = append(v.Digests, string(one.Digest))
		}
	}
	slices.Sort(v.Running)
	v.Running = r.Viewer.Mask(slices.Compact(v.Running))
	if len(v.Missing) == len(list) {
		status, v.Error = http.StatusNotFound, "None of the selected tags and images exists."
	}
	h.Changed(repository)
	h.reports.DeletionsChanged()

	next := "deleted"
	if tags, err := h.opt.Images.TagList(r.Context(), repository); err == nil && len(tags) > 0 {
		next = link("repository/", repository)
	}
	note := url.Values{"done": {doneDeleted}, "repository": {repository}, "tag": v.Tags, "digest": v.Digests}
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

// apply deletes one selected tag or image.
func (one removal) apply(ctx context.Context, store Images) (images.RemovedImage, error) {
	if !one.keepImage {
		return store.RemoveImage(ctx, one.RemoveImage)
	}
	t, err := store.Tag(ctx, one.Repository, one.Tag)
	if err != nil {
		return images.RemovedImage{}, err
	}
	var only []digest.Digest
	if one.Digest != "" {
		only = append(only, one.Digest)
	}
	return images.RemovedImage{Digest: t.Digest, Tags: []string{one.Tag}}, store.DeleteTag(ctx, one.Repository, one.Tag, one.By, only...)
}

// HasDeletable reports whether at least one entry can be deleted.
func (d *Deletion) HasDeletable() bool {
	return slices.ContainsFunc(d.Images, func(e DeletedEntry) bool { return e.Refused == "" })
}

// checkRestore returns an error unless the viewer may restore images of a repository.
func checkRestore(r *route.Request, repository string) error {
	if images.CheckRepository(repository) != nil || !r.Viewer.MayPull(repository) {
		return route.NotFound("There is no repository of this name, or you may not see it.")
	}
	if !r.Viewer.MayRestore(repository) {
		return route.Forbidden(r, "restore images of "+repository)
	}
	return nil
}

// undelete restores a tag, an image, or a whole repository, or moves a tag back.
func (h *Handler) undelete(r *route.Request) (*route.Page, error) {
	repository := r.PostForm.Get("repository")
	if err := checkRestore(r, repository); err != nil {
		h.denied(r, "undelete", err)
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
	requests, err := restoration(repository, r.PostForm)
	if err != nil {
		return nil, err
	}
	defer h.reports.DeletionsChanged() // Invalidate the cache even after a failure, because some images may be restored.
	defer h.Changed(repository)
	var restored []images.Undeleted
	var tags, skipped []string
	var nothing error
	for _, request := range requests {
		request.By = images.Author(r.Viewer.Name)
		got, err := h.opt.Images.Undelete(r.Context(), request)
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
		r.Audit(route.Change{Action: "undelete", User: r.Viewer.Name, Repository: repository, Tag: request.Tag, Digest: request.Digest})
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

// restoration returns the images and tags that a form selects for restoring. A form that selects no
// image and no tag restores the entire repository.
func restoration(repository string, form url.Values) (list []images.Undelete, err error) {
	for _, d := range form["digest"] {
		list = append(list, images.Undelete{Repository: repository, Digest: digest.Digest(d)})
	}
	for _, tag := range form["tag"] {
		list = append(list, images.Undelete{Repository: repository, Tag: tag, IfDeleted: true})
	}
	if len(list) > maxSelected {
		return nil, route.NewProblem(http.StatusBadRequest, "At most "+strconv.Itoa(maxSelected)+" tags can be restored at a time.")
	}
	if len(list) == 0 {
		list = []images.Undelete{{Repository: repository}}
	}
	return list, nil
}

// operator returns the Operator that acts for the viewer.
func (h *Handler) operator(r *route.Request) imageadmin.Operator {
	o := h.opt.Commands
	o.By = images.Author(r.Viewer.Name)
	o.Visible = r.Viewer.MayPull
	o.Audit = func(action string, image images.ImageRef, failed bool) {
		change := route.Change{Action: action, User: r.Viewer.Name, Repository: image.Repository, Tag: image.Tag, Digest: image.Digest}
		if failed {
			change.Failure = "failed"
		}
		r.Audit(change)
		h.Changed(image.Repository)
		h.reports.DeletionsChanged()
		h.reports.Space.Changed()
		h.reports.Quotas.Changed()
	}
	return o
}
