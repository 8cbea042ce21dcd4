package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/workload"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// This file has the routes through which clients report and list the images that run in each
// environment, and through which administrators confirm or remove an environment.

// RunningOptions configure the routes for running images.
type RunningOptions struct {
	Store *images.Store
	// Hosts lists the host names that the configuration gives for this registry.
	Hosts []string
	// Mirrored maps an upstream repository, such as host "docker.io" with path "library/alpine", to
	// the local repository that caches it. It returns "" if the pull-through cache does not serve
	// that repository. If host is "", path is the name under which clients pull from this registry.
	// Mirrored is nil if the registry has no pull-through cache.
	Mirrored func(ctx context.Context, host, path string) string
}

const (
	reportRoute = "POST " + route.ReportPath
	// maxReportBytes is the maximum size of the request body in a report of running images.
	maxReportBytes = 8 << 20
	// maxHosts limits the number of entries in the field "hosts" of a report of running images.
	// That field lists the host names under which the reporting client knows this registry.
	maxHosts = 100
)

func (h *Handler) addRunningRoutes() {
	h.router.Page(ops.Environments.Pattern(), h.environments)
	route.HandleUpload(h.router, ops.ReportRunning, h.readers.reportBytes, h.report)
	route.Handle(h.router, ops.ConfirmEnvironment, h.release("running-confirm", running.Confirm, "%s keeps %s for seven more days."))
	route.Handle(h.router, ops.RemoveEnvironment, h.release("running-remove", running.Remove, "Removed %s, which protected %s."))
}

// EnvironmentList is the page of environments.
type EnvironmentList struct {
	Environments []running.Environment `json:"environments"`
	// Selected is the environment that the request names, or nil. Images are its tags and digests.
	Selected *running.Environment       `json:"-"`
	Images   []running.EnvironmentImage `json:"images,omitempty"` // the images of the selected environment that the client may pull
	Notices  display.Notices            `json:"notices,omitempty"`
	// Faults says, by image, why a pull would fail. It is filled in only for a browser.
	Faults map[string]string `json:"-"`
}

// environments lists the environments that the viewer may see. An administrator sees all of them.
// Any other user sees only the environments whose Reporter is that user.
func (h *Handler) environments(r *route.Request) (*route.Page, error) {
	if r.Viewer.IsVisitor() {
		return nil, route.ErrNoLogin
	}
	list, err := running.Read(r.Context(), h.opt.Running.Store)
	if err != nil {
		return nil, err
	}
	isHidden := func(e running.Environment) bool { return !r.Viewer.Admin && e.Reporter != r.Viewer.Name }
	v := &EnvironmentList{Environments: slices.DeleteFunc(list.Environments(), isHidden)}
	if name := r.Query("environment"); name != "" {
		if err := v.selectOne(r.Viewer, list, name); err != nil {
			return nil, err
		}
		if !r.WantsJSON() {
			h.findFaults(r.Context(), v)
		}
	}
	return &route.Page{Title: "Environments", Section: "running", Template: "running.html", View: v}, nil
}

// selectOne narrows the page to one environment, and adds the images that the viewer may pull.
func (v *EnvironmentList) selectOne(viewer *access.Viewer, list *running.List, name string) error {
	v.Environments = slices.DeleteFunc(v.Environments, func(e running.Environment) bool { return e.Name != name })
	if len(v.Environments) == 0 {
		return route.NotFound("There is no environment of this name, or you may not see it.")
	}
	v.Selected = &v.Environments[0]
	all := list.ImagesOf(name)
	v.Images = slices.DeleteFunc(all, func(i running.EnvironmentImage) bool {
		return !viewer.MayPull(i.Repository)
	})
	if hidden := len(all) - len(v.Images); hidden > 0 {
		v.Notices.Add("The list omits %s that you may not pull.", many(hidden, "reference"))
	}
	return nil
}

// findFaults fills in v.Faults for the rows of the page. If the storage fails or is slow, it leaves
// a notice, because the list is useful without the faults.
func (h *Handler) findFaults(ctx context.Context, v *EnvironmentList) {
	ctx, cancel := context.WithTimeout(ctx, route.Timeout/2)
	defer cancel()
	v.Faults = make(map[string]string)
	for _, i := range v.Images[:min(len(v.Images), maxRows)] {
		fault, err := h.pullFault(ctx, i.Image)
		if err != nil {
			v.Notices.Add("The storage failed or is busy, so %s and the images after it were not checked.", i.Image)
			return
		}
		v.Faults[i.Image] = fault
	}
}

// pullFault returns why a client that is not exempt from the pull rules cannot pull an image, or ""
// if it can.
func (h *Handler) pullFault(ctx context.Context, reference string) (string, error) {
	repository, tag, d := inspect.SplitReference(reference)
	pull := pullrules.Pull{Repository: repository, Tag: tag}
	var err error
	if tag != "" {
		pull.Manifest, err = h.opt.Running.Store.Tagged(ctx, repository, tag)
	} else {
		pull.Manifest, err = h.opt.Running.Store.Manifest(ctx, repository, d)
	}
	switch {
	case errors.Is(err, images.ErrTagUnknown), errors.Is(err, images.ErrManifestUnknown):
		if isCached(h.opt.Mirror.Cache, repository) {
			return "", nil // The cache fetches a missing image.
		}
		return "not in this registry", nil
	case err != nil:
		return "", err
	}
	block, err := h.judge(ctx).OfManifest(ctx, h.placeOf(repository, tag), pull.Manifest)
	switch {
	case err != nil:
		return "", err
	case block != nil:
		return "blocked", nil
	case !h.hasPullRules():
		return "", nil
	}
	if list := h.opt.PullRules.Check(ctx, pull); len(list) > 0 && list[0].Refuses() {
		return fmt.Sprintf("not served under the rule “%s”", list[0].Rule), list[0].Err
	}
	return "", nil
}

// report replaces the list of images that run in an environment with the list in the request.
func (h *Handler) report(r *route.Request, request ops.RunningReport) (*running.Receipt, error) {
	name := request.Environment
	if err := running.CheckName(name); err != nil {
		return nil, route.BadRequest("%v.", err)
	}
	if !slices.Contains([]string{"", "complete", "partial"}, request.Coverage) {
		return nil, route.BadRequest(`The parameter "coverage" must be "complete" or "partial".`)
	}
	receipt := &running.Receipt{OtherHosts: []string{}, Denied: []string{}, Missing: []running.Missing{}}
	pushed, mirrored, err := h.sortReferences(r, request, receipt)
	if err != nil {
		return nil, err
	}
	report := running.Report{
		Environment: name, Reporter: r.Viewer.Name, Images: slices.Concat(pushed, mirrored),
		Partial: request.Coverage == "partial", Covers: r.Viewer.MayReport,
	}
	change := access.Record{Action: access.Report, Environment: name}
	switch {
	case len(report.Images) == 0 && len(receipt.Denied) > 0:
		if !r.Viewer.Users && r.Viewer.WhyNoRelease != "" {
			return nil, r.Deny(change, r.Viewer.WhyNoRelease+".")
		}
		r.AuditDenial(change, "no rule permits it")
		return nil, route.NewProblem(http.StatusForbidden, "A report requires the report permission for its repositories, even from an administrator. "+
			"Grant it in policy.access. A token must also have been created with the action report, and for these repositories. A read-only registry accepts no reports.")
	case len(report.Images) == 0:
		return nil, route.BadRequest("The report has no image of this registry, only of %.300s. If one of these hosts is this registry, add it with --host, or to hosts in the request.",
			strings.Join(receipt.OtherHosts, ", "))
	}

	opt := &h.opt.Running
	switch err := running.Replace(r.Context(), opt.Store, report); {
	case errors.Is(err, running.ErrInvalid):
		return nil, route.BadRequest("The report was not stored: %v.", err)
	case errors.Is(err, running.ErrOtherReporter), errors.Is(err, running.ErrFull):
		return nil, route.NewProblem(http.StatusConflict, fmt.Sprintf("The report was not stored: %v.", err))
	case err != nil:
		return nil, err
	}
	r.Audit(change)
	list, err := running.Read(r.Context(), opt.Store)
	if err != nil {
		return nil, err
	}
	for _, e := range list.Environments() {
		if e.Name == name {
			receipt.Environment = e
		}
	}
	// Tell the client which of the reported images do not exist in this registry. Skip mirrored
	// images, because the next pull would fetch a missing one from upstream again.
	missing, err := list.FindMissing(r.Context(), pushed)
	if err != nil {
		return nil, err
	}
	receipt.Missing = append(receipt.Missing, missing...)
	return receipt, nil
}

// sortReferences classifies the image references in a client's report of running images. It returns
// the images of this registry in two lists: those that were pushed, and those in the pull-through
// cache.
//
// It leaves out the images of other registries, and the images for which the viewer lacks the
// report permission. It records both kinds in receipt, the response to the client.
func (h *Handler) sortReferences(r *route.Request, request ops.RunningReport, receipt *running.Receipt) (pushed, mirrored []running.Image, err error) {
	texts, opt := request.Images, &h.opt.Running
	if len(texts) > workload.MaxReferences || len(request.Hosts) > maxHosts {
		return nil, nil, route.BadRequest("A report is limited to %d images and %d hosts.", workload.MaxReferences, maxHosts)
	}
	own := make(map[string]bool)
	for _, host := range slices.Concat(opt.Hosts, request.Hosts, []string{r.Host}) {
		own[withoutPort(host)] = true
	}
	seen := make(map[workload.Reference]bool)
	var foreign []workload.Reference
	for _, text := range texts {
		reference, err := workload.ParseReference(text)
		if err != nil {
			return nil, nil, route.BadRequest("The report was not stored: %v.", err)
		}
		if seen[reference] {
			continue
		}
		seen[reference] = true
		isOwn := own[withoutPort(reference.Host)]
		image, isMirrored := h.imageOf(r.Context(), reference, isOwn)
		switch {
		case images.CheckRepository(image.Repository) != nil:
			foreign = append(foreign, reference)
		case !r.Viewer.MayReport(image.Repository):
			receipt.Denied = append(receipt.Denied, image.String())
		case isMirrored:
			mirrored = append(mirrored, image)
		default:
			pushed = append(pushed, image)
		}
	}
	// Another host may be a further name of this registry, or a cache of it. A digest proves that.
	for _, reference := range foreign {
		image, isMirrored := h.imageOf(r.Context(), reference, true)
		isHere := false
		if r.Viewer.MayReport(image.Repository) {
			if isHere, err = running.HasDigest(r.Context(), opt.Store, image); err != nil {
				return nil, nil, err
			}
		}
		switch {
		case !isHere:
			receipt.Others++
			receipt.OtherHosts = append(receipt.OtherHosts, reference.Host)
		case isMirrored:
			mirrored = append(mirrored, image)
		default:
			pushed = append(pushed, image)
		}
	}
	slices.Sort(receipt.OtherHosts)
	receipt.OtherHosts = slices.Compact(receipt.OtherHosts)
	return pushed, mirrored, nil
}

// imageOf returns the image that a reference names in this registry. isOwn says whether its host is
// this registry's. The repository is "" for another host, unless the cache mirrors it.
func (h *Handler) imageOf(ctx context.Context, reference workload.Reference, isOwn bool) (image running.Image, isMirrored bool) {
	image.Reference = reference.Version
	upstream := reference.Host
	if isOwn {
		upstream = ""
		image.Repository = reference.Path
	}
	if h.opt.Running.Mirrored == nil {
		return image, false
	}
	cached := h.opt.Running.Mirrored(ctx, upstream, reference.Path)
	image.Repository = cmp.Or(cached, image.Repository)
	return image, cached != ""
}

// withoutPort returns a host name in lower case and without its port. Hosts are compared without
// ports, because a proxy or a Kubernetes Service may change the port.
func withoutPort(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return strings.ToLower(strings.Trim(host, "[]"))
}

// release returns a handler with which an administrator declares that images no longer run in an
// environment. Running images are protected from deletion, so without this handler, an outdated
// report could protect an image indefinitely.
//
// The handler calls apply (running.Confirm or running.Remove), and records the change in the audit
// log under the given action name. message formats the environment's name and its number of
// affected references for a browser.
func (h *Handler) release(
	action string, apply func(context.Context, *images.Store, string) (int, error), message string,
) func(*route.Request, ops.EnvironmentRequest) (*route.Reply[*running.Release], error) {
	return func(r *route.Request, request ops.EnvironmentRequest) (*route.Reply[*running.Release], error) {
		if r.Viewer.IsVisitor() {
			return nil, route.ErrNoLogin
		}
		name := request.Environment
		if err := running.CheckName(name); err != nil {
			return nil, route.BadRequest("%v.", err)
		}
		change := access.Record{Action: action, Environment: name}
		if err := r.RequireAdmin(change); err != nil {
			return nil, err
		}
		n, err := apply(r.Context(), h.opt.Running.Store, name)
		if errors.Is(err, running.ErrUnknown) {
			return nil, route.NotFound(fmt.Sprintf(`There is no environment %q. The command "running list" shows the names.`, name))
		}
		if err != nil {
			return nil, err
		}
		r.Audit(change)
		return confirm(h, r, "running", fmt.Sprintf(message, name, many(n, "reference")), &running.Release{Environment: name, Images: n}), nil
	}
}
