package web

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// stepsOf has a layer for each capital letter, and a step without a layer for each small one.
func stepsOf(letters string) (steps []inspect.Layer) {
	for _, c := range letters {
		step := inspect.Layer{Command: "ENV " + string(c)}
		if c < 'a' {
			step.Command = "RUN " + string(c)
			step.Digest = digest.FromString(string(c))
		}
		steps = append(steps, step)
	}
	return steps
}

func TestStepsAreMatchedByDigest(t *testing.T) {
	for pair, want := range map[[2]string]string{
		{"ABCD", "AXCY"}: "AA:same BX:changed CC:same DY:changed",
		{"AB", "BA"}:     "BB:same AA:moved",
		{"AeB", "AfgX"}:  "AA:same ef:changed g:added BX:changed",
		{"AeB", "AXA"}:   "AA:same e:removed BX:changed A:added",
		{"ABC", "C"}:     "A:removed B:removed CC:same",
	} {
		var got []string
		for _, step := range alignSteps(stepsOf(pair[0]), stepsOf(pair[1])) {
			none := new(inspect.Layer)
			got = append(got, cmp.Or(step.From, none).Command+cmp.Or(step.To, none).Command+":"+step.Change)
		}
		require.Equal(t, want, strings.NewReplacer("ENV ", "", "RUN ", "").Replace(strings.Join(got, " ")), pair)
	}
}

func TestComparisonMissesNoSetting(t *testing.T) {
	s := newSite(t)
	s.put("app", s.manifestWith(`{"config":{"Cmd":["a b"],"User":"root","Tty":false,"Hostname":""}}`), "ci", "1")
	s.put("app", s.manifestWith(`{"config":{"Cmd":["\"a","b\""],"Labels":{"User":"root"},"Shell":["bash"],"OnBuild":["RUN a && b"],"Future":1,
		"Healthcheck":{"Test":["NONE"],"Interval":30000000000}},"history":[{"created_by":"SHELL bash","empty_layer":true}]}`), "ci", "2")
	var v Comparison
	s.view("/ui/compare?from=app:1&to=app:2", &v)
	var got []string
	for _, d := range v.Config {
		got = append(got, d.Name+"="+d.To)
	}
	require.Equal(t, []string{
		`Command="\"a" "b\""`, "Future=1", `Healthcheck={"Interval":"30s","Test":["NONE"]}`, `OnBuild=["RUN a && b"]`, `Shell=["bash"]`, "User=", "User=root",
	}, got)
	require.Equal(t, []Step{{LayerPair{To: &inspect.Layer{Command: "SHELL bash"}}, "added"}}, v.Steps)
}

func TestComparisonSaysWhyDigestsDiffer(t *testing.T) {
	s := newSite(t)
	layer := s.blob("app", []byte("layer"), v1.MediaTypeImageLayer)
	const config = `{"created":"2026-01-01T00:00:01Z","history":[{"comment":"a"}]}`
	original := s.put("app", s.manifestWith(config, layer), "ci", "original")
	annotated := layer
	annotated.Annotations = map[string]string{"a": "b"}
	for want, manifest := range map[string]any{
		"configuration.created":            s.manifestWith(strings.Replace(config, ":01Z", ":02Z", 1), layer),
		"configuration.history[0].comment": s.manifestWith(strings.Replace(config, `"a"`, `"b"`, 1), layer),
		"manifest.config.digest":           s.manifestWith(`{"history":[{"comment":"a"}],"created":"2026-01-01T00:00:01Z"}`, layer),
		"manifest.layers[0].annotations":   s.manifestWith(config, annotated),
		"index":                            registrytest.IndexOf(original),
		"formatting of the manifest":       registrytest.Decode[map[string]any](t, mustMarshal(t, s.manifestWith(config, layer))),
	} {
		s.put("app", manifest, "ci", "other")
		var v Comparison
		s.view("/ui/compare?from=app:original&to=app:other", &v)
		require.Len(t, v.Other, 1, want)
		require.Equal(t, want, v.Other[0].Name)
		require.Contains(t, s.expect(http.StatusOK, "/ui/compare?from=app:original&to=app:other"), want)
	}
}

func mustMarshal(t *testing.T, v any) []byte {
	content, err := json.Marshal(v)
	require.NoError(t, err)
	return content
}

func TestLinksKeepTheirPlatform(t *testing.T) {
	s := newSite(t)
	var versions [2][]v1.Descriptor
	for i, variant := range []string{"v8", ""} {
		for _, p := range []v1.Platform{
			amd64, {OS: "linux", Architecture: "arm64", Variant: variant}, {OS: "linux", Architecture: "arm", Variant: "v6"}, {OS: "linux", Architecture: "arm", Variant: "v7"},
			{OS: "windows", Architecture: "amd64", OSVersion: fmt.Sprint("10.0.17763.", i)}, {OS: "windows", Architecture: "amd64", OSVersion: fmt.Sprint("10.0.20348.", i)},
			amd64,
		} {
			versions[i] = append(versions[i], s.image("app", "ci", p, []string{"RUN"}, [][]byte{fmt.Append(nil, i, len(versions[i]))}))
		}
		s.put("app", registrytest.IndexOf(versions[i]...), "ci", "latest", fmt.Sprint(i))
	}
	var image Image
	s.view("/ui/image/app:1", &image)
	selectors := map[string]int{"linux/arm64/v8": 1, "linux/arm": 3, "linux/amd64/v1": 0, "windows/amd64": 4, string(versions[1][5].Digest): 5}
	for i, p := range image.Platforms[:6] {
		selectors[p.Name] = i
	}
	for platform, at := range selectors {
		var v Comparison
		s.view("/ui/compare?from=app:0&to=app:1&platform="+url.QueryEscape(platform), &v)
		require.Equal(t, digest.FromString(fmt.Sprint(0, at)), v.Layers[0].From.Digest, platform)
		require.Equal(t, digest.FromString(fmt.Sprint(1, at)), v.Layers[0].To.Digest, platform)
		require.Empty(t, v.Notices, platform)
	}
	s.view("/ui/image/app:1?platform="+image.Platforms[6].Name, &image)
	require.True(t, image.Platforms[6].Selected, "the second image of one platform")
	require.Contains(t, s.expect(http.StatusOK, "/ui/image/app:latest?platform=linux/arm64"), `&platform=linux%2farm64">What changed since`)

	single := "app@" + string(versions[0][1].Digest)
	for _, query := range []string{"from=app:1&to=" + single, "to=app:1&from=" + single} {
		var v Comparison
		s.view("/ui/compare?"+query, &v)
		require.Contains(t, v.From.Platform, "arm64")
		require.Contains(t, v.To.Platform, "arm64")
	}
	s.expect(http.StatusOK, "/ui/download/"+single+"?platform=linux/arm64")
	s.expect(http.StatusNotFound, "/ui/download/"+single+"?platform=linux/amd64")
	s.expect(http.StatusNotFound, "/ui/download/app:1?platform=windows/amd64:10.0.1")
}

func TestEqualCommandsAreMatchedFirst(t *testing.T) {
	step := func(command, content string) inspect.Layer {
		return inspect.Layer{Command: command, Digest: digest.FromString(content)}
	}
	copyOf := func(content, to string) inspect.Layer {
		return step("COPY file:"+digest.FromString(content).Encoded()+" in "+to, content)
	}
	from := []inspect.Layer{copyOf("old", "/settings"), step("RUN build", "a"), step("RUN test 1", "b")}
	to := []inspect.Layer{copyOf("dump", "/dump"), copyOf("new", "/settings"), step("RUN lint", "c"), step("RUN build", "d"), step("RUN test 2", "e")}
	require.Equal(t, []Step{
		{LayerPair{To: &to[0]}, "added"}, {LayerPair{&from[0], &to[1]}, "changed"}, {LayerPair{To: &to[2]}, "added"},
		{LayerPair{&from[1], &to[3]}, "changed"}, {LayerPair{&from[2], &to[4]}, "changed"},
	}, alignSteps(from, to))
}

func TestShortSteps(t *testing.T) {
	for command, want := range map[string]string{
		"|1 TARGETARCH=arm64 /bin/sh -c make":              "RUN TARGETARCH=arm64 make",
		"RUN |2 A=$1 B=c d /bin/sh -c echo /bin/sh -c x":   "RUN A=$1 B=c d echo /bin/sh -c x",
		"COPY file:" + strings.Repeat("ab", 32) + " in /x": "COPY file:abababababab in /x",
		"RUN a | b": "RUN a | b",
	} {
		require.Equal(t, want, shortStep(command))
	}
}

func TestStepsArePairedByInstruction(t *testing.T) {
	from := []inspect.Layer{{Command: "USER a"}, {Command: "HEALTHCHECK a"}, {Command: "ENTRYPOINT a"}}
	to := []inspect.Layer{{Command: "LABEL b"}, {Command: "HEALTHCHECK b"}, {Command: "ENTRYPOINT b"}}
	require.Equal(t, []Step{
		{LayerPair{From: &from[0]}, "removed"}, {LayerPair{To: &to[0]}, "added"},
		{LayerPair{&from[1], &to[1]}, "changed"}, {LayerPair{&from[2], &to[2]}, "changed"},
	}, alignSteps(from, to))
}

func TestCommandsBelongToTheLastLayersIfTheBaseHasNoHistory(t *testing.T) {
	s := newSite(t)
	base, app := s.blob("app", []byte("base"), v1.MediaTypeImageLayer), s.blob("app", []byte("app"), v1.MediaTypeImageLayer)
	s.put("app", s.manifestWith(`{"history":[{"created_by":"ENV a","empty_layer":true},{"created_by":"COPY app"}]}`, base, app), "ci", "1")
	var v Comparison
	s.view("/ui/compare?from=app:1&to=app:1", &v)
	var got []string
	for _, step := range v.Steps {
		got = append(got, step.To.Command+" "+string(step.To.Digest))
	}
	require.Equal(t, []string{" " + string(base.Digest), "ENV a ", "COPY app " + string(app.Digest)}, got)
}
