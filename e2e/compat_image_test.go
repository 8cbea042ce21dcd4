//go:build e2e

package e2e

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

const (
	configOfV2 = "/etc/docker/registry/config.yml"
	configOfV3 = "/etc/distribution/config.yml"

	swapPassword = "s3cr3t-of-ann"
	swapLogin    = "version: 0.1\nauth: {htpasswd: {realm: team, path: /users}}\n"
)

// swapDeployment is a container that was set up for Distribution.
type swapDeployment struct {
	name           string
	flags, command string // for "docker run"
	file, config   string // the path that Distribution reads, and the text that is mounted there
	root           string // default: /var/lib/registry
	tls            bool
}

var swapDeployments = []swapDeployment{
	{name: "defaults", file: configOfV2},
	{
		name: "variables", file: configOfV2, root: "/data",
		flags: "-e REGISTRY_AUTH=htpasswd -e REGISTRY_AUTH_HTPASSWD_REALM=team -e REGISTRY_AUTH_HTPASSWD_PATH=/users " +
			"-e REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY=/data -e REGISTRY_STORAGE_DELETE_ENABLED=true -e REGISTRY_PROXY_REMOTEURL= " +
			"-e REGISTRY_HTTP_HEADERS_Access-Control-Allow-Origin=['*']",
	},
	{name: "mounted file", file: configOfV3, config: swapLogin + "storage: filesystem"},
	{
		name: "file as the command", file: "/own.yml", command: "/own.yml", root: "/images", tls: true,
		config: swapLogin + "storage: {filesystem: {rootdirectory: /images}}\nhttp: {tls: {certificate: /tls.pem, key: /tls.pem}}",
	},
	{
		name: "Helm chart", file: configOfV2, command: "serve " + configOfV2,
		config: swapLogin + "storage: {cache: {blobdescriptor: inmemory}}\nhealth: {storagedriver: {enabled: true, interval: 10s}}",
		flags: "--entrypoint /bin/registry --user 1000:1000 --read-only --cap-drop ALL -e REGISTRY_PORT=tcp://127.0.0.1:5000 " +
			"-e REGISTRY_HTTP_SECRET=s3cr3t -e REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY=/var/lib/registry",
	},
}

// swapEngine is a Docker engine with one of the built images.
type swapEngine struct {
	env   []string
	image string
}

func loadImage(t *testing.T, env []string, kind string) swapEngine {
	loaded := must(t, env, "docker", "load", "-i", distFile(t, "*_"+kind+"_"+runtime.GOARCH+".tar"))
	_, image, _ := strings.Cut(strings.TrimSpace(loaded), "Loaded image: ")
	return swapEngine{env, image}
}

// run starts the container "registry", and waits until it listens or exits.
func (e swapEngine) run(t *testing.T, flags []string, args ...string) (*process, error) {
	remove := func() { _, _ = command(t, e.env, "docker", "rm", "-fv", "registry") }
	remove()
	common := []string{
		"run", "--name=registry", "--network=host", "-e", "OTEL_TRACES_EXPORTER=none", "-e", "REGISTRY_HTTP_ADDR=127.0.0.1:" + freePort(t),
	}
	cmd := exec.Command(program(t, "docker"), slices.Concat(common, flags, []string{e.image}, args)...)
	cmd.Env = append(os.Environ(), e.env...)
	t.Cleanup(remove)
	return launch(t, listeningLine, cmd)
}

func (e swapEngine) exec(t *testing.T, args ...string) (string, error) {
	return command(t, e.env, "docker", append([]string{"exec", "registry"}, args...)...)
}

// addShell builds the recipe's Dockerfile. Debian's static BusyBox stands in for Docker Hub's.
func (e swapEngine) addShell(t *testing.T) swapEngine {
	_, rest, _ := strings.Cut(filetest.Read(t, "../docs/recipes/replace-distribution.md"), "```dockerfile\n")
	recipe, _, _ := strings.Cut(rest, "```")
	dir := t.TempDir()
	must(t, nil, "cp", program(t, "busybox"), dir)
	must(t, e.env, "docker", "tag", e.image, "elliptics-registry:local-compat")
	build := func(image, dockerfile string) {
		must(t, e.env, "docker", "build", "--network=none", "-t", image, "-f", publicFile(t, dockerfile), dir)
	}
	build("busybox:musl", "FROM scratch\nCOPY busybox /bin/")
	build("with-shell", recipe)
	return swapEngine{e.env, "with-shell"}
}

func TestCompatImage(t *testing.T) {
	t.Parallel()
	env := startDocker(t)
	compat, ordinary := loadImage(t, env, "compat"), loadImage(t, env, "image")
	require.Equal(t, ordinary.image+"-compat", compat.image)
	for _, d := range swapDeployments {
		t.Run(d.name, func(t *testing.T) { d.test(t, compat) })
	}
	t.Run("refusals", func(t *testing.T) {
		for steps, flags := range map[string][]string{
			"mount the volume writable": {"-v", t.TempDir() + ":/var/lib/registry:ro"},
			"mount a persistent volume": {"-v", t.TempDir() + ":/var/lib/registry/docker"},
			"chown -R 1000":             {"--user=1000"},
			"remove one, or name one":   {"-v", publicFile(t, "a") + ":" + configOfV2, "-v", publicFile(t, "b") + ":" + configOfV3},
		} {
			_, err := compat.run(t, flags)
			require.ErrorContains(t, err, steps)
		}
	})
	t.Run("store without a volume", func(t *testing.T) {
		v := swapVolume{t, t.TempDir()}
		v.start("distribution").push("1", 1, 100)
		_, err := compat.run(t, []string{"-v", v.dir + ":/var/lib/registry", "-e", "REGISTRY_STORAGE_ELLIPTICS_EMBEDDED=/store"})
		require.NoError(t, err)
		_, err = compat.exec(t, "registry", "status")
		require.ErrorContains(t, err, "distribution-store-unmounted")
		require.NotContains(t, err.Error(), "distribution-files-removable")
	})
	t.Run("entry script", func(t *testing.T) {
		withShell := compat.addShell(t)
		script := "registry garbage-collect -m " + configOfV2 + " && mkdir /auth && exec /entrypoint.sh " + configOfV2
		p, err := withShell.run(t, []string{"--entrypoint=/bin/sh"}, "-c", script)
		require.NoError(t, err)
		_, err = withShell.exec(t, "wget", "-Y", "off", "--spider", p.url("/v2/"))
		require.NoError(t, err)
	})
	t.Run("ordinary image", func(t *testing.T) {
		_, err := ordinary.run(t, []string{"-v", publicFile(t, swapLogin) + ":" + configOfV2})
		require.ErrorContains(t, err, "ends in -compat")

		v, data := swapVolume{t, t.TempDir()}, t.TempDir()
		v.start("distribution").push("1", 1, 100)
		require.NoError(t, os.Chown(data, 1000, 1000))
		_, err = ordinary.run(t, []string{"--user=1000", "-v", v.dir + ":/var/lib/registry", "-v", data + ":/var/lib/elliptics-registry"})
		require.NoError(t, err)
		_, err = ordinary.exec(t, "elliptics-registry", "status")
		require.ErrorContains(t, err, "distribution-volume-unused")
		_, err = ordinary.exec(t, "elliptics-registry", "import", "/var/lib/registry")
		require.NoError(t, err)
		status, _ := ordinary.exec(t, "elliptics-registry", "status") // The test's disk may be nearly full.
		require.NotContains(t, status, "distribution-volume-unused")
	})
}

// mount returns all flags of the deployment's containers, and a client that they admit.
func (d swapDeployment) mount(t *testing.T, v swapVolume) ([]string, swapClient) {
	require.NoError(t, os.Chown(v.dir, 1000, 1000))
	flags := append(strings.Fields(d.flags), "-v", v.dir+":"+cmp.Or(d.root, "/var/lib/registry"), "-v", publicFile(t, passwordLine(t, "ann", swapPassword))+":/users:ro")
	if d.config != "" {
		flags = append(flags, "-v", publicFile(t, d.config)+":"+d.file+":ro")
	}
	c := swapClient{password: swapPassword}
	if d.tls {
		certificate, key, err := certs.SelfSigned("127.0.0.1")
		require.NoError(t, err)
		flags = append(flags, "-v", publicFile(t, string(certificate)+string(key))+":/tls.pem:ro")
		c.tls = &tls.Config{RootCAs: x509.NewCertPool()}
		c.tls.RootCAs.AppendCertsFromPEM(certificate)
	}
	return slices.Clip(flags), c
}

func (d swapDeployment) test(t *testing.T, e swapEngine) {
	v := swapVolume{t, t.TempDir()}
	flags, c := d.mount(t, v)
	recreate := func(flags []string, args ...string) {
		var err error
		c.process, err = e.run(t, flags, args...)
		require.NoError(t, err)
	}
	recreate(append(flags, "-v", program(t, "distribution")+":/distribution", "--entrypoint=/distribution", "--no-healthcheck"), "serve", d.file)
	overwritten := c.push("1", 1, 100)
	want := map[string]*image{overwritten.digest: overwritten, "1": c.push("1", 2, 1<<20)}
	decisions, files := c.decisions(), v.oldFiles()

	recreate(flags, strings.Fields(d.command)...)
	c.requireImages(want)
	require.Equal(t, decisions, c.decisions())
	want["2"] = c.push("2", 3, 100)
	check := must(t, e.env, "docker", "inspect", "-f", `{{join .Config.Healthcheck.Test " "}}`, "registry")
	_, err := e.exec(t, strings.Fields(check)[1:]...)
	require.NoError(t, err)
	status, _ := e.exec(t, "registry", "status") // The test's disk may be nearly full.
	require.Contains(t, status, "distribution-files-removable")
	require.NotContains(t, status, "config-file-unusable")

	preview, err := e.exec(t, "bin/registry", "garbage-collect", "--dry-run", "--delete-untagged", d.file)
	require.NoError(t, err)
	require.Contains(t, preview, "would delete untagged shop/app@"+overwritten.digest)
	c.requireImages(want)
	must(t, e.env, "docker", slices.Concat([]string{"run", "--rm", "--network=none"}, flags, []string{e.image, "garbage-collect", "-m", d.file})...)
	want[overwritten.digest] = nil
	c.requireImages(want)

	recreate(flags, strings.Fields(d.command)...)
	c.requireImages(want)
	require.Equal(t, files, v.oldFiles())
}

// decisions returns how a registry responds to clients with and without the password.
func (c swapClient) decisions() (list []any) {
	for _, c.password = range []string{"", "wrong", swapPassword} {
		status, h, _ := c.do(http.MethodGet, swapRepository+"manifests/1", nil)
		list = append(list, status, h.Get("WWW-Authenticate"), h.Get("Access-Control-Allow-Origin"),
			c.status(http.MethodGet, "/"),
			c.status(http.MethodGet, "//v2/_catalog"),
			c.status(http.MethodPost, swapRepository+"blobs/uploads/"),
			c.status(http.MethodDelete, swapRepository+"manifests/sha256:"+strings.Repeat("0", 64)))
	}
	return list
}
