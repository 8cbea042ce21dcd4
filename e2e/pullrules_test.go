//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// guarded is a registry with a signature rule for prod/**. Each user's password is the user's name.
type guarded struct {
	*process
	dir string
}

const refusal = "it is not signed by release"

func startGuarded(t *testing.T) *guarded {
	g := &guarded{dir: t.TempDir()}
	var users string
	for _, user := range []string{"node", "ci", "signer", "follower"} {
		users += passwordLine(t, user, user)
	}
	filetest.Write(t, g.file("htpasswd"), users)
	require.NoError(t, runCosign(t, "generate-key-pair", "--output-key-prefix", g.file("release")))
	g.configure(t, "report")
	g.process = serve(t, "--config", g.file("config.yml"))
	return g
}

func (g *guarded) file(name string) string { return filepath.Join(g.dir, name) }

func (g *guarded) configure(t *testing.T, mode string) {
	filetest.Write(t, g.file("config.yml"), fmt.Sprintf(`version: 0.1
storage: {elliptics: {embedded: %[1]s/data}}
auth: {htpasswd: {realm: test, path: %[1]s/htpasswd}}
signatures: [{name: release, file: %[1]s/release.pub}]
policy:
  access: [{name: all, repositories: ["**"], pull: [node, follower], push: [ci, signer]}]
  pull: [{name: production, repositories: ["prod/**"], signers: [release], mode: %[2]s, exempt: [signer, follower]}]
`, g.dir, mode))
}

// login writes a client configuration with a user's password, and returns its directory.
func (g *guarded) login(t *testing.T, user string) string {
	return filepath.Dir(loginFile(t, g.addr, user, user))
}

// upload pushes a blob, or a manifest if tag is not "", as the user ci.
func (g *guarded) upload(t *testing.T, repository, tag, mediaType string, content []byte) v1.Descriptor {
	ci := g.api(t).As("ci", "ci")
	b := registrytest.NewBlob(mediaType, content)
	if tag == "" {
		return ci.PushBlob(repository, b)
	}
	require.NoError(t, ci.TryPutManifest(repository, tag, b))
	return b.Descriptor
}

// multiPlatform pushes an image for two platforms with the tag 1, and returns its index.
func (g *guarded) multiPlatform(t *testing.T, repository string) registrytest.Manifest {
	var images []registrytest.Manifest
	for _, architecture := range []string{runtime.GOARCH, "s390x"} {
		layer := registrytest.Layer(registrytest.Tar("text", repository+architecture))
		images = append(images, registrytest.ImageFor(architecture, layer))
	}
	return g.api(t).As("ci", "ci").Push(repository, registrytest.Index(images...), "1")
}

// cosign runs a cosign command for an image, as a user, in the bundle format or the legacy format.
func (g *guarded) cosign(t *testing.T, user string, bundles bool, image string, args ...string) error {
	args = append(args, "--allow-http-registry", "--registry-username", user, "--registry-password", user, fmt.Sprint("--new-bundle-format=", bundles))
	if bundles { // cosign would download a trusted root if it had none.
		args = append(args, "--trusted-root", signaturetest.Cases()[0].Sign(t, v1.Descriptor{}).TrustedRoot)
	}
	if strings.HasPrefix(args[0], "verify") {
		return runCosign(t, append(args, "--key", g.file("release.pub"), "--insecure-ignore-tlog", image)...)
	}
	return runCosign(t, append(args, "--key", g.file("release.key"), "--yes", "--use-signing-config=false", "--tlog-upload=false", image)...)
}

// getAnonymously sends a request as a client without credentials does: it answers a challenge with
// an anonymous token.
func getAnonymously(t *testing.T, p *process, path string) (status int, body string) {
	r := p.api(t).Via(new(auth.Client)).Do(http.MethodGet, path, nil)
	return r.StatusCode, r.Text()
}

// Under an enforced signature rule, runtimes get only signed images, and all other clients still
// work.
func TestPullRules(t *testing.T) {
	t.Parallel()
	g := startGuarded(t)
	engine, store, containerd := startDocker(t), containersStore(t), startContainerd(t)
	as := func(user string) []string { return append(slices.Clone(engine), "DOCKER_CONFIG="+g.login(t, user)) }
	runtimesOf := func(user string) map[string]func(image string) (string, error) {
		login := user + ":" + user
		return map[string]func(image string) (string, error){
			"docker": func(image string) (string, error) { return command(t, as(user), "docker", "pull", image) },
			"podman": func(image string) (string, error) {
				return command(t, nil, "podman", append(store, "pull", "--tls-verify=false", "--creds", login, image)...)
			},
			"containerd": func(image string) (string, error) {
				return command(t, nil, "ctr", append(containerd, "images", "pull", "--plain-http", "--user", login, "--snapshotter", "native", image)...)
			},
		}
	}
	runtimes := runtimesOf("node")
	g.multiPlatform(t, "prod/unsigned")
	unsigned := g.addr + "/prod/unsigned:1"
	for _, pull := range runtimes {
		_, err := pull(unsigned)
		require.NoError(t, err, "in report mode")
	}
	requireLog(t, g.process, "a pull rule would refuse this pull")
	g.configure(t, "enforce")
	require.NoError(t, g.cmd.Process.Signal(syscall.SIGHUP))
	requireLog(t, g.process, "reloaded")

	formats, indexes := map[string]bool{"prod/bundle": true, "prod/legacy": false}, make(map[string]registrytest.Manifest)
	filetest.Write(t, g.file("sbom"), `{"spdxVersion":"SPDX-2.3"}`)
	for repository, bundles := range formats {
		indexes[repository] = g.multiPlatform(t, repository)
		image := g.addr + "/" + repository + ":1"
		require.NoError(t, g.cosign(t, "signer", bundles, image, "attest", "--type", "spdxjson", "--predicate", g.file("sbom")))
		_, err := runtimes["podman"](image)
		require.ErrorContains(t, err, refusal, "an attestation is not a signature")
		for range 2 {
			require.NoError(t, g.cosign(t, "signer", bundles, image, "sign"))
		}
		require.NoError(t, g.cosign(t, "node", bundles, image, "verify"))
		require.NoError(t, g.cosign(t, "node", bundles, image, "verify-attestation", "--type", "spdxjson"))
	}

	t.Run("runtimes", func(t *testing.T) {
		// The rule serves this artifact without a signature, which is safe only if no runtime
		// accepts it.
		layer := registrytest.Layer(registrytest.Tar("text", "unsigned"))
		artifact := registrytest.Referrer(indexes["prod/bundle"], "application/vnd.example", layer)
		g.api(t).As("ci", "ci").Push("prod/bundle", artifact, "artifact")
		for name, pull := range runtimes {
			for repository := range formats {
				for range 2 {
					_, err := pull(g.addr + "/" + repository + ":1")
					require.NoError(t, err)
				}
			}
			_, err := pull(unsigned)
			if name == "containerd" { // Some versions hide the reason.
				require.ErrorContains(t, err, "403", "although it is cached")
			} else {
				require.ErrorContains(t, err, refusal, "although %s has it cached", name)
			}
			_, err = pull(g.addr + "/prod/bundle@" + string(artifact.Digest))
			require.Error(t, err, "%s accepts an artifact as an image", name)
			require.NotRegexp(t, "403 Forbidden|pull rule", err.Error())
		}
		requireLog(t, g.process, "a pull rule has refused a pull")
	})

	// A client that may push gets unsigned charts by digest, and every client gets blobs and
	// attachments.
	t.Run("disguised images", func(t *testing.T) {
		const repository, chartConfig = "prod/bundle", "application/vnd.cncf.helm.config.v1+json"
		subject := indexes[repository].Descriptor
		layer := g.upload(t, repository, "", v1.MediaTypeImageLayer, registrytest.Tar("text", "disguised"))
		config := g.upload(t, repository, "", v1.MediaTypeImageConfig, mustJSON(t, v1.Image{
			Platform: v1.Platform{OS: "linux", Architecture: runtime.GOARCH}, RootFS: v1.RootFS{Type: "layers", DiffIDs: []digest.Digest{layer.Digest}},
		}))
		empty := g.upload(t, repository, "", v1.MediaTypeEmptyJSON, []byte("{}"))
		for name, disguise := range map[string]func(m *v1.Manifest) (tag string){
			"the artifact type of a chart":      func(m *v1.Manifest) string { m.ArtifactType = chartConfig; return "a" },
			"the configuration type of a chart": func(m *v1.Manifest) string { m.Config.MediaType = chartConfig; return "b" },
			"a manifest that is only a blob":    func(*v1.Manifest) string { return "" }, // containerd tries both routes.
			"a configuration among the layers": func(m *v1.Manifest) string {
				m.ArtifactType, m.Subject, m.Config, m.Layers = "application/vnd.example", &subject, empty, []v1.Descriptor{config, layer}
				return "c"
			},
		} {
			m := registrytest.ManifestOf(config, layer)
			tag := disguise(&m)
			image := g.addr + "/" + repository + "@" + string(g.upload(t, repository, tag, m.MediaType, mustJSON(t, m)).Digest)
			for client, pull := range runtimesOf("ci") {
				out, err := pull(image)
				assert.Error(t, err, "%s accepts %s: %s", client, name, out)
			}
		}
	})

	t.Run("BuildKit", func(t *testing.T) {
		client := "docker"
		if _, err := command(t, engine, client, "buildx", "version"); err != nil {
			client = "/usr/bin/docker" // Debian 12's client has BuildKit built in.
		}
		built := g.addr + "/prod/built:1"
		build := func(user, base string) (string, error) {
			dir := t.TempDir()
			require.NoError(t, os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte("FROM "+base+"\nCOPY Dockerfile /\n"), 0o644))
			return command(t, append(as(user), "DOCKER_BUILDKIT=1"), client,
				"build", "--pull", "--progress=plain", "--build-arg", "BUILDKIT_INLINE_CACHE=1", "--cache-from", built, "--tag", built, dir)
		}
		_, err := build("ci", unsigned)
		require.ErrorContains(t, err, "403")
		for range 2 {
			_, err = build("ci", g.addr+"/prod/bundle:1")
			require.NoError(t, err)
			must(t, as("ci"), "docker", "push", built)
		}
		must(t, engine, "docker", "rmi", built)
		must(t, engine, client, "builder", "prune", "--all", "--force")
		out, err := build("signer", g.addr+"/prod/bundle:1")
		require.NoError(t, err)
		require.Regexp(t, `COPY Dockerfile /\n(#.*\n)*#\d+ (CACHED|pulling)`, out, "an exempt client reads the unsigned cache")
	})

	t.Run("Helm", func(t *testing.T) {
		dir := t.TempDir()
		helm := func(user string, args ...string) (string, error) {
			return command(t, []string{"HOME=" + dir, "HELM_REGISTRY_CONFIG=" + filepath.Join(g.login(t, user), "config.json")}, "helm", args...)
		}
		require.NoError(t, os.WriteFile(filepath.Join(dir, "Chart.yaml"), []byte("apiVersion: v2\nname: chart\nversion: 1.0.0\n"), 0o644))
		_, err := helm("ci", "package", dir, "--destination", g.dir)
		require.NoError(t, err)
		for range 2 {
			_, err = helm("ci", "push", g.file("chart-1.0.0.tgz"), "oci://"+g.addr+"/prod", "--plain-http")
			require.NoError(t, err)
		}
		pull := []string{"pull", "oci://" + g.addr + "/prod/chart", "--version", "1.0.0", "--plain-http", "--destination", t.TempDir()}
		_, err = helm("node", pull...)
		require.ErrorContains(t, err, "403")
		require.NoError(t, g.cosign(t, "signer", true, g.addr+"/prod/chart:1.0.0", "sign"))
		_, err = helm("node", pull...)
		require.NoError(t, err)
	})

	t.Run("follower", func(t *testing.T) {
		config := filetest.Temp(t, "config.yml", fmt.Sprintf(`version: 0.1
storage: {elliptics: {embedded: %s}}
signatures: [{name: release, file: %s}]
follow: [{name: hq, url: "http://%s", username: follower, password: follower, check: 1s}]
policy:
  access: [{name: all, repositories: ["**"], pull: [anonymous]}]
  pull: [{name: production, repositories: ["prod/**"], signers: [release], mode: enforce}]
`, t.TempDir(), g.file("release.pub"), g.addr))
		follower := serve(t, "--config", config)
		becomes := func(repository string, want int) {
			require.Eventually(t, func() bool {
				status, _ := getAnonymously(t, follower, "/v2/"+repository+"/manifests/1")
				return status == want
			}, time.Minute, 200*time.Millisecond, "%s: %d", repository, want)
		}
		becomes("prod/bundle", http.StatusOK)
		becomes("prod/legacy", http.StatusOK)
		becomes("prod/unsigned", http.StatusForbidden)
		require.NoError(t, g.cosign(t, "signer", true, unsigned, "sign"))
		becomes("prod/unsigned", http.StatusOK)
	})
}

// A login that is not exempt promotes a signed image with "copy" or with ORAS, and cosign verifies
// the copy. An unsigned image cannot leave a repository that refuses it.
func TestPromoteSignedImage(t *testing.T) {
	t.Parallel()
	g := startGuarded(t)
	g.configure(t, "enforce")
	require.NoError(t, g.cmd.Process.Signal(syscall.SIGHUP))
	requireLog(t, g.process, "reloaded")
	as := func(user string) []string { return []string{"DOCKER_CONFIG=" + g.login(t, user)} }
	copyImage := func(from, to string) (string, error) {
		return command(t, as("ci"), "elliptics-registry", "copy", g.url(""), from, to)
	}
	for name, bundles := range map[string]bool{"bundle": true, "legacy": false, "oras": true} {
		index := g.multiPlatform(t, "staging/"+name)
		from, to := g.addr+"/staging/"+name+":1", g.addr+"/prod/"+name+":1"
		require.NoError(t, g.cosign(t, "signer", bundles, from, "sign", "--recursive"))
		if name == "oras" {
			must(t, as("ci"), "oras", "copy", "--recursive", "--from-plain-http", "--to-plain-http", from, to)
		} else {
			out, err := copyImage("staging/"+name+":1", "prod/"+name)
			require.NoError(t, err)
			require.Contains(t, out, "copied prod/"+name+":1 (2 platforms, 3 attachments)\n")
			require.Equal(t, !bundles, strings.Contains(out, "Podman and CRI-O may refuse"), out)
		}
		g.api(t).As("node", "node").Pull("prod/"+name, "1", index)
		require.NoError(t, g.cosign(t, "node", bundles, to, "verify"))
		require.NoError(t, g.cosign(t, "node", bundles, to+"@"+string(index.Children[1].Digest), "verify"))
	}

	g.multiPlatform(t, "staging/unsigned")
	_, err := copyImage("staging/unsigned:1", "prod/unsigned")
	require.NoError(t, err)
	require.Error(t, g.cosign(t, "node", true, g.addr+"/prod/unsigned:1", "verify"))
	_, err = copyImage("prod/unsigned:1", "staging/laundered")
	require.ErrorContains(t, err, refusal)
}
