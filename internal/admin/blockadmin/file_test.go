package blockadmin_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/blockadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/purge"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

const password = "password=s3cr3t"

// layer is an archive, with the diff_id that a configuration claims for it.
type layer struct {
	blob    []byte
	claimed digest.Digest
}

// layerOf takes pairs of a name and a content.
func layerOf(files ...string) layer {
	archive := registrytest.Tar(files...)
	return layer{archive, digest.FromBytes(archive)}
}

func (l layer) digest() digest.Digest { return digest.FromBytes(l.blob) }

func (l layer) compressed() layer {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = w.Write(l.blob) // A buffer never fails.
	_ = w.Close()
	return layer{b.Bytes(), l.claimed}
}

func (f fixture) describe(repository string, layers ...layer) []byte {
	config := v1.Image{Platform: v1.Platform{OS: "linux", Architecture: "amd64"}}
	var descriptors []v1.Descriptor
	for _, l := range layers {
		descriptors = append(descriptors, imagestest.PutBlob(f.T, f.Store, repository, l.blob))
		config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, l.claimed)
	}
	return imagestest.Image(f.T, imagestest.PutBlob(f.T, f.Store, repository, registrytest.JSON(v1.MediaTypeImageConfig, config).Content), nil, descriptors...)
}

func (f fixture) push(repository, tag string, layers ...layer) *images.Manifest {
	return f.Put(repository, f.describe(repository, layers...), tag)
}

// pushCache pushes the index of a build cache, which lists layers, and claims no diff_id.
func (f fixture) pushCache(repository string, l layer) *images.Manifest {
	d := imagestest.PutBlob(f.T, f.Store, repository, l.blob)
	d.MediaType = v1.MediaTypeImageLayerGzip
	return f.Put(repository, imagestest.Index(f.T, d), "cache")
}

func (f fixture) planFile(image, path string) (*blockadmin.Plan, error) {
	o := f.operator()
	o.Images.FullName = func(name string) (string, bool) { return name, strings.HasPrefix(name, "docker.io/") }
	return o.PlanFile(f.T.Context(), blockadmin.FileRequest{Image: image, Path: path, BucketHistory: 24 * time.Hour}, new(blockadmin.Progress))
}

func layersOf(p *blockadmin.Plan) (digests []digest.Digest) {
	for _, l := range p.Layers {
		digests = append(digests, l.Digest)
	}
	return digests
}

// TestModelOfLeakedFiles compares a block of a file with the way in which each layer was made.
func TestModelOfLeakedFiles(t *testing.T) {
	longtest.Skip(t)
	seedtest.Run(t, "seed", 1, 10, func(t *testing.T, seed uint64) {
		f, random := newFixture(t), rand.New(rand.NewPCG(seed, 0))
		base := layerOf("etc/os-release", "linux")
		var leaks []layer
		isLeak := make(map[digest.Digest]bool)
		leak := func() layer {
			l := layerOf("build", fmt.Sprint(len(leaks)), []string{"app/.env", "tmp/copy"}[len(leaks)%2], password)
			leaks = append(leaks, l)
			isLeak[l.digest()] = true
			return l
		}
		type stored struct {
			repository string
			manifest   *images.Manifest
			isCovered  bool
		}
		all := []stored{{"app", f.push("app", "leak", base, leak(), layerOf("app/.wh..env", "")), true}}
		blobs := []digest.Digest{base.digest()}
		for i := range 20 {
			tag, earlier := fmt.Sprint(i), leaks[random.IntN(len(leaks))]
			clean := layerOf("build", tag, "app/.env", strings.ToUpper(password))
			x := stored{repository: "app", isCovered: true}
			switch random.IntN(8) {
			case 0:
				x.manifest = f.push("app", tag, base, leak())
			case 1:
				x.manifest = f.pushCache("app", leak())
			case 2: // a descendant
				x.repository = "other" + tag
				x.manifest = f.push(x.repository, tag, base, earlier, clean)
			case 3: // a recompressed copy, whose layer another build cache lists
				x.repository = "other" + tag
				x.manifest = f.push(x.repository, tag, base, earlier.compressed())
				all = append(all, stored{"cache" + tag, f.pushCache("cache"+tag, earlier.compressed()), true})
				isLeak[earlier.compressed().digest()] = true
			case 4: // a configuration that claims a leak for the base
				x.repository = "other" + tag
				x.manifest = f.push(x.repository, tag, layer{base.blob, earlier.claimed}, clean)
			case 5: // a configuration that hides a leak
				x.manifest = f.push("app", tag, base, layer{leak().blob, clean.claimed})
			default:
				x.manifest = f.push("app", tag, base, clean)
				x.isCovered = false
				blobs = append(blobs, clean.digest())
			}
			all = append(all, x)
			if random.IntN(4) == 0 {
				require.NoError(t, imagestest.DeleteManifest(t.Context(), f.Store, x.repository, x.manifest.Digest, "alice"))
			}
		}

		plan, err := f.planFile("app:leak", "app/.env")
		require.NoError(t, err)
		require.Empty(t, plan.Problems)
		require.Equal(t, leaks[0].digest(), plan.Digest)
		require.Equal(t, []string{"/app/.env"}, plan.Layers[0].Paths)
		require.Len(t, plan.Layers, len(isLeak))
		_, err = f.operator().Apply(t.Context(), plan, "INC-18", false)
		require.ErrorContains(t, err, "needs consent")
		_, err = f.operator().Apply(t.Context(), plan, "INC-18", true)
		require.NoError(t, err)

		require.NoError(t, f.ReadDenylist(t.Context()))
		l := f.Denylist(t.Context())
		require.NotContains(t, fmt.Sprint(l.Entries(), plan), digest.FromString(password).Encoded())
		for _, d := range slices.Concat(blobs, layersOf(plan)) {
			require.Equal(t, isLeak[d], l.OfLayer(denylist.Place{Repository: "any"}, d) != nil)
		}
		for _, x := range all {
			isListed := slices.ContainsFunc(plan.Images, func(i blockadmin.Image) bool { return i.Repository == x.repository && i.Digest == x.manifest.Digest })
			require.Equal(t, x.isCovered, isListed, "the preview is wrong")
			require.Equal(t, x.isCovered, refuses(t, f.Store, x.repository, x.manifest))
			require.Equal(t, x.isCovered, l.OfName(denylist.Place{}, x.manifest.Digest) != nil, "an earlier version is wrong")
		}
		_, err = f.PutManifest(t.Context(), "later", images.PutManifest{Content: f.describe("later", leaks[0].compressed(), layerOf("new", "1"))})
		require.ErrorContains(t, err, "because of a layer: INC-18")
	})
}

func TestFileMustHaveOneContent(t *testing.T) {
	f := newFixture(t)
	var links bytes.Buffer
	w := tar.NewWriter(&links)
	require.NoError(t, w.WriteHeader(&tar.Header{Name: "directory/", Typeflag: tar.TypeDir}))
	require.NoError(t, w.WriteHeader(&tar.Header{Name: "link", Typeflag: tar.TypeSymlink, Linkname: ".env"}))
	require.NoError(t, w.Close())
	placeholder, leak := layerOf(".env", "password=", "empty", ""), layerOf(".env", password)
	f.push("app", "1", placeholder, leak, layer{links.Bytes(), digest.FromBytes(links.Bytes())})
	for path, want := range map[string]string{
		".env": "several contents.*app@" + string(leak.digest()), "empty": "is empty", "directory": "directory or a link", "link": "directory or a link", "absent": "no layer",
	} {
		_, err := f.planFile("app:1", path)
		require.Regexp(t, want, err)
	}
	plan, err := f.planFile("app@"+string(leak.digest()), "/.env")
	require.NoError(t, err)
	require.Equal(t, []digest.Digest{leak.digest()}, layersOf(plan))
	require.Regexp(t, `only app was searched.* expire by \d{4}-`, plan.Warnings)
}

func TestFileOfACachedBaseIsSpared(t *testing.T) {
	f := newFixture(t)
	base, leak := layerOf("key", "example"), layerOf("copy", "example")
	const cached = "docker.io/library/base"
	_, err := f.PutManifest(t.Context(), cached, images.PutManifest{Content: f.describe(cached, base.compressed()), Origin: "docker.io"})
	require.NoError(t, err)
	f.push("app", "base", base)
	_, err = f.planFile("app:base", "key")
	require.ErrorContains(t, err, "because cached images have them")

	f.push("app", "1", base, leak)
	plan, err := f.planFile("app:1", "key")
	require.NoError(t, err)
	require.Equal(t, []digest.Digest{leak.digest()}, layersOf(plan))
	require.Contains(t, strings.Join(plan.Warnings, " "), string(base.digest()))
}

func TestUnreadableLayerMakesTheBlockIncomplete(t *testing.T) {
	f := newFixture(t)
	lost, cut := layerOf("lost", "1"), layerOf("cut", strings.Repeat("x", 5000)).compressed()
	cut.blob = cut.blob[:len(cut.blob)/2]
	raw := layer{[]byte(password), digest.FromString("an artifact")}
	f.push("app", "1", layerOf(".env", password))
	f.push("app", "2", lost, cut, raw)
	f.Groups.Lose(t, db.BlobKey(lost.digest()))
	plan, err := f.planFile("app:1", ".env")
	require.NoError(t, err)
	require.Regexp(t, lost.digest()+" was not searched.*"+cut.digest()+" was not searched", plan.Problems)
	require.Equal(t, []digest.Digest{plan.Digest, raw.digest()}, layersOf(plan))
}

func TestEmptyLayerCannotBeBlocked(t *testing.T) {
	f := newFixture(t)
	padded := layer{make([]byte, 2048), digest.FromString("padded")}
	layers := []layer{{[]byte("{}"), digest.FromString("{}")}, layerOf(), layerOf().compressed(), padded}
	f.push("app", "1", layers...)
	for _, l := range layers {
		_, err := f.operator().Plan(t.Context(), string(l.digest()), false)
		require.ErrorContains(t, err, "is an empty layer")
	}
}

func TestRepetitionFindsALaterCopyOfALayer(t *testing.T) {
	f := newFixture(t)
	leak := layerOf(".env", password)
	f.push("app", "1", leak)
	block := func() []digest.Digest {
		plan, err := f.operator().Add(t.Context(), blockadmin.Request{Image: string(leak.digest()), Reason: "INC-18", Yes: true})
		require.NoError(t, err)
		return layersOf(plan)
	}
	require.Equal(t, []digest.Digest{leak.digest()}, block())
	f.push("later", "1", leak.compressed()) // This machine does not know of the block yet.
	f.Groups.Lose(t, db.BlobKey(leak.digest()))
	require.Equal(t, []digest.Digest{leak.digest(), leak.compressed().digest()}, block())
}

func TestFileNeverBlocksAnEmptyLayer(t *testing.T) {
	for _, content := range []string{"{}", string(make([]byte, 1024)), string(make([]byte, 2048))} {
		f := newFixture(t)
		leak, empty := layerOf("config.json", content), layer{[]byte(content), digest.FromString(content)}
		f.push("app", "1", leak)
		f.push("app", "artifact", empty, empty.compressed())
		plan, err := f.planFile("app:1", "config.json")
		require.NoError(t, err)
		require.Equal(t, []digest.Digest{leak.digest()}, layersOf(plan))
	}
}

// blockFile blocks a file, and returns the block's name.
func (f fixture) blockFile(image, path string) digest.Digest {
	plan, err := f.planFile(image, path)
	require.NoError(f.T, err)
	_, err = f.operator().Apply(f.T.Context(), plan, "INC-18", true)
	require.NoError(f.T, err)
	return plan.Digest
}

// blockAndPurge returns the problems of the purge.
func (f fixture) blockAndPurge(d digest.Digest) string {
	_, err := f.operator().Add(f.T.Context(), blockadmin.Request{Image: string(d), Reason: "INC-18", Yes: true})
	require.NoError(f.T, err)
	plan, _, err := f.purge(d, false, purge.Blocked{}, 0)
	require.NoError(f.T, err)
	return strings.Join(plan.Problems, "; ")
}

func TestOnlyTheSameSearchClosesItsGap(t *testing.T) {
	f := newFixture(t)
	leak, lost := layerOf(".env", password, "key", "1234"), layerOf("copy", password)
	f.push("app", "1", leak)
	f.push("other", "1", leak)
	f.push("other", "2", lost)
	f.Groups.Lose(t, db.BlobKey(lost.digest()))
	isIncomplete := func() bool {
		block, err := f.operator().FindBlock(t.Context(), string(leak.digest()))
		require.NoError(t, err)
		return block.IsIncomplete()
	}
	f.blockFile("app:1", ".env")
	require.False(t, isIncomplete())
	f.blockFile("other:1", ".env")
	require.True(t, isIncomplete(), "the earlier search hides the gap")
	plan, err := f.operator().Add(t.Context(), blockadmin.Request{Image: string(leak.digest()), Reason: "INC-18", Yes: true})
	require.NoError(t, err)
	require.Regexp(t, lost.digest(), plan.Problems)

	imagestest.PutBlob(t, f.Store, "other", lost.blob)
	f.blockFile("app:1", ".env")
	f.blockFile("other:1", "key")
	require.True(t, isIncomplete(), "another search closes the gap")
	f.blockFile("other:1", "/.env")
	require.False(t, isIncomplete())
}

func TestRemovalOfAnUnreadableLayerClosesItsGap(t *testing.T) {
	for _, fault := range []string{"truncated", "damaged", "lost"} {
		t.Run(fault, func(t *testing.T) {
			f := newFixture(t)
			unread := layerOf("large", strings.Repeat("x", 2*format.InlineLimit))
			if fault == "truncated" {
				unread = unread.compressed()
				unread.blob = unread.blob[:len(unread.blob)/2]
			}
			f.push("app", "1", layerOf(".env", password))
			f.push("app", "2", unread)
			switch fault {
			case "damaged":
				f.Groups.LoseAll("chunk:")
			case "lost":
				f.Groups.Lose(t, db.BlobKey(unread.digest()))
			}
			block := f.blockFile("app:1", ".env")
			require.Contains(t, f.blockAndPurge(block), unread.digest())
			f.blockAndPurge(unread.digest())
			require.Empty(t, f.blockAndPurge(block))
		})
	}
}
