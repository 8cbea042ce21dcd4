package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/state"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

var (
	blobsReturning     = problem.Define("recovery-blobs-returning", problem.Warning)
	recoveryIncomplete = problem.Define("recovery-incomplete", problem.Warning)
)

// recoveryProblems reports what is still missing after the registry was restored from the bucket:
// blobs that have not been copied back to the disk yet, and images that could not be restored.
func (s *Server) recoveryProblems(ctx context.Context) (problems []problem.Problem, err error) {
	if s.host.backup == nil {
		return nil, nil
	}
	status := s.host.backup.Status()
	if n := status.ReturningBlobs; n > 0 {
		problems = append(problems, blobsReturning.New(
			fmt.Sprintf("%d blobs have not returned from the bucket to the disk yet, so their pulls depend on the bucket", n),
			`keep the bucket available, and wait; "bucket status" shows the progress`))
	}
	r := status.Recovery
	if r == nil {
		return problems, nil
	}
	for _, p := range r.Problems {
		replaced, err := s.isPushedAgain(ctx, r, p)
		if err != nil {
			return problems, err
		}
		if !replaced {
			return append(problems, recoveryIncomplete.New(
				fmt.Sprintf("the recovery from the bucket is incomplete, as for %s", p),
				`push the images that "bucket status" lists again`).Dismissible(r.Time.UTC().Format(time.RFC3339))), nil
		}
	}
	return problems, nil
}

// isPushedAgain reports whether a client has pushed the tag or image that p names since the
// recovery r. p is one of the items that the recovery failed to restore.
func (s *Server) isPushedAgain(ctx context.Context, r *state.Recovery, p images.Problem) (bool, error) {
	switch {
	case p.Tag != "":
		tag, err := s.host.store.Tag(ctx, p.Repository, p.Tag)
		if errors.Is(err, images.ErrTagUnknown) {
			return false, nil
		}
		return err == nil && tag.Set.After(r.Time), err
	case p.Digest != "":
		_, err := s.host.store.Manifest(ctx, p.Repository, p.Digest)
		if errors.Is(err, images.ErrManifestUnknown) {
			return false, nil
		}
		return err == nil, err
	}
	return false, nil
}
