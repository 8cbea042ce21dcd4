package web

import (
	"cmp"
	"context"
	"fmt"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// annotation returns an annotation of the index or of its image, or else the label of that name.
func (t *target) annotation(config *v1.Image, name string) string {
	return cmp.Or(t.parsed.Annotations[name], t.image.Annotations[name], config.Config.Labels[name])
}

// isPublic reports whether clients can pull from a repository without a login.
func (h *Handler) isPublic(viewer *Viewer, repository string) bool {
	_, allowed := h.accessRules().Allows(policy.User{}, repository, policy.Pull)
	return allowed || !viewer.Users
}

// about is what the list of repositories says about a repository's newest image.
type about struct{ Kind, Description string }

const (
	maxAbouts      = 10_000 // the capacity of the cache
	maxDescription = 200    // in characters
)

// describeRepositories sets About in each row whose newest image can be read. The repository's own
// page reports an error.
func (h *Handler) describeRepositories(r *request, rows []Repository) {
	var g errgroup.Group
	g.SetLimit(readsAtOnce)
	for i, row := range rows {
		g.Go(func() error {
			tag, err := h.opt.Images.Tag(r.Context(), row.Name, row.Newest)
			if err == nil {
				rows[i].About, err = h.inspector.readAbout(r.Context(), row.Name, tag.Digest)
			}
			return err
		})
	}
	_ = g.Wait()
}

// readAbout returns the kind and the description of an image, from the cache if possible.
func (in *inspector) readAbout(ctx context.Context, repository string, d digest.Digest) (about, error) {
	reference := repository + "@" + string(d)
	if a, ok := in.abouts.Get(reference); ok {
		return a, nil
	}
	return withReader(ctx, in.summaries, 1, func() (about, error) {
		t, err := in.resolve(ctx, reference, "")
		if err != nil {
			return about{}, err
		}
		config, err := in.readConfig(ctx, repository, t.image)
		a := about{
			Kind:        classify(t.manifest.ArtifactType, t.parsed, false, nil),
			Description: fmt.Sprintf("%.*s", maxDescription, t.annotation(config, v1.AnnotationDescription)),
		}
		if err == nil || isPermanent(err) {
			in.abouts.Put(reference, a, 1)
		}
		return a, nil
	})
}
