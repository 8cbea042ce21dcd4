package web

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/copier"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// maxConcurrentCopies limits the memory for the manifests of running copies.
const maxConcurrentCopies = 4

func (h *Handler) addCopyRoutes() {
	h.router.Page("GET /ui/copy", h.copyForm)
	route.Handle(h.router, ops.Copy, func(r *route.Request, request ops.CopyRequest) (*route.Reply[ops.Copied], error) {
		r.ExtendTimeout(copier.Timeout + route.Timeout)
		if request.Batch != nil {
			page, err := h.continueBatch(r, request)
			return &route.Reply[ops.Copied]{Page: page}, err
		}
		source, destination, err := h.checkCopy(r, request)
		if err != nil {
			return nil, err
		}
		one := copier.Request{Source: source, Destination: destination, DryRun: request.DryRun, IfAccepted: request.IfAccepted}
		if request.Replaces != "" {
			one.Replaces = new(digest.Digest(request.Replaces))
		}
		copied, err := h.copyImage(r, one)
		reply := &route.Reply[ops.Copied]{Result: copied}
		if copied.Waiting != "" {
			reply.Status = http.StatusAccepted
		}
		return reply, err
	})
}

// checkCopy parses the names of a request, and checks the viewer's permissions. The API checks them
// again, but its refusals would reveal a hidden source, and it does not know the pages' limits.
func (h *Handler) checkCopy(r *route.Request, request ops.CopyRequest) (source, destination images.ImageRef, err error) {
	if source, err = imageadmin.ParseReference(request.Source); err != nil {
		return source, destination, route.BadRequest("The source is invalid: %v.", err)
	}
	destination, parseErr := imageadmin.ParseReference(strings.TrimSpace(request.Destination))
	if err := h.checkSource(r, source.Repository); err != nil {
		return source, destination, err
	}
	isPage := request.Batch != nil
	warning, isOwnHost := h.warnOfHost(r, destination.Repository)
	switch {
	case parseErr != nil || destination.Digest != "":
		err = route.BadRequest("Write the destination as REPOSITORY or REPOSITORY:TAG, with a repository in lower case, and without the registry's address.")
	case isOwnHost:
		err = route.BadRequest("%s", asSentence(warning))
	case r.Viewer.May(access.Push, destination.Repository):
	case r.Viewer.IsVisitor():
		err = route.ErrNoLogin
	default:
		reason := fmt.Sprintf("You may not copy images to %s, because you lack the permission push there.", destination.Repository)
		if warning != "" {
			reason += " " + asSentence(warning)
		}
		err = r.Deny(access.Record{Action: access.Push, Repository: destination.Repository}, reason)
		if isPage { // After a 403, the form would forget the mistyped name, and the selection.
			err = route.BadRequest("%s", reason)
		}
	}
	return source, destination, route.InField("destination", err)
}

// warnOfHost returns a warning if a destination looks as if it began with a registry's host name,
// as it would for other tools. Such a name is valid, because a repository's name can have dots.
func (h *Handler) warnOfHost(r *route.Request, repository string) (warning string, isOwnHost bool) {
	first, rest, _ := strings.Cut(repository, "/")
	if !strings.Contains(first, ".") {
		return "", false
	}
	isFirst := func(address string) bool {
		host, _, _ := strings.Cut(address, ":")
		return strings.EqualFold(host, first)
	}
	isOwnHost = isFirst(r.Host) || slices.ContainsFunc(h.opt.Running.Hosts, isFirst)
	if isOwnHost && rest != "" {
		return fmt.Sprintf("the destination begins with this registry's address, which becomes a part of the repository's name; write %s instead", rest), true
	}
	return fmt.Sprintf("the copy stays in this registry, with %s as a part of the repository's name; ORAS copies between registries", first), false
}

// checkSource fails unless the viewer may copy images from a repository.
func (h *Handler) checkSource(r *route.Request, repository string) error {
	switch {
	case images.CheckRepository(repository) != nil:
		return route.ErrHidden
	case !r.Viewer.MayPull(repository):
		if r.Viewer.IsVisitor() {
			return route.ErrNoLogin
		}
		r.AuditDenial(access.Record{Action: access.Pull, Repository: repository}, access.ReasonNoRule)
		return route.ErrHidden
	case r.Viewer.Why != "":
		return route.NewProblem(http.StatusForbidden, r.Viewer.Why)
	case isCached(h.opt.Mirror.Cache, repository):
		return route.NewProblem(http.StatusConflict, repository+` is in the cache, which may lack some of its platforms. Copy it with ORAS: "oras copy --recursive".`)
	}
	return nil
}

// isCached reports whether a repository belongs to the pull-through cache, which may be nil.
func isCached(cache mirror.Cache, repository string) bool {
	if cache == nil {
		return false
	}
	_, err := cache.Mirrored(repository)
	return err == nil
}

var errCopyToSource = route.InField("destination", route.BadRequest("The destination is the source. Name another repository or tag."))

// copyImage copies one image, whose names checkCopy has returned.
func (h *Handler) copyImage(r *route.Request, request copier.Request) (_ ops.Copied, err error) {
	from, to := &request.Source, &request.Destination
	to.Tag = cmp.Or(to.Tag, from.Tag)
	switch {
	case from.Tag == "" && from.Digest == "":
		return ops.Copied{}, route.BadRequest("The source needs a tag or a digest.")
	case from.Repository == to.Repository && from.Tag == to.Tag:
		return ops.Copied{}, errCopyToSource
	}
	from.Digest, err = h.operator(r).ExpandDigest(r.Context(), *from)
	if imageadmin.KindOf(err) == imageadmin.Invalid {
		err = route.BadRequest("%v", err)
	}
	if err != nil {
		return ops.Copied{}, err
	}
	if images.AttachedTo(to.Tag) != "" {
		if from.Digest, err = h.imageForDigestTag(r, *from, to.Tag); err != nil {
			return ops.Copied{}, err
		}
	}
	copied, err := route.WithSemaphore(r.Context(), h.copies, 1, func() (ops.Copied, error) { return h.opt.Copier.Copy(asCaller(r), request) })
	if refusal, ok := errors.AsType[*images.PolicyError](err); ok && !request.DryRun {
		r.AuditDenial(access.ImageRecord(access.Push, *to), refusal.Message)
	}
	if err != nil {
		return ops.Copied{}, explainCopyError(err)
	}
	copied.Published = h.wouldPublish(r.Viewer, from.Repository, to.Repository)
	copied.Immutable = to.Tag != "" && h.opt.Images.Immutable(to.Repository, to.Tag)
	if request.DryRun {
		copied.Retention = h.operator(r).TagRetention(r.Context(), to.Repository)
		copied.Budgets = h.operator(r).Budgets(r.Context(), to.Repository)
	}
	if warning, _ := h.warnOfHost(r, to.Repository); warning != "" {
		copied.Notes = append(copied.Notes, warning)
	}
	return copied, nil
}

// imageForDigestTag returns the source's digest. It fails unless the attached tag that the copy is
// to get is the digest tag of that image.
func (h *Handler) imageForDigestTag(r *route.Request, source images.ImageRef, tag string) (digest.Digest, error) {
	named := images.AttachedTo(tag)
	refusal := route.BadRequest("%s is an attached tag. Copy the image that it belongs to.", tag)
	if tag != images.DigestTag(named) {
		return "", refusal
	}
	if source.Digest == "" {
		t, err := h.opt.Images.Tag(r.Context(), source.Repository, source.Tag)
		if err != nil {
			return "", err
		}
		source.Digest = t.Digest
	}
	if source.Digest != named {
		return "", refusal
	}
	return named, nil
}

// asCaller returns the request as package copier needs it.
func asCaller(r *route.Request) *http.Request {
	return r.WithContext(access.WithIdentity(r.Context(), r.Viewer.Identity))
}

// wouldPublish reports whether a copy between two repositories makes a private image public.
func (h *Handler) wouldPublish(viewer *access.Viewer, source, destination string) bool {
	return h.isPublic(viewer, destination) && !h.isPublic(viewer, source)
}

// explainCopyError makes the message of a *copier.Error visible to the viewer.
func explainCopyError(err error) error {
	if failure, ok := errors.AsType[*copier.Error](err); ok {
		return errors.Join(route.NewProblem(statusOfCopy(failure.Status), failure.Message), failure.Unwrap())
	}
	return err
}

// statusOfCopy converts a status of the registry API. The viewer has the permissions, so a refusal
// is a conflict with a rule or with the destination's state, as for the other changes.
func statusOfCopy(status int) int {
	switch {
	case status == http.StatusUnauthorized, status == http.StatusNotFound:
		return status
	case status == http.StatusTooManyRequests, status >= http.StatusInternalServerError:
		return http.StatusServiceUnavailable
	}
	return http.StatusConflict
}

// MayCopy reports whether the pages offer to copy the images of a repository.
func (f *frame) MayCopy(repository string) bool {
	return f.Viewer.Why == "" && route.HasPermission(access.Push)(f.Viewer) && !isCached(f.Mirror, repository)
}
