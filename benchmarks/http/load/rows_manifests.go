package load

import (
	"context"
	"fmt"
	"slices"
	"strconv"
)

func number(n int) string { return fmt.Sprintf("%06d", n) }

const layers = 3 // the number of layers of a small image

// images returns n distinct images whose layers have the given size in bytes.
func (b *Bench) images(n int, layerSize int64) []*Image {
	images := make([]*Image, n)
	for i := range images {
		images[i] = NewImage(b.seed("image", i), layers, layerSize)
	}
	return images
}

// smallRepo returns the repository for the small image with index i. The images are spread over a
// few repositories, because concurrent builds usually push to different repositories.
func (b *Bench) smallRepo(i int) string { return b.repo("app-" + strconv.Itoa(i%clients)) }

func pushSmall(ctx context.Context, b *Bench) error {
	return b.pushImages(ctx, clients, b.images(b.Scale.Images, b.Scale.Layer))
}

func (b *Bench) pushImages(ctx context.Context, workers int, images []*Image) error {
	err := b.measure(ctx, workers, len(images), 1, func(ctx context.Context, i int) error {
		return b.Client.PushImage(ctx, b.smallRepo(i), b.tag(i), images[i])
	})
	if err != nil {
		return err
	}
	if b.result.Failed > 0 {
		return nil
	}
	return all(ctx, len(images), func(ctx context.Context, i int) error {
		return b.Client.PullImage(ctx, b.smallRepo(i), b.tag(i), images[i])
	})
}

func pullSmall(ctx context.Context, b *Bench) error {
	images := b.images(b.Scale.Images, b.Scale.Layer)
	err := all(ctx, len(images), func(ctx context.Context, i int) error {
		return b.Client.PushImage(ctx, b.smallRepo(i), b.tag(i), images[i])
	})
	if err != nil {
		return err
	}
	const times = 3 // A single run is too short to measure.
	return b.measure(ctx, clients, times*len(images), 1, func(ctx context.Context, i int) error {
		i %= len(images)
		return b.Client.PullImage(ctx, b.smallRepo(i), b.tag(i), images[i])
	})
}

// one pushes a single small image with a tag that no other row uses.
func (b *Bench) one(ctx context.Context, repo string) (*Image, error) {
	i := NewImage(b.seed("image", 0), 1, b.Scale.Layer)
	return i, b.Client.PushImage(ctx, repo, b.Unique+"-"+b.row, i)
}

func putTags(ctx context.Context, b *Bench) error { return b.addTags(ctx, clients, b.Scale.Tags) }

func (b *Bench) addTags(ctx context.Context, workers, tags int) error {
	repo := b.repo("tagged")
	i, err := b.one(ctx, repo)
	if err != nil {
		return err
	}
	err = b.measure(ctx, workers, tags, 1, func(ctx context.Context, n int) error {
		return b.Client.PutManifest(ctx, repo, b.tag(n), i)
	})
	if err != nil {
		return err
	}
	if b.result.Failed > 0 {
		return nil
	}
	return all(ctx, tags, func(ctx context.Context, n int) error { return b.Client.GetManifest(ctx, repo, b.tag(n), i) })
}

// tagged pushes one image with n tags.
func (b *Bench) tagged(ctx context.Context, n int) (repo string, i *Image, err error) {
	repo = b.repo("tagged")
	if i, err = b.one(ctx, repo); err != nil {
		return repo, i, err
	}
	return repo, i, b.tagAll(ctx, repo, i, n)
}

func (b *Bench) tagAll(ctx context.Context, repo string, i *Image, n int) error {
	var failed error
	// Make up to three passes, because a registry may reject some pushes under parallel load. Each
	// pass pushes only the tags that are still missing.
	for range 3 {
		failed = all(ctx, n, func(ctx context.Context, n int) error {
			if b.Client.HeadManifest(ctx, repo, b.tag(n), i) == nil {
				return nil
			}
			return b.Client.PutManifest(ctx, repo, b.tag(n), i)
		})
		if failed == nil {
			break
		}
	}
	return failed
}

// heads resolves a tag with a long history, because clients mostly poll tags such as "latest".
func heads(ctx context.Context, b *Bench) error {
	const moves = 50
	repo := b.repo("tagged")
	image, err := b.one(ctx, repo)
	if err != nil {
		return err
	}
	tag := b.tag(0)
	for n := range 1 + moves {
		image = image.again(b.seed("move", n))
		if err := b.Client.PutManifest(ctx, repo, tag, image); err != nil {
			return err
		}
	}
	return b.measure(ctx, clients, b.Scale.Heads, 1, func(ctx context.Context, _ int) error {
		return b.Client.HeadManifest(ctx, repo, tag, image)
	})
}

func list(ctx context.Context, b *Bench) error { return b.listTags(ctx, 0) }

func listPages(ctx context.Context, b *Bench) error { return b.listTags(ctx, b.Scale.Page) }

// listTags pushes tags, and then measures how fast the registry lists them. size is the page size,
// or 0 for no pagination.
func (b *Bench) listTags(ctx context.Context, size int) error {
	repo, _, err := b.tagged(ctx, b.Scale.Listed)
	if err != nil {
		return err
	}
	want := []string{b.Unique + "-" + b.row}
	for n := range b.Scale.Listed {
		want = append(want, b.tag(n))
	}
	return b.measure(ctx, 1, b.Scale.Walks, 1, func(ctx context.Context, _ int) error {
		got, err := b.Client.Tags(ctx, repo, "", size, 0)
		if err != nil {
			return err
		}
		return sameNames(got[:min(len(got), len(want))], want)
	})
}

// newRepositories pushes small images with one layer to new repositories.
func newRepositories(ctx context.Context, b *Bench) error {
	images := make([]*Image, b.Scale.Repositories)
	for i := range images {
		images[i] = NewImage(b.seed("image", i), 1, 1<<10)
	}
	repo := func(i int) string { return b.repo("new-" + number(i)) }
	err := b.measure(ctx, clients, len(images), 1, func(ctx context.Context, i int) error {
		return b.Client.PushImage(ctx, repo(i), "1", images[i])
	})
	if err != nil {
		return err
	}
	if b.result.Failed > 0 {
		return nil
	}
	return all(ctx, len(images), func(ctx context.Context, i int) error { return b.Client.PullImage(ctx, repo(i), "1", images[i]) })
}

// catalog creates repositories and measures listing them. It tolerates other repositories that
// already exist in the registry.
func catalog(ctx context.Context, b *Bench) error {
	from := b.repo("0")
	i, err := b.one(ctx, from)
	if err != nil {
		return err
	}
	want := make([]string, b.Scale.Repositories)
	for n := range want {
		want[n] = b.repo("listed-" + number(n))
	}
	if err := all(ctx, len(want), func(ctx context.Context, n int) error { return b.mountImage(ctx, want[n], from, "1", i) }); err != nil {
		return err
	}
	last, pages := from, (len(want)+b.Scale.Page-1)/b.Scale.Page
	return b.measure(ctx, 1, b.Scale.Walks, 1, func(ctx context.Context, _ int) error {
		got, err := b.Client.Catalog(ctx, last, b.Scale.Page, pages)
		if err != nil {
			return err
		}
		return sameNames(got[:min(len(got), len(want))], want)
	})
}

// mountImage copies an image to another repository by mounting its blobs.
func (b *Bench) mountImage(ctx context.Context, repo, from, tag string, i *Image) error {
	for _, blob := range i.blobs() {
		if err := b.Client.Mount(ctx, repo, from, blob); err != nil {
			return err
		}
	}
	return b.Client.PutManifest(ctx, repo, tag, i)
}

func deleteManifests(ctx context.Context, b *Bench) error {
	return b.deleteTagged(ctx, clients, b.Scale.Deletes)
}

// deleteTagged deletes manifests that have one tag each.
func (b *Bench) deleteTagged(ctx context.Context, workers, manifests int) error {
	repo := b.repo("deleted")
	first, err := b.one(ctx, repo)
	if err != nil {
		return err
	}
	images := make([]*Image, manifests)
	for n := range images {
		images[n] = first.again(b.seed("image", n+1))
	}
	if err := all(ctx, len(images), func(ctx context.Context, n int) error {
		return b.Client.PutManifest(ctx, repo, b.tag(n), images[n])
	}); err != nil {
		return err
	}
	err = b.measure(ctx, workers, len(images), 1, func(ctx context.Context, n int) error {
		return b.Client.DeleteManifest(ctx, repo, images[n])
	})
	if err != nil {
		return err
	}
	if b.result.Failed > 0 {
		return nil
	}
	err = all(ctx, len(images), func(ctx context.Context, n int) error {
		if err := b.Client.Missing(ctx, repo, images[n].Manifest.Digest); err != nil {
			return err
		}
		return b.Client.Missing(ctx, repo, b.tag(n))
	})
	if err != nil {
		return err
	}
	left, err := b.Client.Tags(ctx, repo, "", 0, 0)
	if want := b.Unique + "-" + b.row; err == nil && !slices.Equal(left, []string{want}) {
		err = fmt.Errorf("the tags %.10v remain, but only %s should remain", left, want)
	}
	return err
}
