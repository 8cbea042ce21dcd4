package blockadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/rootfs"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// maxPaths limits Layer.Paths.
const maxPaths = 20

// FileRequest asks for a block of the layers that have a file's content.
type FileRequest struct {
	Image string // REPOSITORY:TAG, or REPOSITORY@DIGEST with the digest of a manifest or a layer
	Path  string
	// BucketHistory is how long the bucket keeps its snapshots, or 0 without a bucket.
	BucketHistory time.Duration
}

// Progress counts the compressed bytes that PlanFile reads.
type Progress struct{ Done, Total atomic.Int64 }

func (p *Progress) counting(r io.Reader) io.Reader {
	if p == nil {
		return r
	}
	return countingReader{r, &p.Done}
}

type countingReader struct {
	from  io.Reader
	count *atomic.Int64
}

func (r countingReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	r.count.Add(int64(n))
	return n, err
}

// fileSearch finds the layers of one repository that have a file. The hash of its content stays in
// memory, because it would let somebody guess a short password.
type fileSearch struct {
	Operator
	plan       *Plan
	repository string
	progress   *Progress

	layers    []v1.Descriptor        // the distinct layers of the repository
	mustExist map[digest.Digest]bool // those of live pushed images
	content   fileContent
}

type fileContent struct {
	size int64
	hash digest.Digest
}

// PlanFile is like Plan, for the layers in an image's repository that have the content of one of
// the image's files, under any path. Apply then adds the block.
func (o Operator) PlanFile(ctx context.Context, request FileRequest, progress *Progress) (*Plan, error) {
	ctx = store.IgnoreGaps(ctx) // Damage must not prevent a block, and the search reports its gaps.
	stored, err := o.Images.Store.StoredDenylist(ctx)
	if err != nil {
		return nil, err
	}
	image, err := o.resolve(ctx, request.Image, nil)
	if err != nil {
		return nil, err
	}
	if image.Repository == "" {
		return nil, invalidf("a file needs the image's repository; give REPOSITORY:TAG or REPOSITORY@DIGEST")
	}
	name := path.Clean("/" + request.Path)
	p := &Plan{Images: []Image{}, search: denylist.SearchID(image.Repository, name)}
	s := &fileSearch{Operator: o, plan: p, repository: image.Repository, progress: progress, mustExist: make(map[digest.Digest]bool)}
	if err := s.listLayers(ctx); err != nil {
		return nil, err
	}
	if len(p.Problems) > 0 {
		p.addGap("")
	}
	own, err := s.layersOf(ctx, image.Digest)
	if err != nil {
		return nil, err
	}
	for _, layer := range slices.Concat(own, s.layers) {
		progress.Total.Add(layer.Size)
	}
	source, err := s.readFile(ctx, own, name)
	if err != nil {
		return nil, err
	}
	// The file's own layer comes first, and names the block.
	s.layers = slices.Insert(slices.DeleteFunc(s.layers, func(l v1.Descriptor) bool { return l.Digest == source.Digest }), 0, source)
	if err := s.searchLayers(ctx); err != nil {
		return nil, err
	}
	if err := s.spareCached(ctx); err != nil {
		return nil, err
	}
	p.Digest = p.Layers[0].Digest
	p.named = images.ImageRef{Repository: image.Repository, Digest: p.Digest}
	p.Warnings = append(p.Warnings, fmt.Sprintf("only %s was searched for the file; if another repository has it in other layers, repeat the command there", image.Repository))
	if request.BucketHistory > 0 {
		expiry := o.Images.Store.Now().Add(request.BucketHistory).UTC().Format(time.DateOnly)
		p.Warnings = append(p.Warnings, "the layers that only the bucket's old snapshots have were not searched; those snapshots expire by "+expiry)
	}
	return p, o.planLayers(ctx, p, stored)
}

func invalidf(format string, args ...any) error {
	return imageadmin.Error{Kind: imageadmin.Invalid, Err: fmt.Errorf(format, args...)}
}

// layersIn also returns the layers that the index of a build cache lists.
func layersIn(doc *db.Document) []v1.Descriptor {
	blobs := slices.DeleteFunc(slices.Clone(doc.Manifests), func(d v1.Descriptor) bool { return db.IsManifestType(d.MediaType) })
	return slices.Concat(doc.Layers, blobs)
}

// listLayers finds the layers of the repository's live and restorable manifests.
func (s *fileSearch) listLayers(ctx context.Context) error {
	isOwn := func(repository string) bool { return repository == s.repository }
	all, err := s.Search.Select(ctx, isOwn, nil, func(string, digest.Digest) (bool, error) { return true, nil })
	if err != nil {
		return err
	}
	s.plan.Problems = append(s.plan.Problems, s.gapsOf(all)...)
	for _, image := range all.Copies {
		m, err := s.Images.Store.ManifestEvenIfDeleted(ctx, s.repository, image.Digest)
		if errors.Is(err, images.ErrManifestUnknown) {
			continue
		}
		if err != nil {
			s.plan.Problems = append(s.plan.Problems, fmt.Sprintf("the image %s was not searched: %v", image.Digest, err))
			continue
		}
		for _, layer := range layersIn(m.Document()) {
			mustExist, isKnown := s.mustExist[layer.Digest]
			if !isKnown {
				s.layers = append(s.layers, layer)
			}
			s.mustExist[layer.Digest] = mustExist || (!image.Deleted && m.Origin == "" && len(layer.URLs) == 0)
		}
	}
	return ctx.Err()
}

// layersOf returns the layers of a manifest and of its platforms, or else the layer d itself.
func (s *fileSearch) layersOf(ctx context.Context, d digest.Digest) (layers []v1.Descriptor, _ error) {
	if i := slices.IndexFunc(s.layers, func(l v1.Descriptor) bool { return l.Digest == d }); i >= 0 {
		return []v1.Descriptor{s.layers[i]}, nil
	}
	seen := make(map[digest.Digest]bool)
	for queue := []digest.Digest{d}; len(queue) > 0; queue = queue[1:] {
		if seen[queue[0]] {
			continue
		}
		seen[queue[0]] = true
		m, err := s.Images.Store.ManifestEvenIfDeleted(ctx, s.repository, queue[0])
		switch {
		case errors.Is(err, images.ErrManifestUnknown) && queue[0] == d:
			return nil, imageadmin.Error{Kind: imageadmin.Unknown, Err: fmt.Errorf("%s has no image or layer %s", s.repository, d)}
		case errors.Is(err, images.ErrManifestUnknown):
			continue
		case err != nil:
			return nil, err
		}
		doc := m.Document()
		queue = append(queue, denylist.Platforms(doc)...)
		for _, layer := range layersIn(doc) {
			if !seen[layer.Digest] {
				seen[layer.Digest] = true
				layers = append(layers, layer)
			}
		}
	}
	return layers, nil
}

// readFile sets s.content to the only content that a path has in some layers, and returns the first
// of them that has it.
func (s *fileSearch) readFile(ctx context.Context, layers []v1.Descriptor, name string) (v1.Descriptor, error) {
	var holders []v1.Descriptor
	var isAmbiguous, isIrregular bool
	var unread error
	for _, layer := range layers {
		var last *fileContent // A later entry replaces an earlier one.
		_, err := s.scanLayer(ctx, s.repository, layer.Digest, s.progress, func(f rootfs.ScannedFile) error {
			if f.Path != name {
				return nil
			}
			if !f.IsRegular {
				isIrregular = true
				return nil
			}
			hash, err := digest.FromReader(f.Content)
			last = &fileContent{f.Size, hash}
			return err
		})
		if err != nil { // searchLayers reports it, if the file is found elsewhere.
			unread = cmp.Or(unread, fmt.Errorf("its layer %s cannot be read: %w", layer.Digest, err))
		}
		if last == nil || err != nil {
			continue
		}
		isAmbiguous = isAmbiguous || (len(holders) > 0 && *last != s.content)
		s.content = *last
		holders = append(holders, layer)
	}
	var refusal error
	switch {
	case ctx.Err() != nil:
		return v1.Descriptor{}, context.Cause(ctx)
	case isAmbiguous:
		var choices names
		for _, layer := range holders {
			choices.add(images.Name(s.repository, "", layer.Digest), true)
		}
		refusal = fmt.Errorf("nothing was blocked, because %q has several contents in the image; name the layer with the secret instead of the image: %s", name, choices)
	case len(holders) > 0 && s.content.size == 0:
		refusal = fmt.Errorf("%q is empty, so it would match unrelated files", name)
	case len(holders) > 0:
		return holders[0], nil
	case isIrregular:
		refusal = fmt.Errorf("%q is a directory or a link; give the path of a regular file", name)
	case unread != nil:
		refusal = fmt.Errorf("%q was not found in the image, and %w", name, unread)
	default:
		refusal = fmt.Errorf("no layer of the image has %q; the image's Files page shows the paths", name)
	}
	return v1.Descriptor{}, imageadmin.Error{Kind: imageadmin.Refused, Err: refusal}
}

// searchLayers adds the layers with s.content to the plan.
func (s *fileSearch) searchLayers(ctx context.Context) error {
	p := s.plan
	for _, layer := range s.layers {
		found, matches := Layer{Digest: layer.Digest}, 0
		scanned, err := s.scanLayer(ctx, s.repository, layer.Digest, s.progress, func(f rootfs.ScannedFile) error {
			if !f.IsRegular || f.Size != s.content.size {
				return nil
			}
			hash, err := digest.FromReader(f.Content)
			if hash == s.content.hash {
				matches++
				found.Paths = append(found.Paths, f.Path)[:min(matches, maxPaths)]
			}
			return err
		})
		found.diffID = scanned.DiffID
		isTheFile := scanned.DiffID == s.content.hash && !isEmpty(scanned) // as in an artifact
		if matches > 0 || isTheFile {
			p.Layers = append(p.Layers, found)
		}
		if matches > maxPaths {
			p.Warnings = append(p.Warnings, fmt.Sprintf("the layer %s has the file under %d further paths", layer.Digest, matches-maxPaths))
		}
		isOpaque := strings.HasSuffix(layer.MediaType, "+encrypted") || scans.IsEROFS(layer)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, images.ErrBlobUnknown) && !s.mustExist[layer.Digest]:
		case err != nil:
			p.Problems = append(p.Problems, fmt.Sprintf("the layer %s was not searched: %v", layer.Digest, err))
			p.addGap(layer.Digest)
		case isOpaque:
			p.Problems = append(p.Problems, fmt.Sprintf("the layer %s was not searched, because it is encrypted or in the EROFS format", layer.Digest))
			p.addGap(layer.Digest)
		}
	}
	return nil
}

// spareCached takes the layers of cached images out of the plan. Such a layer is probably a public
// base, whose block would stop every image that is built on it.
func (s *fileSearch) spareCached(ctx context.Context) error {
	p := s.plan
	var candidates []denylist.Entry
	for _, layer := range p.Layers {
		candidates = append(candidates, blockOfLayers([]digest.Digest{layer.Digest}, []digest.Digest{layer.diffID}))
	}
	judge := s.Images.Store.Judge(denylist.New(candidates...))
	cachedIn := make(map[digest.Digest]string)
	cache, err := s.Search.Select(ctx, s.Images.IsCached, nil, func(repository string, d digest.Digest) (bool, error) {
		entries, err := judge.Covering(ctx, denylist.Place{Repository: repository}, d)
		for _, e := range entries {
			cachedIn[e.Named()] = repository
		}
		return false, err
	})
	if err != nil {
		return err
	}
	if len(cache.Unsearched) > 0 {
		p.Concerns = append(p.Concerns, "a layer may belong to a cached image, because these repositories cannot be searched: "+names{shown: cache.Unsearched}.String())
	}
	var spared []string
	p.Layers = slices.DeleteFunc(p.Layers, func(layer Layer) bool {
		repository, isCached := cachedIn[layer.Digest]
		if isCached {
			spared = append(spared, fmt.Sprintf("%s (in %s)", layer.Digest, repository))
		}
		return isCached
	})
	note := "these layers have the file, but stay unblocked, because cached images have them; to block one, give its digest without --file: " + strings.Join(spared, ", ")
	switch {
	case len(p.Layers) == 0 && len(spared) == 0:
		return errors.New("the file's layer can no longer be read; repeat the command")
	case len(p.Layers) == 0:
		return imageadmin.Error{Kind: imageadmin.Refused, Err: errors.New(note)}
	case len(spared) > 0:
		p.Warnings = append(p.Warnings, note)
	}
	return nil
}
