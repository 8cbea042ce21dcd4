package load

import (
	"context"
	"errors"
	"math/rand/v2"
)

// Row is one benchmark. Its results form one row of the printed table.
type Row struct {
	Key   string // the name that selects this row in the -rows flag
	Title string
	Unit  string
	// Large is true if the row transfers a blob of Scale.Size bytes.
	Large bool

	run func(ctx context.Context, b *Bench) error
}

// Rows are all rows, in the order of the table.
var Rows = []Row{
	{Key: "push", Title: "push a large blob, streamed", Unit: "MiB/s", Large: true, run: push},
	{Key: "push-chunks", Title: "push it in chunks", Unit: "MiB/s", Large: true, run: pushChunks},
	{Key: "push-four", Title: "push its quarters, four at once", Unit: "MiB/s", Large: true, run: pushFour},
	{Key: "pull-first", Title: "first pull of a large blob", Unit: "MiB/s", Large: true, run: pullFirst},
	{Key: "pull", Title: "pull it again", Unit: "MiB/s", Large: true, run: pull},
	{Key: "pull-four", Title: "pull it again, four clients", Unit: "MiB/s", Large: true, run: pullFour},
	{Key: "pull-quarters", Title: "pull its quarters again, four at once", Unit: "MiB/s", Large: true, run: pullQuarters},
	{Key: "ranges-first", Title: "first pull in ranges, one client", Unit: "MiB/s", Large: true, run: firstRanges},
	{Key: "ranges", Title: "the same ranges again", Unit: "MiB/s", Large: true, run: ranges},
	{Key: "open-ranges", Title: "open ranges of it that are closed early, four clients", Unit: "MiB/s", Large: true, run: openRanges},
	{Key: "push-small", Title: "push small images, 8 clients", Unit: "images/s", run: pushSmall},
	{Key: "pull-small", Title: "pull them, 8 clients", Unit: "images/s", run: pullSmall},
	{Key: "tags", Title: "PUT of tags of one manifest, 8 clients", Unit: "tags/s", run: putTags},
	{Key: "head", Title: "HEAD of a tag that has moved 50 times, 8 clients", Unit: "requests/s", run: heads},
	{Key: "list", Title: "list of tags", Unit: "lists/s", run: list},
	{Key: "list-pages", Title: "the same in pages", Unit: "lists/s", run: listPages},
	{Key: "repositories", Title: "new repositories, 8 clients", Unit: "repositories/s", run: newRepositories},
	{Key: "catalog", Title: "catalog in pages", Unit: "lists/s", run: catalog},
	{Key: "delete", Title: "DELETE of manifests, 8 clients", Unit: "manifests/s", run: deleteManifests},
	{Key: "resume", Title: "uploads that are cut and resumed, 4 clients", Unit: "uploads/s", run: resume},
	{Key: "mount", Title: "mounts, 8 clients", Unit: "mounts/s", run: mounts},
	{Key: "few-deletes", Title: "DELETE of 100 tagged manifests, 4 clients", Unit: "manifests/s", run: fewDeletes},
	{Key: "few-mounts", Title: "mounts, 4 clients", Unit: "mounts/s", run: fewMounts},
	{Key: "few-repositories", Title: "new repositories from two mounts and a manifest, 4 clients", Unit: "repositories/s", run: fewRepositories},
	{Key: "one-push", Title: "push images with three streamed layers of 256 KiB, one client", Unit: "images/s", run: onePush},
	{Key: "one-tag", Title: "PUT of tags, one client", Unit: "tags/s", run: oneTag},
	{Key: "one-delete", Title: "DELETE of tagged manifests, one client", Unit: "manifests/s", run: oneDelete},
}

const mib = 1 << 20

func push(ctx context.Context, b *Bench) error { return b.pushLarge(ctx, 1, 0) }

func pushChunks(ctx context.Context, b *Bench) error { return b.pushLarge(ctx, 1, b.Scale.Chunk) }

func pushFour(ctx context.Context, b *Bench) error { return b.pushLarge(ctx, 4, 0) }

// pushLarge measures n concurrent pushes of blobs that total Scale.Size bytes, and then pulls the
// blobs to verify them. Each blob is sent in parts of chunk bytes, or in one request if chunk is 0.
func (b *Bench) pushLarge(ctx context.Context, n int, chunk int64) error {
	repo := b.repo("large")
	size := b.Scale.Size / int64(n)
	blobs := make([]*Blob, n)
	for i := range blobs {
		blobs[i] = NewBlob(b.seed("blob", i), size)
	}
	err := b.measure(ctx, n, n, float64(size)/mib, func(ctx context.Context, i int) error {
		return b.Client.PushBlob(ctx, repo, blobs[i], chunk)
	})
	if err != nil {
		return err
	}
	if b.result.Failed > 0 {
		return nil
	}
	return all(ctx, n, func(ctx context.Context, i int) error { return b.Client.PullBlob(ctx, repo, blobs[i]) })
}

// large pushes a large blob.
func (b *Bench) large(ctx context.Context) (repo string, _ *Blob, err error) {
	repo, blob := b.repo("large"), NewBlob(b.seed("blob", 0), b.Scale.Size)
	return repo, blob, b.Client.PushBlob(ctx, repo, blob, 0)
}

// repetitions is how often a repeated pull is measured, because a single one is too short.
const repetitions = 8

func pullFirst(ctx context.Context, b *Bench) error {
	repo, blob, err := b.large(ctx)
	if err != nil {
		return err
	}
	return b.measure(ctx, 1, 1, float64(blob.Size)/mib, func(ctx context.Context, _ int) error {
		return b.Client.PullBlob(ctx, repo, blob)
	})
}

func pull(ctx context.Context, b *Bench) error { return b.pullAgain(ctx, 1, 1) }

func pullFour(ctx context.Context, b *Bench) error { return b.pullAgain(ctx, 1, 4) }

func pullQuarters(ctx context.Context, b *Bench) error { return b.pullAgain(ctx, 4, 4) }

// pullAgain measures repeated pulls of n blobs that total Scale.Size bytes, as in a rollout. Each
// blob has just been pulled once.
func (b *Bench) pullAgain(ctx context.Context, n, workers int) error {
	repo := b.repo("large")
	size := b.Scale.Size / int64(n)
	blobs := make([]*Blob, n)
	for i := range blobs {
		blobs[i] = NewBlob(b.seed("blob", i), size)
		if err := b.Client.PushBlob(ctx, repo, blobs[i], 0); err != nil {
			return err
		}
	}
	pullOne := func(ctx context.Context, i int) error { return b.Client.PullBlob(ctx, repo, blobs[i%n]) }
	if err := all(ctx, n, pullOne); err != nil {
		return err
	}
	return b.measure(ctx, workers, n*repetitions, float64(size)/mib, pullOne)
}

// pieces divides a blob of Scale.Size bytes into ranges of Scale.Range bytes, and returns the
// offset of each range.
func (b *Bench) pieces() []int64 {
	var offsets []int64
	for at := int64(0); at < b.Scale.Size; at += b.Scale.Range {
		offsets = append(offsets, at)
	}
	return offsets
}

func firstRanges(ctx context.Context, b *Bench) error {
	repo, blob, err := b.large(ctx)
	if err != nil {
		return err
	}
	return b.pullRanges(ctx, repo, blob, 1)
}

func ranges(ctx context.Context, b *Bench) error {
	repo, blob, err := b.large(ctx)
	if err != nil {
		return err
	}
	if err := b.Client.PullBlob(ctx, repo, blob); err != nil {
		return err
	}
	return b.pullRanges(ctx, repo, blob, repetitions/2)
}

// pullRanges measures pulls of all pieces of a blob in a random order, the given number of times.
func (b *Bench) pullRanges(ctx context.Context, repo string, blob *Blob, times int) error {
	offsets := b.pieces()
	rand.New(rand.NewPCG(1, 2)).Shuffle(len(offsets), func(i, j int) { offsets[i], offsets[j] = offsets[j], offsets[i] })
	return b.measure(ctx, 1, times*len(offsets), float64(b.Scale.Range)/mib, func(ctx context.Context, i int) error {
		offset := offsets[i%len(offsets)]
		return b.Client.PullRange(ctx, repo, blob, offset, min(b.Scale.Range, blob.Size-offset))
	})
}

// openRanges sends range requests without an end offset, as containerd does when it fetches a layer
// in parallel.
func openRanges(ctx context.Context, b *Bench) error {
	repo, blob, err := b.large(ctx)
	if err != nil {
		return err
	}
	offsets := b.pieces()
	err = b.measure(ctx, 4, len(offsets), float64(b.Scale.Range)/mib, func(ctx context.Context, i int) error {
		return b.Client.PullOpen(ctx, repo, blob, offsets[i], min(b.Scale.Range, blob.Size-offsets[i]))
	})
	b.result.Ratios[ReceivedOfBlob] = float64(b.result.Received) / float64(blob.Size)
	return err
}

// ReceivedOfBlob is the key of the ratio that openRanges reports: the bytes that the client's
// sockets received, divided by the size of the blob.
const ReceivedOfBlob = "received"

func resume(ctx context.Context, b *Bench) error {
	repo := b.repo("resumed")
	blobs := make([]*Blob, b.Scale.Resumes)
	for i := range blobs {
		blobs[i] = NewBlob(b.seed("blob", i), b.Scale.Resumed)
	}
	done := make([]bool, len(blobs))
	err := b.measure(ctx, 4, len(blobs), 1, func(ctx context.Context, i int) error {
		err := b.Client.Resume(ctx, repo, blobs[i], b.Scale.Resumed*5/8)
		done[i] = err == nil
		return err
	})
	if err != nil {
		return err
	}
	return all(ctx, len(blobs), func(ctx context.Context, i int) error {
		if !done[i] {
			return nil
		}
		return b.Client.PullBlob(ctx, repo, blobs[i])
	})
}

func mounts(ctx context.Context, b *Bench) error { return b.mountBlobs(ctx, clients) }

func (b *Bench) mountBlobs(ctx context.Context, workers int) error {
	const blobsMounted = 20
	from := b.repo("from")
	blobs := make([]*Blob, min(blobsMounted, b.Scale.Mounts))
	for i := range blobs {
		blobs[i] = NewBlob(b.seed("blob", i), b.Scale.Layer)
		if err := b.Client.PushBlob(ctx, from, blobs[i], 0); err != nil {
			return err
		}
	}
	// Mount each blob into several repositories.
	to := func(i int) (string, *Blob) {
		return b.repo("to-" + number(i/len(blobs))), blobs[i%len(blobs)]
	}
	err := b.measure(ctx, workers, b.Scale.Mounts, 1, func(ctx context.Context, i int) error {
		repo, blob := to(i)
		return b.Client.Mount(ctx, repo, from, blob)
	})
	if err != nil {
		return err
	}
	if b.result.Failed > 0 {
		return nil
	}
	return all(ctx, b.Scale.Mounts, func(ctx context.Context, i int) error {
		repo, blob := to(i)
		has, err := b.Client.HasBlob(ctx, repo, blob)
		if err == nil && !has {
			err = errors.New("a blob is missing after it was mounted")
		}
		if err == nil && i%len(blobs) == 0 {
			err = b.Client.PullBlob(ctx, repo, blob)
		}
		return err
	})
}
