package inspect

import (
	"cmp"
	"context"
	"fmt"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/route"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// Annotation returns an annotation of the index or of its image, or else the label of that name.
func (t *Target) Annotation(config *Config, name string) string {
	return cmp.Or(t.Parsed.Annotations[name], t.Image.Annotations[name], config.Config.Labels[name])
}

// About is what the list of repositories says about a repository's newest image.
type About struct {
	Digest            digest.Digest
	Kind, Description string
	Role              label.Role
}

const (
	maxAbouts      = 10_000 // the capacity of the cache
	maxDescription = 200    // in characters
)

// ReadAbout returns the kind and the description of an image, from the cache if possible.
func (in *Inspector) ReadAbout(ctx context.Context, repository string, d digest.Digest) (About, error) {
	reference := repository + "@" + string(d)
	if a, ok := in.abouts.Get(reference); ok {
		return a, nil
	}
	return route.WithSemaphore(ctx, in.summaries, 1, func() (About, error) {
		ctx, release := store.AsWorker(ctx)
		defer release()
		t, err := in.Resolve(ctx, reference, "")
		if err != nil {
			return About{}, err
		}
		config, err := in.ReadConfig(ctx, repository, t.Image)
		a := About{
			Digest:      d,
			Kind:        classify(t.Parsed, false, nil),
			Role:        t.Parsed.role(config, err),
			Description: fmt.Sprintf("%.*s", maxDescription, t.Annotation(config, v1.AnnotationDescription)),
		}
		if err == nil || isPermanent(err) {
			in.abouts.Put(reference, a, 1)
		}
		return a, nil
	})
}
