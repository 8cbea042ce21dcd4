package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

// maxHeld limits the held tags that a Mirror lists. Further tags are held all the same.
const maxHeld = 200

// HeldTag is a tag that keeps its previous image, because its new image has not passed a gate.
type HeldTag struct {
	Repository string        `json:"repository"`
	Tag        string        `json:"tag"`
	Served     digest.Digest `json:"served"`
	Digest     digest.Digest `json:"digest"` // the new image
	Reason     string        `json:"reason"`
}

// heldTags decides whether a tag may move, and lists those that this process has held.
type heldTags struct {
	m *Mirror

	mu   sync.Mutex
	tags map[string]HeldTag // by stored repository and tag
}

// choose returns the image that a cached tag should point to, after upstream has offered next.
func (h *heldTags) choose(ctx context.Context, repository, tag string, previous, next *images.Manifest) *images.Manifest {
	name := h.m.cache.name(repository)
	isGated := h.m.opt.Rules != nil && images.AttachedTo(tag) == "" && h.m.opt.Rules.HasGate(name)
	var reason string
	if isGated && next.Digest != previous.Digest {
		var err error
		if reason, err = h.whyHeld(ctx, repository, tag, previous, next); err != nil {
			h.m.opt.Logger.Warn("cannot check the new image of a tag; serving the previous image", "repository", repository, "tag", tag, "error", err)
			reason = "it could not be checked; the log has the error"
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	key := name + ":" + tag
	last := h.tags[key]
	delete(h.tags, key)
	if reason == "" {
		return next
	}
	held := HeldTag{Repository: name, Tag: tag, Served: previous.Digest, Digest: next.Digest, Reason: reason}
	if held != last {
		h.m.opt.Logger.Info("a tag keeps its previous image until the new one passes the pull rules", "repository", name, "tag", tag, "digest", next.Digest, "reason", reason)
	}
	if len(h.tags) < maxHeld {
		h.tags[key] = held
	}
	return previous
}

// whyHeld returns why a tag must not move, or "". It stores the new image's manifests for the
// cached platforms, which makes them due for a scan.
func (h *heldTags) whyHeld(ctx context.Context, repository, tag string, previous, next *images.Manifest) (string, error) {
	platforms, err := h.m.cachedPlatforms(ctx, repository, previous)
	if err != nil {
		return "", err
	}
	manifests, err := h.m.manifestsFor(ctx, repository, next, platforms)
	if err != nil {
		return "", err
	}
	var reason string
	for _, one := range manifests {
		h.m.cache.pulled(repository, one.Digest) // Eviction would discard its scan.
		if reason != "" {
			continue
		}
		if v := h.verdict(ctx, repository, tag, next, one); v.Refuses() {
			reason = fmt.Sprintf("the pull rule %q does not accept it: %s", v.Rule, v.Reason)
		}
	}
	// The tag also stays on a refused image, because an exception may yet let that image pass.
	if reason != "" {
		return reason, nil
	}
	dropped, err := h.dropped(ctx, repository, manifests, platforms)
	if err != nil {
		return "", err
	}
	if len(dropped) == 0 {
		return "", nil
	}
	// A dropped platform never passes, and must not keep the others on a refused image.
	offered := maps.Clone(platforms)
	maps.DeleteFunc(offered, func(key platformKey, _ bool) bool { return !key.isPlatform() || slices.Contains(dropped, key) })
	if len(offered) > 0 {
		platforms = offered
	}
	isRefused, err := h.isRefused(ctx, repository, tag, previous, platforms)
	if isRefused {
		return "", nil
	}
	return "it lacks the cached platform " + string(slices.Min(dropped)), err
}

// dropped returns the cached platforms that a new image lacks. manifests is from manifestsFor.
func (h *heldTags) dropped(ctx context.Context, repository string, manifests []*images.Manifest, cached map[platformKey]bool) (dropped []platformKey, _ error) {
	offered := make(map[platformKey]bool)
	for _, one := range manifests {
		for _, e := range entriesOf(one) {
			offered[e.key.withoutVariant()] = true
		}
	}
	if config := manifests[0].Document().Config; config != nil && len(cached) > 0 {
		if err := h.m.fetchBlob(ctx, repository, config.Digest, func(int64) {}); err != nil {
			return nil, err
		}
		offered[h.m.configuredPlatform(ctx, repository, manifests[0]).withoutVariant()] = true
	}
	for key := range cached {
		if key.isPlatform() && !offered[key.withoutVariant()] {
			dropped = append(dropped, key)
		}
	}
	return dropped, nil
}

// isRefused reports whether the rules refuse a tag's image for all of the given platforms.
func (h *heldTags) isRefused(ctx context.Context, repository, tag string, image *images.Manifest, platforms map[platformKey]bool) (bool, error) {
	passes := func(one *images.Manifest) bool {
		return h.verdict(ctx, repository, tag, image, one).Status != pullrules.Refused
	}
	if !passes(image) {
		return true, nil
	}
	manifests, err := h.m.manifestsFor(ctx, repository, image, platforms)
	manifests = slices.DeleteFunc(manifests, func(one *images.Manifest) bool { return !scans.Scannable(one.Document()) })
	return len(manifests) > 0 && !slices.ContainsFunc(manifests, passes), err
}

// verdict returns the worst violation that a client without exemptions gets for one of the
// manifests of a tag's image, or the zero value.
func (h *heldTags) verdict(ctx context.Context, repository, tag string, image, one *images.Manifest) pullrules.Violation {
	pull := pullrules.Pull{Repository: repository, Manifest: one}
	if one == image {
		pull.Tag = tag
	}
	if _, violations := h.m.CheckPull(ctx, pull); len(violations) > 0 {
		return violations[0]
	}
	return pullrules.Violation{}
}

// err returns why a tag is held, or nil.
func (h *heldTags) err(repository, tag string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if held, isHeld := h.tags[h.m.cache.name(repository)+":"+tag]; isHeld {
		return errors.New(held.Reason)
	}
	return nil
}

// current returns the held tags, and forgets those that have since moved or left the cache.
func (h *heldTags) current(ctx context.Context) (list []HeldTag, _ error) {
	h.mu.Lock()
	all := maps.Clone(h.tags)
	h.mu.Unlock()
	for key, held := range all {
		tag, err := h.m.Tag(ctx, held.Repository, held.Tag)
		if err != nil && !errors.Is(err, images.ErrTagUnknown) {
			return nil, err
		}
		if tag.Digest == held.Served {
			list = append(list, held)
			continue
		}
		h.mu.Lock()
		delete(h.tags, key)
		h.mu.Unlock()
	}
	return list, nil
}

// HeldTags lists the tags that this process has held at their last comparison, sorted by name.
func (r *Registries) HeldTags(ctx context.Context) ([]HeldTag, error) {
	all := []HeldTag{}
	for _, m := range r.mirrors {
		list, err := m.held.current(ctx)
		if err != nil {
			return nil, err
		}
		all = append(all, list...)
	}
	slices.SortFunc(all, func(a, b HeldTag) int { return strings.Compare(a.Repository+":"+a.Tag, b.Repository+":"+b.Tag) })
	return all, nil
}

// HeldNotices reports the tags that serve their previous image because of a pull rule.
func (r *Registries) HeldNotices(ctx context.Context) ([]problem.Problem, error) {
	list, err := r.HeldTags(ctx)
	return heldNotices(list), err
}

// HeldNotices is like Registries.HeldNotices.
func (m *Mirror) HeldNotices(ctx context.Context) ([]problem.Problem, error) {
	list, err := m.held.current(ctx)
	return heldNotices(list), err
}

func heldNotices(list []HeldTag) []problem.Problem {
	if len(list) == 0 {
		return nil
	}
	names := make([]string, len(list))
	for i, held := range list {
		names[i] = images.Name(held.Repository, held.Tag, "")
	}
	slices.Sort(names)
	return []problem.Problem{tagHeld.New("Tags serve their previous image, because their new one has not passed the pull rules: "+problem.Examples(names),
		"The Cache page and the log have the reasons. A tag moves at a later pull, once its new image is scanned, signed, or covered by an exception.")}
}
