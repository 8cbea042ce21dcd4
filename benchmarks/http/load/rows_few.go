package load

import "context"

// The rows in this file show how many fsyncs and round trips a small write has to wait for. They
// use few clients, so that requests rarely share an fsync. They also use small repositories, so
// that the result is not distorted if a registry scans the entire repository for each request.

const (
	fewClients   = 4
	fewManifests = 100
	fewImages    = 20
	// streamedLayer is too large for this project's registry to store it inside the blob's record.
	streamedLayer = 256 << 10
)

func onePush(ctx context.Context, b *Bench) error {
	return b.pushImages(ctx, 1, b.images(min(fewImages, b.Scale.Images), streamedLayer))
}

func oneTag(ctx context.Context, b *Bench) error {
	return b.addTags(ctx, 1, min(fewManifests, b.Scale.Tags))
}

func oneDelete(ctx context.Context, b *Bench) error {
	return b.deleteTagged(ctx, 1, min(fewManifests, b.Scale.Deletes))
}

func fewDeletes(ctx context.Context, b *Bench) error {
	return b.deleteTagged(ctx, fewClients, min(fewManifests, b.Scale.Deletes))
}

func fewMounts(ctx context.Context, b *Bench) error { return b.mountBlobs(ctx, fewClients) }

// fewRepositories copies an image with one layer to new repositories, as a pipeline does when it
// promotes an image from staging to production.
func fewRepositories(ctx context.Context, b *Bench) error {
	from := b.repo("from")
	image, err := b.one(ctx, from)
	if err != nil {
		return err
	}
	repo := func(i int) string { return b.repo("new-" + number(i)) }
	err = b.measure(ctx, fewClients, b.Scale.Repositories, 1, func(ctx context.Context, i int) error {
		return b.mountImage(ctx, repo(i), from, "1", image)
	})
	if err != nil {
		return err
	}
	if b.result.Failed > 0 {
		return nil
	}
	return all(ctx, b.Scale.Repositories, func(ctx context.Context, i int) error { return b.Client.PullImage(ctx, repo(i), "1", image) })
}
