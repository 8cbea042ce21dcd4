package server

import (
	"context"
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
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
		replaced, err := bucket.IsPushedAgain(ctx, s.host.store, p, r.Time)
		if err != nil {
			return problems, err
		}
		if !replaced {
			return append(problems, recoveryIncomplete.New(
				fmt.Sprintf("the recovery from the bucket is incomplete, as for %s", p),
				`push the images that "bucket status" lists again`).Dismissible(p.String())), nil
		}
	}
	return problems, nil
}
