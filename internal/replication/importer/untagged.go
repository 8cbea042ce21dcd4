package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// copyUntagged imports the untagged images of a repository in a running registry, which deployments
// may pin by digest.
func (im *Importer) copyUntagged(ctx context.Context, from string) error {
	digests, err := im.client.Untagged(ctx, from)
	switch {
	case errors.Is(err, remote.ErrNoUntaggedList):
		im.note("the source cannot list its untagged images, so they are not imported; if clients pull them by digest, tag them, or import the source's files")
		return nil
	case isFatal(ctx, err):
		return cmp.Or(err, context.Cause(ctx))
	case err != nil:
		im.problem(Problem{Repository: from, Reason: fmt.Sprintf("cannot list its untagged images: %v; to import only tagged images, add --tags '*'", err)})
		return nil
	case len(digests) == 0:
		return nil
	}
	r := im.newRepositoryImport(from)
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(im.atOnce)
	for _, d := range digests {
		g.Go(func() error { return r.manifest(gctx, d, "") })
	}
	err = g.Wait()
	r.reportRefused()
	im.mu.Lock()
	defer im.mu.Unlock()
	im.coverage.AddRepository(from)
	im.report.addCopies(r.counts())
	return err
}
