package web

import (
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestPullCommands(t *testing.T) {
	d := "sha256:" + strings.Repeat("a", 64)
	named := []v1.Descriptor{{Annotations: map[string]string{v1.AnnotationTitle: "a"}}}
	// "oras pull" skips layers that have no name, and hardly tells the user. For such an artifact,
	// the page therefore suggests "oras copy".
	const copied = "oras copy r/team/app:1_b --to-oci-layout app, oras copy r/team/app@D --to-oci-layout app"
	for _, test := range []struct {
		kind, config string
		files        []v1.Descriptor
		want         string
	}{
		{label.Image, v1.MediaTypeImageConfig, nil, "docker pull r/team/app:1_b, docker pull r/team/app@D, podman pull r/team/app:1_b, podman pull r/team/app@D"},
		{label.Chart, "application/vnd.cncf.helm.config.v1+json", nil, "helm pull oci://r/team/app --version 1+b, helm pull oci://r/team/app@D, " + copied},
		{label.Artifact, v1.MediaTypeEmptyJSON, named, "oras pull r/team/app:1_b, oras pull r/team/app@D"},
		{label.Signature, v1.MediaTypeEmptyJSON, make([]v1.Descriptor, 1), copied},
		{label.Model, "application/vnd.docker.ai.model.config.v0.1+json", make([]v1.Descriptor, 1), "docker model pull r/team/app:1_b, " + copied},
		{label.Model, "application/vnd.cncf.model.config.v1+json", named, "modctl pull r/team/app:1_b, oras pull r/team/app:1_b, oras pull r/team/app@D"},
	} {
		var got []string
		for _, c := range inspect.PullCommands(test.kind, &inspect.Manifest{Config: &v1.Descriptor{MediaType: test.config}, Layers: test.files}, "r/team/app", "1_b", "D") {
			require.True(t, strings.HasPrefix(c.Command, c.Client+" "))
			require.Equal(t, strings.Contains(c.Command, "@"), c.By == "digest")
			got = append(got, c.Command)
		}
		require.Equal(t, test.want, strings.Join(got, ", "), test.config)
	}

	s := newSite(t)
	image := s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("1")}, "1")
	artifact := registrytest.ManifestOf(s.blob("artifact", []byte("{}"), v1.MediaTypeEmptyJSON), s.blob("artifact", []byte(d), "text/plain"))
	artifact.ArtifactType = "application/vnd.example"
	s.put("artifact", artifact, "ci", "1")
	var v Image
	s.view("/ui/image/artifact:1", &v)
	for path, want := range map[string]string{
		"app:1": "By digest, or with podman", "app@" + string(image.Digest): "With podman", "artifact:1": "By digest", "artifact@" + string(v.Digest): "",
	} {
		body := s.expect(200, "/ui/image/"+path)
		_, summary, _ := strings.Cut(body, "<details><summary>")
		summary, _, _ = strings.Cut(summary, "</summary>")
		require.Equal(t, want, summary, path)
	}
}

// An annotation becomes a link only if its value is a web address.
func TestPageLinks(t *testing.T) {
	for value, linked := range map[string]bool{
		"https://git.example.com/shop?a=b#c": true, "http://git.example.com": true, "HTTPS://git.example.com": true,
		"javascript:alert(1)": false, "git@github.com:a/b": false, "data:text/html,x": false, "//evil.example": false, "https:evil": false, "/ui/logout": false, "": false, "https://a b": false,
		"\x01javascript:alert(1)": false, " https://a": false,
	} {
		require.Equal(t, linked, inspect.PageLink(v1.AnnotationSource, value) != "", "%q", value)
		require.Empty(t, inspect.PageLink("org.example.text", value))
	}
	s := newSite(t)
	s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("1")}, "1")
	_, body := s.get("/ui/image/app:1")
	require.Contains(t, body, `<a href="https://git.example.com/app" rel="nofollow noopener noreferrer">https://git.example.com/app</a>`)
}

func TestHostHeaderCannotInjectACommand(t *testing.T) {
	s := newSite(t, func(o *Options) { o.Host = "" })
	s.put("app", s.manifestWith("{}"), "ci", "1")
	for header, want := range map[string]string{"a;id": "HOST", "$(id)": "HOST", "-v": "HOST", "reg1.example.com:5000": "reg1.example.com:5000", "[::1]:5000": "[::1]:5000"} {
		_, body := s.get("/ui/image/app:1", "Host", header)
		require.Contains(t, body, "docker pull "+want+"/app:1")
	}
}

func TestOllamaModel(t *testing.T) {
	s := newSite(t)
	m := s.manifestWith(`{"model_format":"gguf","model_family":"llama","os":"linux","architecture":"amd64"}`, s.blob("app", []byte("weights"), inspect.OllamaLayer+"model"))
	m.Config.MediaType = "application/vnd.docker.container.image.v1+json"
	s.put("app", m, "ci", "1")
	var v Image
	s.view("/ui/image/app:1", &v)
	require.Equal(t, []string{label.Model, "model", ""}, []string{v.Kind, v.Layers[0].Command, v.Platform})
	require.Equal(t, []inspect.Field{{Name: "Architecture", Value: "llama"}, {Name: "Format", Value: "gguf"}}, v.Config)

	for name, want := range map[string]string{
		"r:5000/ollama/m3.1":             "ollama pull r:5000/ollama/m3.1:1",
		"r/m":                            "oras copy",
		"r/ollama.ai/m":                  "oras copy",
		"r/registry.ollama.ai/library/m": "oras copy",
	} {
		commands := inspect.PullCommands(v.Kind, &inspect.Manifest{Config: &m.Config, Layers: m.Layers}, name, "1", v.Digest)
		require.Contains(t, commands[0].Command, want)
	}
}

func TestChartHasItsFileName(t *testing.T) {
	s := newSite(t)
	m := s.manifestWith(`{"name":"shop","version":"1.2.0+b1"}`, s.blob("app", []byte("chart"), "application/vnd.cncf.helm.chart.content.v1.tar+gzip"))
	m.Config.MediaType = "application/vnd.cncf.helm.config.v1+json"
	s.put("app", m, "ci", "1.2.0_b1")
	var v Image
	s.view("/ui/image/app:1.2.0_b1", &v)
	require.Equal(t, "shop-1.2.0+b1.tgz", v.Layers[0].Command)
}
