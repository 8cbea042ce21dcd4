package mirror_test

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
)

// A request for a tag of a different upstream gets 404, so that the client falls back to that
// registry, even if this mirror's upstream has an image of the same name.
func TestImagesOfOtherRegistries(t *testing.T) {
	o := newOrigin(t)
	layer := []byte("layer")
	d, l := o.image(t, "library/app:v1", layer)
	tag, manifest, blob := "library/app/manifests/v1", "library/app/manifests/"+d.String(), "library/app/blobs/"+l.Digest.String()
	for _, c := range []struct {
		url     string
		aliases []string
		own     []string // values of the ns parameter that name the mirrored registry
		other   []string
	}{
		{
			url:   "http://docker.io",
			own:   []string{"docker.io", "index.docker.io", "registry-1.docker.io", "Docker.IO", "docker.io:80"},
			other: []string{"ghcr.io", "docker.io:5000", "docker.io.example.org", "notdocker.io", "docker.io/library", "\x00", "*", " "},
		},
		{
			url:   "http://r.example.org:5000/prefix/..",
			own:   []string{"r.example.org:5000", "R.example.org:5000"},
			other: []string{"r.example.org", "example.org:5000", "docker.io"},
		},
		{
			url: "http://cache.example.org", aliases: []string{"Docker.io", "quay.io:80"},
			own:   []string{"cache.example.org", "cache.example.org:80", "docker.io", "registry-1.docker.io", "quay.io"},
			other: []string{"cache.example.org:443", "quay.io:443", "ghcr.io"},
		},
	} {
		m := newMirror(t, c.url, func(o *mirror.Options) { o.Aliases = c.aliases })
		address, err := url.Parse(o.url)
		require.NoError(t, err)
		m.DialTo(address.Host)
		require.Equal(t, http.StatusOK, m.do("GET", tag).StatusCode)
		o.takeRequests()
		for _, ns := range c.other {
			ns = "?ns=" + url.QueryEscape(ns)
			m.refused(tag+ns, http.StatusNotFound, "MANIFEST_UNKNOWN")
			m.refused("library/app/tags/list"+ns, http.StatusNotFound, "NAME_UNKNOWN")
			m.refused("library/app/referrers/"+d.String()+ns, http.StatusNotFound, "NAME_UNKNOWN")
			m.refused(blob+ns, http.StatusNotFound, "BLOB_UNKNOWN")
			a := m.do("GET", manifest+ns)
			require.Equal(t, d, digest.FromBytes(a.body), "a digest identifies the same content at every upstream")
			require.NotContains(t, a.Header, "Oci-Namespace")
		}
		require.Empty(t, o.takeRequests(), "the mirrored registry has nothing to do with it")
		for _, ns := range c.own {
			for _, path := range []string{tag, manifest, "library/app/tags/list"} {
				a := m.do("GET", path+"?ns="+ns)
				require.Equal(t, http.StatusOK, a.StatusCode, "%s %s", path, ns)
				require.Equal(t, ns, a.Header.Get("OCI-Namespace"))
			}
		}
		m.gets(blob+"?ns="+c.own[0], layer)
		m.gets(blob+"?ns=other.example", layer)
		require.NotContains(t, m.do("GET", tag).Header, "Oci-Namespace")
	}
}
