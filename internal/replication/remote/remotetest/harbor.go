package remotetest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
)

// harborHashTime is how long Harbor needs to check the password of a user. A robot's is cheap.
const harborHashTime = 150 * time.Millisecond

// hashPassword counts a request's password, and returns how long its check takes.
func (f *Fake) hashPassword(r *http.Request) time.Duration {
	user, _, hasLogin := r.BasicAuth()
	if !hasLogin {
		return 0
	}
	f.Passwords.Add(1)
	if f.Harbor && !strings.HasPrefix(user, "robot$") {
		return harborHashTime
	}
	return 0
}

func (f *Fake) hasProject(ctx context.Context, name string) bool {
	return name == Project || len(f.below(ctx, name)) > 0
}

// isUnknownToHarbor reports whether a request has an unknown path below /v2/, or a login and an
// unknown project. parts are the submatches of route.
func (f *Fake) isUnknownToHarbor(r *http.Request, parts []string) bool {
	if parts == nil {
		return strings.HasPrefix(r.URL.Path, "/v2/")
	}
	if f.NoReferrers && parts[2] == "referrers" {
		return true
	}
	project, _, hasProject := strings.Cut(parts[1], "/")
	return hasProject && r.Header.Get("Authorization") != "" && !f.hasProject(r.Context(), project)
}

// harborReferrers also lists the signatures in cosign's tag format, including superseded ones.
func (f *Fake) harborReferrers(w http.ResponseWriter, r *http.Request, repository string, subject digest.Digest) {
	// An error shows up in the test as missing referrers.
	list, _, _ := f.Store.Referrers(r.Context(), repository, subject, "", "", 1000)
	signatures, _ := f.Store.History(r.Context(), repository, images.DigestTag(subject)+".sig")
	for _, version := range signatures {
		if m, err := f.Store.Manifest(r.Context(), repository, version.Digest); err == nil {
			list = append(list, v1.Descriptor{MediaType: m.MediaType, Digest: m.Digest, Size: m.Size, ArtifactType: v1.MediaTypeImageConfig})
		}
	}
	sendReferrers(w, list)
}

func sendReferrers(w http.ResponseWriter, list []v1.Descriptor) {
	index := v1.Index{MediaType: v1.MediaTypeImageIndex, Manifests: append([]v1.Descriptor{}, list...)}
	index.SchemaVersion = 2
	w.Header().Set("Content-Type", index.MediaType)
	_ = json.NewEncoder(w).Encode(index) // The client notices an incomplete response.
}

var harborRoute = regexp.MustCompile(`^/api/v2.0/projects/([^/]+)/repositories(?:/([^/]+)/artifacts)?$`)

// harborAPI serves Harbor's own API, which treats a wrong password like a missing one.
func (f *Fake) harborAPI(w http.ResponseWriter, r *http.Request) {
	maySee := func(project string) bool {
		isMember := project == Project && hasPassword(r)
		return isMember || (f.Public && f.hasProject(r.Context(), project))
	}
	parts := harborRoute.FindStringSubmatch(r.URL.Path)
	switch {
	case r.URL.Path == "/api/v2.0/ping":
		_, _ = fmt.Fprint(w, "Pong")
	case r.URL.Path == "/api/v2.0/repositories":
		names, _, _ := f.Store.Repositories(r.Context(), "", math.MaxInt)
		sendHarborPage(w, r, harborRepositories(slices.DeleteFunc(names, func(name string) bool {
			project, _, _ := strings.Cut(name, "/")
			return !maySee(project)
		})))
	case parts == nil:
		refuse(w, http.StatusNotFound, "NOT_FOUND")
	case !maySee(parts[1]) && !hasPassword(r):
		refuse(w, http.StatusUnauthorized, "UNAUTHORIZED")
	case !maySee(parts[1]):
		refuse(w, http.StatusForbidden, "FORBIDDEN")
	case parts[2] == "":
		sendHarborPage(w, r, harborRepositories(f.below(r.Context(), parts[1])))
	default:
		sendHarborPage(w, r, f.harborArtifacts(r.Context(), parts[1]+"/"+strings.ReplaceAll(parts[2], "%2F", "/")))
	}
}

func harborRepositories(names []string) (items []any) {
	for _, name := range names {
		items = append(items, map[string]string{"name": name})
	}
	return items
}

// harborArtifacts omits the tags of signatures.
func (f *Fake) harborArtifacts(ctx context.Context, repository string) (items []any) {
	inventory, _ := f.Store.Inventory(ctx, repository)
	tags := make(map[digest.Digest][]any)
	for _, t := range inventory.Tags {
		if !strings.HasSuffix(t.Name, ".sig") {
			tags[t.Digest] = append(tags[t.Digest], map[string]any{"name": t.Name, "push_time": t.Changed})
		}
	}
	for _, d := range slices.Sorted(maps.Keys(tags)) {
		items = append(items, map[string]any{"digest": d, "tags": tags[d]})
	}
	if list, err := untagged.List(ctx, f.Store, untagged.Selection{Repository: repository}); err == nil {
		for _, image := range list.Images {
			items = append(items, map[string]any{"digest": image.Digest, "tags": nil})
		}
	}
	return items
}

func sendHarborPage(w http.ResponseWriter, r *http.Request, items []any) {
	page, _ := strconv.Atoi(r.FormValue("page"))
	size, _ := strconv.Atoi(r.FormValue("page_size"))
	size = cmp.Or(size, 10)
	if size > 100 {
		refuse(w, http.StatusUnprocessableEntity, "UNPROCESSABLE_ENTITY")
		return
	}
	items = items[min(len(items), max(0, page-1)*size):]
	send(w, append([]any{}, items[:min(len(items), size)]...))
}
