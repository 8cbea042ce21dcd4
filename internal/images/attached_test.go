package images_test

import (
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

func TestAttachedTagNames(t *testing.T) {
	d := digest.FromString("image")
	require.Len(t, images.AttachedTags(d), 4)
	for _, tag := range images.AttachedTags(d) {
		require.Equal(t, d, images.AttachedTo(tag))
	}
	name := images.DigestTag(d)
	for _, tag := range []string{"latest", "v1.sig", "sha256-abc", name + ".", name + ".txt", name + ".sig.sig", name + "0"} {
		require.Empty(t, images.AttachedTo(tag), tag)
	}
}

func TestImmutableAttachedTagIsAppendOnly(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(&policy.Rules{Immutable: []policy.Immutable{{Name: "all", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"*"}}}})
	blob := func(s string) v1.Descriptor { return imagestest.PutBlob(t, a.Store, "r", []byte(s)) }
	push := func(tag string, layers ...v1.Descriptor) error {
		_, err := a.PutManifest(t.Context(), "r", images.PutManifest{Content: imagestest.Image(t, blob("{}"), nil, layers...), Tags: []string{tag}})
		return err
	}
	layer, sbom, provenance := blob("layer"), blob("sbom"), blob("provenance")
	image := a.Put("r", imagestest.Image(t, blob("{}"), nil, layer), "v1")
	name := images.DigestTag(image.Digest)

	require.NoError(t, push(name+".att", sbom))
	require.NoError(t, push(name+".att", sbom, provenance))
	require.ErrorContains(t, push(name+".att", provenance), `except: ["sha256-*"]`)
	sbom.Annotations = map[string]string{"signature": "another"}
	require.ErrorIs(t, push(name+".att", sbom, provenance), db.ErrDenied)
	require.ErrorIs(t, imagestest.DeleteTag(t.Context(), a, "r", name+".att", ""), db.ErrDenied)

	require.NoError(t, push(name, layer))
	for _, tag := range []string{"v1", name} {
		require.ErrorIs(t, push(tag, layer, provenance), db.ErrDenied, "%s points to the image itself", tag)
	}
}

// In each case, the new manifest keeps all digests of the old manifest, but changes what a client
// would pull or verify.
func TestAppendingCannotReplace(t *testing.T) {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1))
	a.SetRules(&policy.Rules{Immutable: []policy.Immutable{{Name: "all", Repositories: policy.Patterns{"**"}, Tags: policy.Patterns{"*"}}}})
	blob := func(s string) v1.Descriptor { return imagestest.PutBlob(t, a.Store, "r", []byte(s)) }
	image := func(layers ...v1.Descriptor) []byte { return imagestest.Image(t, blob("{}"), nil, layers...) }
	index := func(entries ...v1.Descriptor) []byte { return imagestest.Index(t, entries...) }
	child := func(s string) v1.Descriptor { return imagestest.PointTo(a.Put("r", image(blob(s)))) }
	layer, first, second := blob("signature"), child("first"), child("second")
	retyped, embedded, hidden, platform := layer, layer, first, second
	retyped.MediaType = "text/plain"
	embedded.Data = []byte("other")
	hidden.ArtifactType = "text/plain"
	platform.Platform = &v1.Platform{OS: "linux", Architecture: "amd64"}

	for name, c := range map[string]struct {
		suffix        string
		before, after []byte
		want          error
	}{
		"another signature":          {".sig", image(layer), image(layer, blob("more")), nil},
		"another referrer":           {"", index(first), index(second, first), nil},
		"changed media type":         {".sig", image(layer), image(retyped), db.ErrDenied},
		"embedded data":              {".sig", image(layer), image(embedded), db.ErrDenied},
		"signatures become an index": {".sig", image(layer), index(layer), db.ErrDenied},
		"changed artifact type":      {"", index(first), index(hidden), db.ErrDenied},
		"referrers gain a platform":  {"", index(first), index(platform, first), db.ErrDenied},
		"image gains a layer":        {"", image(layer), image(layer, blob("more")), db.ErrDenied},
		"platforms gain an entry":    {"", index(platform), index(first, platform), db.ErrDenied},
	} {
		t.Run(name, func(t *testing.T) {
			tag := images.DigestTag(digest.FromString(name)) + c.suffix
			a.Put("r", c.before, tag)
			_, err := a.PutManifest(t.Context(), "r", images.PutManifest{Content: c.after, Tags: []string{tag}})
			require.ErrorIs(t, err, c.want)
		})
	}
}
