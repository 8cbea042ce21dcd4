package load

import (
	"context"
	"fmt"
)

// FilledRepository is the repository in which Fill creates its tags.
const FilledRepository = "filled/tags"

// Fill specifies how many objects to create when a registry is filled through its API.
type Fill struct {
	Tags         int // the number of tags in FilledRepository; each manifest gets a hundred of them
	Repositories int
	Blobs        int // the number of tiny blobs, spread over at most a thousand repositories
}

// Union returns a Fill in which each field has the larger of the two values.
func (f Fill) Union(other Fill) Fill {
	return Fill{max(f.Tags, other.Tags), max(f.Repositories, other.Repositories), max(f.Blobs, other.Blobs)}
}

// FillOf returns a Fill in which a single count is set to n. The argument what selects the count:
// "tags", "repositories", or "blobs". These are the names that Run passes to its progress callback.
func FillOf(what string, n int) (f Fill) {
	switch what {
	case fillTags:
		f.Tags = n
	case fillRepositories:
		f.Repositories = n
	case fillBlobs:
		f.Blobs = n
	}
	return f
}

// These are the kinds of objects whose progress Run reports.
const (
	fillTags         = "tags"
	fillRepositories = "repositories"
	fillBlobs        = "blobs"
)

// tagsOfOne is the number of tags per manifest in a filled repository.
const tagsOfOne = 100

// spread returns the ith name for filling a registry. Its prefix cycles from 00 to ff, so that
// these names sort both before and after the names that the measured rows create.
func spread(i int) string { return fmt.Sprintf("%02x-%08d", i%256, i) }

// Run pushes objects until the registry holds the counts in f. existing gives the counts that an
// earlier run has reached, and Run continues from there. If report is not nil, Run calls it
// periodically with the progress.
func (f Fill) Run(ctx context.Context, c *Client, existing Fill, report func(what string, done int)) error {
	b := &Bench{Client: c, Unique: "fill"}
	base := NewImage("fill", 1, 100)
	const from = "filled/base"
	if err := c.PushImage(ctx, from, "1", base); err != nil {
		return err
	}
	if err := b.mountImage(ctx, FilledRepository, from, "1", base); err != nil {
		return err
	}
	steps := []struct {
		what     string
		from, to int
		do       func(ctx context.Context, i int) error
	}{
		{fillTags, existing.Tags, f.Tags, func(ctx context.Context, i int) error {
			return c.PutManifest(ctx, FilledRepository, spread(i), base.again(fmt.Sprint("fill ", i/tagsOfOne)))
		}},
		{fillRepositories, existing.Repositories, f.Repositories, func(ctx context.Context, i int) error {
			return b.mountImage(ctx, "bench/"+spread(i), from, "1", base)
		}},
		{fillBlobs, existing.Blobs, f.Blobs, func(ctx context.Context, i int) error {
			return c.PutBlob(ctx, fmt.Sprintf("filled/blobs-%03d", i%1000), numberedBlob(base.Layers[0], uint64(i)))
		}},
	}
	for _, s := range steps {
		const portion = 10_000
		for at := s.from; at < s.to; at += portion {
			n := min(portion, s.to-at)
			if err := all(ctx, n, func(ctx context.Context, i int) error { return retry(ctx, func() error { return s.do(ctx, at+i) }) }); err != nil {
				return fmt.Errorf("filling with %s: %w", s.what, err)
			}
			if report != nil {
				report(s.what, at+n)
			}
		}
	}
	return nil
}

// retry calls do up to five times, until it succeeds. Retries cannot distort the results, because
// filling a registry is not measured.
func retry(ctx context.Context, do func() error) (err error) {
	for range 5 {
		if err = do(); err == nil || ctx.Err() != nil {
			return err
		}
	}
	return err
}
