package importv1

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/v1"
)

// planParallel is the maximum number of tags that Plan examines in parallel.
const planParallel = 16

// Plan lists the work that Run will do. A Plan can be run only once.
type Plan struct {
	Report *Report
	work   []*work // one for each tag to import
	layers []*layer
}

// work is one task of a plan: a tag to import, with the layers of its image.
type work struct {
	tag   *Tag
	chain []*layer // the image and its ancestors, ending with the root
}

// layer represents an image of the old registry, where each image adds exactly one layer to its
// parent. All tags that need the layer share one value of this type.
type layer struct {
	id string

	inspectMu    sync.Mutex
	inspected    bool
	parent       string
	declaredSize int64 // the layer's size according to the key Size in the image's json file
	empty        bool  // the image's metadata declares the layer empty
	source       sourceState
	state        *blobState // the blob from an earlier import; nil if the layer must be converted
	err          error      // why the layer cannot be imported

	convertOnce sync.Once
	made        *blobState
	fail        error
	moved       int64 // how many bytes of this layer have been counted in Progress.BytesDone
}

// Plan determines the work for the selected tags, or for all tags if none is selected. It reads no
// layers and writes nothing. Errors that affect individual images go into the report. Plan returns
// an error only if it cannot build a plan at all.
func (im *Importer) Plan(ctx context.Context, selected []Selection) (*Plan, error) {
	p := &Plan{Report: &Report{DryRun: true, Format: im.opt.Format, Started: time.Now().UTC()}}
	if len(selected) == 0 {
		var repos []v1.Repository
		err := im.retry(ctx, func() (err error) {
			repos, err = im.source.Repositories(ctx)
			return err
		})
		if err != nil {
			return nil, cannotList("the old registry's repositories", err)
		}
		for _, r := range repos {
			selected = append(selected, Selection{Repository: r})
		}
	}
	for _, s := range selected {
		if err := im.retry(ctx, func() error { return im.addTags(ctx, p, s) }); err != nil {
			return nil, err
		}
	}
	for _, t := range p.Report.Tags {
		repository, _, _ := strings.Cut(t.To, ":")
		if err := im.target.store.Admit(repository); err != nil {
			return nil, err
		}
	}
	im.progress.tags.Store(int64(len(p.Report.Tags)))
	var mu sync.Mutex
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(planParallel)
	for _, t := range p.Report.Tags {
		if t.Private && !im.opt.IncludePrivate {
			t.Status = Failed
			t.Reason = "the repository was private, but here only the access rules protect it; check them, and add --yes"
			continue
		}
		g.Go(func() error {
			var w *work
			err := im.retry(gctx, func() (err error) {
				w, err = im.planTag(gctx, t)
				return err
			})
			switch {
			case err == nil:
				im.failures.Store(0)
			case gctx.Err() != nil:
				return context.Cause(gctx)
			default:
				t.Status, t.Reason = Failed, err.Error()
				if im.tooManyFailures(err) {
					return fmt.Errorf("the storage failed for %d tags in a row: %w", maxStorageFailures, err)
				}
			}
			if w != nil {
				mu.Lock()
				p.work = append(p.work, w)
				mu.Unlock()
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	slices.SortFunc(p.work, func(a, b *work) int { return strings.Compare(a.tag.To, b.tag.To) })
	im.count(p)
	p.Report.Finished = time.Now().UTC()
	return p, nil
}

// addTags adds the tags of a selection to the report.
func (im *Importer) addTags(ctx context.Context, p *Plan, s Selection) error {
	tags := []string{s.Tag}
	if s.Tag == "" {
		var err error
		tags, err = im.source.Tags(ctx, s.Repository)
		if errors.Is(err, v1.ErrNotExist) {
			return v1.Damage("repository "+s.Repository.String(), "the old registry does not have it")
		}
		if err != nil {
			return cannotList("the tags of "+s.Repository.String(), err)
		}
	}
	private, err := im.source.Private(ctx, s.Repository)
	if err != nil {
		return err
	}
	for _, to := range im.opt.names(s.Repository) {
		for _, tag := range tags {
			p.Report.Tags = append(p.Report.Tags, &Tag{
				From: s.Repository.String() + ":" + tag, To: to + ":" + tag, Status: Planned, Private: private,
			})
		}
	}
	return nil
}

// cannotList wraps the error from a failed attempt to list repositories or tags. If the Elliptics
// servers lack the secondary indexes that a listing needs, the error tells the user to name each
// tag instead.
func cannotList(what string, err error) error {
	if errors.Is(err, v1.ErrNoIndexes) {
		return fmt.Errorf("%s cannot be listed; name each tag to import as REPOSITORY:TAG: %w", what, err)
	}
	return fmt.Errorf("%s cannot be listed: %w", what, err)
}

// splitTag splits a name of the form repository:tag, such as Tag.From or Tag.To, at its last colon.
func splitTag(s string) (repo, tag string) {
	repo, tag, _ = strings.CutLast(s, ":")
	return repo, tag
}

// planTag returns the work for a tag, or nil if there is nothing to do.
func (im *Importer) planTag(ctx context.Context, t *Tag) (*work, error) {
	repo, tag := splitTag(t.To)
	if err := checkName(repo); err != nil {
		return nil, err
	}
	if !tagPattern.MatchString(tag) {
		return nil, v1.Damage("tag "+t.From, "its name is not a valid tag")
	}
	from, _ := splitTag(t.From)
	r, err := v1.ParseRepository(from)
	if err != nil {
		return nil, err
	}
	if t.Image, err = im.source.Tag(ctx, r, tag); err != nil {
		return nil, err
	}
	var state tagState
	if _, err := im.target.load(ctx, tagStateName(repo, tag), &state); err != nil {
		return nil, err
	}
	now, err := im.target.tagged(ctx, repo, tag)
	if err != nil {
		return nil, err
	}
	switch ours := slices.Contains(state.Manifests, now); {
	case now == "":
	case ours && state.Image == t.Image && state.Format == im.opt.Format && now == state.Manifests[len(state.Manifests)-1]:
		t.Status = Unchanged
		t.Reason = "an earlier run imported it"
		t.Manifest = now
		return nil, nil
	case !ours && !im.opt.Overwrite:
		t.Status = Kept
		t.Reason = "this tag was pushed to the new registry; --overwrite replaces it"
		t.Manifest = now
		return nil, nil
	}
	chain, warnings, err := im.chain(ctx, t.Image)
	t.Warnings, t.Layers = warnings, len(chain)
	if err != nil {
		return nil, err
	}
	return &work{t, chain}, nil
}

// chain returns the image with the given ID, followed by its parent and all further ancestors. It
// checks the metadata of each image, and compares the sequence with the image's ancestry file.
func (im *Importer) chain(ctx context.Context, id string) (chain []*layer, warnings []string, err error) {
	seen := make(map[string]bool)
	for next := id; next != ""; {
		if seen[next] {
			return nil, nil, v1.Damage("image "+id, "its ancestry has a cycle: %s is its own ancestor", next)
		}
		seen[next] = true
		l := im.layer(next)
		if err := im.inspect(ctx, l); err != nil {
			if next != id {
				err = fmt.Errorf("ancestor %d: %w", len(chain), err)
			}
			return nil, nil, err
		}
		chain = append(chain, l)
		next = l.parent
	}
	list, err := im.source.Ancestry(ctx, id)
	if err != nil {
		return nil, nil, err
	}
	if list == nil {
		return chain, []string{"it has no ancestry; its parents were followed"}, nil
	}
	if len(list) != len(chain) {
		return nil, nil, v1.Damage("image "+id, "its ancestry has %d images, but it has %d when its parents are followed", len(list), len(chain))
	}
	for i, l := range chain {
		if list[i] != l.id {
			return nil, nil, v1.Damage("image "+id, "image %d of its ancestry is %.80q, but the parents lead to %s", i, list[i], l.id)
		}
	}
	return chain, nil, nil
}

func (im *Importer) layer(id string) *layer {
	l, _ := im.layers.LoadOrStore(id, &layer{id: id})
	return l.(*layer)
}

// inspect reads a layer's metadata into l, without reading the layer's contents. It remembers a
// success or a permanent error. After a temporary error, the next call tries again.
func (im *Importer) inspect(ctx context.Context, l *layer) error {
	l.inspectMu.Lock()
	defer l.inspectMu.Unlock()
	if !l.inspected {
		l.err = im.describe(ctx, l)
		l.inspected = l.err == nil || permanent(l.err)
	}
	return l.err
}

func (im *Importer) describe(ctx context.Context, l *layer) error {
	img, err := im.source.Image(ctx, l.id)
	if err != nil {
		return err
	}
	l.parent = img.Parent
	l.declaredSize = img.Size
	l.empty = img.Empty
	unfinished, err := im.source.Unfinished(ctx, l.id)
	if err != nil {
		return err
	}
	if unfinished {
		return v1.Damage("image "+l.id, "its upload to the old registry was never completed")
	}
	l.source.Size, err = im.source.Size(ctx, v1.LayerPath(l.id))
	if errors.Is(err, v1.ErrNotExist) {
		l.source.Size, err = -1, nil
	}
	if err != nil {
		return err
	}
	if l.source.Checksums, err = im.source.Checksums(ctx, l.id); err != nil {
		return err
	}
	if l.source.Size < 0 && !l.empty && !emptyByChecksum(img, l.source.Checksums) {
		return v1.Damage("image "+l.id, "its layer is missing: there is no %s", v1.LayerPath(l.id))
	}
	var state blobState
	known, err := im.target.load(ctx, layerStateName(l.id), &state)
	if err != nil {
		return err
	}
	if !known || !state.Source.equal(l.source) {
		return nil
	}
	if !state.Empty {
		there, err := im.target.hasBlob(ctx, state.Digest)
		if err != nil {
			return err
		}
		if !there {
			return nil
		}
	}
	l.state = &state
	return nil
}

// count collects the distinct layers that the plan has to convert. It records their number and size
// in the plan's report, along with the number of layers that earlier runs have converted.
func (im *Importer) count(p *Plan) {
	seen := make(map[*layer]bool)
	for _, w := range p.work {
		for _, l := range w.chain {
			if seen[l] {
				continue
			}
			seen[l] = true
			if l.state != nil {
				p.Report.Layers.Known++
				continue
			}
			p.layers = append(p.layers, l)
			p.Report.Layers.Converted++
			p.Report.Layers.Remaining += max(l.source.Size, 0)
		}
	}
	im.progress.bytes.Store(p.Report.Layers.Remaining)
}
