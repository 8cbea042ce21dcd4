package web

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/copier"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// CopySelection is the JSON of the page that asks for a destination.
type CopySelection struct {
	Sources []string `json:"sources"` // the selected images with their digests, oldest first
}

// copySuggestion is a destination that the form offers.
type copySuggestion struct{ Repository, Purpose string }

// copyEffects are the consequences of a batch that the viewer must confirm.
type copyEffects struct {
	Publishes   bool
	Moves       []copyMove
	Freezes     []string // the new tags that will be immutable
	Immutable   []string // the immutable tags that have other images
	OverQuota   string   // why a quota would refuse the batch
	Host        string   // the result of warnOfHost
	PullRules   string   // names the enforced rules, which alone need no confirmation
	Retention   string   // names the retention rules that delete tags, which alone need none either
	Displaces   bool     // under those rules, several copies would rank above the destination's own tags
	FillsBudget bool     // they may displace images in all repositories of a budget
}

// copyMove is a tag of the destination that gets another image.
type copyMove struct {
	Tag             string
	Now, Afterwards imageCaption
}

// imageCaption lets a person recognize an image. Only Repository and Digest are always set.
type imageCaption struct {
	Repository    string
	Digest        digest.Digest
	Version       string
	Built, Pushed time.Time
}

// copyForm pins the selected tags to their images, and asks for the destination.
func (h *Handler) copyForm(r *route.Request) (*route.Page, error) {
	b := &copyBatch{Repository: r.Query("repository")}
	if err := h.checkSource(r, b.Repository); err != nil {
		return nil, err
	}
	if err := h.selectImages(r, b); err != nil {
		b.Images = nil
		return b.refuse(r, err)
	}
	if r.WantsJSON() {
		var v CopySelection
		for _, image := range b.Images {
			v.Sources = append(v.Sources, images.Name(b.Repository, image.Tag, image.Digest))
		}
		return &route.Page{Template: route.JSONOnly, View: v}, nil
	}
	b.Suggestions = h.suggestDestinations(r.Viewer, b.Repository)
	page := b.page("Copy from "+b.Repository, "copy.html")
	page.Path = "copy?" + r.URL.RawQuery
	return page, nil
}

// selectImages fills the batch from the query, in the order in which retention ranks the tags.
func (h *Handler) selectImages(r *route.Request, b *copyBatch) error {
	selected := r.QueryLists("tag", "digest")
	for _, d := range selected["digest"] {
		b.Images = append(b.Images, batchImage{Digest: digest.Digest(d)})
	}
	// The checkbox of an image selects all of its tags.
	names := strings.Fields(strings.ReplaceAll(strings.Join(selected["tag"], " "), ",", " "))
	if n := len(names) + len(b.Images); n == 0 || n > maxBatch {
		return route.BadRequest(`Select between 1 and %d tags. The command "elliptics-registry copy" copies a whole repository.`, maxBatch)
	}
	pushed := make(map[string]time.Time)
	for _, name := range names {
		name, shown, _ := strings.Cut(name, "@")
		t, err := h.opt.Images.Tag(r.Context(), b.Repository, name)
		if err != nil {
			return err
		}
		pushed[name], err = h.opt.Images.LastPush(r.Context(), b.Repository, &t)
		if err != nil {
			return err
		}
		b.Images = append(b.Images, batchImage{Tag: name, Digest: cmp.Or(digest.Digest(shown), t.Digest)})
	}
	slices.SortStableFunc(b.Images, func(x, y batchImage) int {
		return cmp.Or(pushed[x.Tag].Compare(pushed[y.Tag]), strings.Compare(x.Tag, y.Tag))
	})
	return b.check()
}

// suggestDestinations returns the repositories below "release" and "public" in the source's team,
// if a rule sets them apart from the team's other repositories, and if the viewer may push there.
func (h *Handler) suggestDestinations(viewer *access.Viewer, source string) (list []copySuggestion) {
	team, ok := h.accessRules().TeamName(source)
	if !ok {
		return nil
	}
	inTeam := func(folder string) string {
		return path.Join(h.accessRules().NamespaceOf(team), folder, path.Base(source))
	}
	ordinary, release, public := inTeam(""), inTeam("release"), inTeam("public")
	isForReleases := func(rule policy.Immutable) bool {
		return rule.Repositories.Match(release) && !rule.Repositories.Match(ordinary)
	}
	if slices.ContainsFunc(h.opt.Running.Store.Rules().Immutable, isForReleases) {
		list = append(list, copySuggestion{release, "makes tags immutable"})
	}
	if h.wouldPublish(viewer, ordinary, public) {
		list = append(list, copySuggestion{public, "can be pulled without a login"})
	}
	return slices.DeleteFunc(list, func(s copySuggestion) bool { return s.Repository == source || !viewer.May(access.Push, s.Repository) })
}

// beginBatch applies the form's input to the batch, and finds its effects.
func (h *Handler) beginBatch(r *route.Request, b *copyBatch, selected []string) error {
	if len(b.Images) > 1 { // A single image has no checkbox.
		b.Images = slices.DeleteFunc(b.Images, func(image batchImage) bool { return !slices.Contains(selected, image.Name()) })
	}
	switch {
	case len(b.Images) == 0:
		return route.BadRequest("Select at least one tag.")
	case b.To.Tag == "" && b.To.Repository == b.Repository:
		return errCopyToSource
	case b.To.Tag != "" && len(b.Images) > 1:
		return route.InField("destination", route.BadRequest("Name a repository without a tag, because several images keep their own tags."))
	}
	b.Done = 0
	b.Checked = true
	b.Effects.Publishes = h.wouldPublish(r.Viewer, b.Repository, b.To.Repository)
	b.Effects.Host, _ = h.warnOfHost(r, b.To.Repository)
	if rules := h.opt.Copier.EnforcedRules(b.To.Repository); len(rules) > 0 {
		b.Effects.PullRules = ops.DescribePullRules(rules)
	}
	if err := h.findTagEffects(r, b); err != nil {
		return err
	}
	if err := h.findRetentionEffects(r, b); err != nil {
		return err
	}
	if err := h.checkBatchQuota(r, b); err != nil {
		return err
	}
	if reason := b.Effects.refusal(); reason != "" && len(b.Images) == 1 {
		r.AuditDenial(access.ImageRecord(access.Push, b.request(b.Images[0]).Destination), reason)
		return route.NewProblem(http.StatusConflict, reason)
	}
	return nil
}

// findTagEffects notes which tags of the destination the batch would move, freeze, or fail to move.
func (h *Handler) findTagEffects(r *route.Request, b *copyBatch) error {
	for i, image := range b.Images {
		tag := cmp.Or(b.To.Tag, image.Tag)
		if tag == "" {
			continue
		}
		changed, err := copier.TagChanged(r.Context(), h.opt.Copier.Images, b.To.Repository, tag)
		if err != nil {
			return err
		}
		b.Images[i].TagChanged = changed
		isImmutable := h.opt.Images.Immutable(b.To.Repository, tag)
		t, err := h.opt.Images.Tag(r.Context(), b.To.Repository, tag)
		switch {
		case errors.Is(err, images.ErrTagUnknown):
			if isImmutable {
				b.Effects.Freezes = append(b.Effects.Freezes, tag)
			}
		case err != nil:
			return err
		case t.Digest == image.Digest:
		case isImmutable:
			b.Effects.Immutable = append(b.Effects.Immutable, tag)
		default:
			b.Images[i].Replaces = t.Digest
			b.Effects.Moves = append(b.Effects.Moves, copyMove{
				Tag: tag,
				// An earlier promotion has usually left the version's tag in the source.
				Now:        h.caption(r, t.Digest, b.To.Repository, b.Repository),
				Afterwards: h.caption(r, image.Digest, b.Repository, b.To.Repository),
			})
		}
	}
	return nil
}

// findRetentionEffects notes whether the batch could make retention delete tags of the destination.
// A single image is a promotion, which is meant to be the newest release.
func (h *Handler) findRetentionEffects(r *route.Request, b *copyBatch) error {
	if budgets := h.operator(r).Budgets(r.Context(), b.To.Repository); len(budgets) > 0 && len(b.Images) > 1 {
		b.Effects.Retention = ops.DescribeRetention(budgets)
		b.Effects.Displaces = true
		b.Effects.FillsBudget = true
		return nil
	}
	rules := h.operator(r).TagRetention(r.Context(), b.To.Repository)
	if len(rules) == 0 {
		return nil
	}
	b.Effects.Retention = ops.DescribeRetention(rules)
	if len(b.Images) == 1 {
		return nil
	}
	tags, _, err := h.opt.Running.Store.Tags(r.Context(), b.To.Repository, "", math.MaxInt)
	if errors.Is(err, images.ErrNameUnknown) {
		return nil
	}
	b.Effects.Displaces = slices.ContainsFunc(tags, func(tag string) bool {
		return images.AttachedTo(tag) == "" && !slices.ContainsFunc(b.Images, func(image batchImage) bool { return image.Tag == tag })
	})
	return err
}

// caption describes an image of a repository. Its version is its highest version tag there or in
// the repository other, or else its annotation. Details that cannot be read are left out, because
// a damaged image must remain replaceable.
func (h *Handler) caption(r *route.Request, d digest.Digest, repository, other string) imageCaption {
	c := imageCaption{Repository: repository, Digest: d}
	t, err := h.target(r, images.Name(repository, "", d), "")
	if err != nil {
		return c
	}
	c.Pushed = t.Manifest.Pushed
	config, _ := h.inspector.ReadConfig(r.Context(), repository, t.Image)
	c.Built = inspect.BuildTime(&config.Image)
	c.Version = fmt.Sprintf("%.*s", maxCaptionVersion, t.Annotation(config, v1.AnnotationVersion))
	for _, name := range []string{repository, other} {
		if !r.Viewer.MayPull(name) {
			continue
		}
		if version, _ := h.highestVersion(r.Context(), name, d); version != "" {
			c.Version = version
			break
		}
	}
	return c
}

// maxCaptionVersion limits the annotation of a version, in characters.
const maxCaptionVersion = 128

// checkBatchQuota sets b.Effects.OverQuota if the images do not fit together.
func (h *Handler) checkBatchQuota(r *route.Request, b *copyBatch) error {
	var requests []copier.Request
	for _, image := range b.Images {
		requests = append(requests, b.request(image))
	}
	_, err := route.WithSemaphore(r.Context(), h.copies, 1, func() (any, error) {
		return nil, h.opt.Copier.CheckQuota(asCaller(r), b.To.Repository, requests)
	})
	if refusal, ok := errors.AsType[*images.PolicyError](err); ok {
		b.Effects.OverQuota = refusal.Message
		return nil
	}
	return explainCopyError(err)
}

// refusal returns why a rule forbids the copy of a single image, or "".
func (e *copyEffects) refusal() string {
	if len(e.Immutable) > 0 {
		return "The tag " + e.Immutable[0] + " is immutable and has another image. Copy to another tag."
	}
	return e.OverQuota
}

func (e *copyEffects) needConfirmation() bool {
	return e.Publishes || e.Displaces || len(e.Moves) > 0 || len(e.Freezes) > 0 || e.Host != "" || e.refusal() != ""
}
