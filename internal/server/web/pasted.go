package web

import (
	"cmp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/base/imagehost"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
)

// This file lets fields accept names in the forms in which the pages show them.

// pasted returns the reference in a command such as "docker pull HOST/NAME:TAG", or in a name with
// the registry's host. It only trims any other text.
func (h *Handler) pasted(r *route.Request, text string) string {
	words := strings.Fields(text)
	for _, word := range words {
		name := h.withoutOwnHost(r, word)
		if name == word {
			continue
		}
		if i := slices.Index(words, "--version"); i >= 0 && i+1 < len(words) { // Helm names the tag separately.
			return name + ":" + strings.ReplaceAll(words[i+1], "+", "_")
		}
		return name
	}
	return strings.TrimSpace(text)
}

// withoutOwnHost returns the NAME of HOST/NAME if HOST is this registry, and otherwise the word.
func (h *Handler) withoutOwnHost(r *route.Request, word string) string {
	host, name, _ := strings.Cut(strings.TrimPrefix(word, "oci://"), "/")
	isHost := func(own string) bool { return imagehost.AreSame("https", own, host) }
	isOwn := isSameLoopback(host, r.Host) || isHost(h.host(r.Request)) || isHost(r.Host) || slices.ContainsFunc(h.opt.Running.Hosts, isHost)
	if !isOwn || name == "" {
		return word
	}
	return name
}

// isSameLoopback reports whether two hosts are spellings of one port on this machine.
func isSameLoopback(a, b string) bool {
	spell := strings.NewReplacer("127.0.0.1:", "localhost:", "[::1]:", "localhost:").Replace
	return spell(a) == spell(b)
}

// repositoryOf returns a reference without its tag and its digest.
func repositoryOf(reference string) string {
	name, _, _ := strings.Cut(reference, "@")
	name, _, _ = strings.Cut(name, ":")
	return name
}

// expandDigest returns the manifest of a repository whose digest begins with text, or "". The text
// needs at least the digits that the pages show.
func (h *Handler) expandDigest(r *route.Request, repository, text string) digest.Digest {
	const shownDigits = 12
	image, err := imageadmin.ParseReference(repository + "@" + text)
	if err != nil {
		return ""
	}
	if len(image.Digest.Encoded()) < shownDigits || !r.Viewer.MayPull(repository) {
		return ""
	}
	manifests, err := h.opt.Commands.Store.ManifestSet(r.Context(), repository)
	if err != nil {
		return "" // The page itself reports a failure of the storage.
	}
	d, _ := imageadmin.Expand(image.Digest, slices.Collect(manifests.All()))
	return d
}

// filterTags keeps the tags that contain a filter. If there is none, the filter can be a digest.
func (h *Handler) filterTags(r *route.Request, repository string, tags []images.TagEntry, filter string) ([]images.TagEntry, error) {
	text := strings.ToLower(filter)
	matches := func(t images.TagEntry) bool { return strings.Contains(strings.ToLower(t.Name), text) }
	if !slices.ContainsFunc(tags, matches) {
		if d := h.expandDigest(r, repository, filter); d != "" {
			found, err := h.opt.Images.TagsOf(r.Context(), repository, maxRows, d)
			if err != nil {
				return nil, err
			}
			matches = func(t images.TagEntry) bool { return slices.Contains(found[d].Names, t.Name) }
		}
	}
	return slices.DeleteFunc(tags, func(t images.TagEntry) bool { return !matches(t) }), nil
}

// tagFilter returns the tag or the digest of a reference to a repository, or else the whole text.
func (h *Handler) tagFilter(r *route.Request, repository, text string) string {
	text = h.pasted(r, text)
	if name := repositoryOf(text); name == repository && name != text {
		return text[len(name)+1:]
	}
	return text
}

// completed turns a typed reference into a full one. The query parameter "repository" has the
// repository of a bare tag or digest.
func (h *Handler) completed(r *route.Request, text string) string {
	reference := h.pasted(r, text)
	repository := r.Query("repository")
	if name, d, hasDigest := strings.Cut(reference, "@"); hasDigest {
		// A single word is a tag if the repository has that digest.
		if own := h.expandDigest(r, repository, d); own != "" && !strings.ContainsAny(name, "/:") {
			return repository + "@" + string(own)
		}
		name = repositoryOf(name)
		return name + "@" + cmp.Or(string(h.expandDigest(r, name, d)), d)
	}
	if repository == "" || reference == "" {
		return reference
	}
	if d := h.expandDigest(r, repository, reference); d != "" {
		return repository + "@" + string(d)
	}
	switch {
	case digest.Digest(reference).Validate() == nil:
		return repository + "@" + reference
	case !strings.Contains(reference, ":"):
		return repository + ":" + reference
	}
	return reference
}
