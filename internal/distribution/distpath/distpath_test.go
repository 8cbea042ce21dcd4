package distpath_test

import (
	"path"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
)

const hex = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

var dgst = distpath.Digest{Algorithm: "sha256", Hex: hex}

// Parse returns the components that a path, or its directory, was built from.
func TestBuiltPathsAreParsed(t *testing.T) {
	for _, repository := range []string{"hello", "a/b-c/d_e/f.g"} {
		for p, want := range map[string]distpath.Path{
			distpath.BlobData(dgst):                 {Kind: distpath.Blob, Digest: dgst, File: true},
			distpath.LayerLink(repository, dgst):    {Kind: distpath.Layer, Repository: repository, Digest: dgst, File: true},
			distpath.ManifestLink(repository, dgst): {Kind: distpath.Manifest, Repository: repository, Digest: dgst, File: true},
			distpath.TagLink(repository, "v1"):      {Kind: distpath.Tag, Repository: repository, Tag: "v1", File: true},
		} {
			require.Equal(t, want, distpath.Parse(p), p)
			want.File = false
			require.Equal(t, want, distpath.Parse(path.Dir(p)), path.Dir(p))
			require.NotEqual(t, want.Kind == distpath.Tag, distpath.Parse(p+"/x").Kind == distpath.Other, p)
		}
		u := distpath.Repositories + "/" + repository + "/_uploads/id"
		require.Equal(t, distpath.Path{Kind: distpath.InUpload, Repository: repository}, distpath.Parse(u+"/data"))
		require.True(t, distpath.IsUpload(u))
		require.False(t, distpath.IsUpload(u+"/data"))
	}
}

func TestOtherPaths(t *testing.T) {
	for _, p := range []string{
		"/", "", "/f", distpath.Blobs, distpath.Blobs + "/sha256", distpath.Blobs + "/sha256/e3",
		distpath.Blobs + "/sha256/aa/" + hex, distpath.Repositories, distpath.Repositories + "/hello",
		distpath.Repositories + "/hello/_layers", distpath.Repositories + "/hello/_layers/sha256",
		distpath.Repositories + "/hello/_manifests/revisions/sha256", distpath.Repositories + "/hello/_manifests/tags",
		distpath.Repositories + "/hello/_uploads", distpath.Repositories + "/hello/_other/x/y",
		"/elsewhere" + distpath.BlobData(dgst),
	} {
		require.Equal(t, distpath.Path{}, distpath.Parse(p), p)
	}
}

func TestDigests(t *testing.T) {
	d, ok := distpath.ParseDigest("sha256:" + hex + "\n")
	require.True(t, ok)
	require.Equal(t, dgst, d)
	require.Equal(t, "sha256:"+hex, d.String())
	for _, s := range []string{"", "sha256", ":" + hex, "sha256:", "sha256:ab", "sha256:../../../etc", "a/b:cdef"} {
		_, ok := distpath.ParseDigest(s)
		require.False(t, ok, s)
	}
}
