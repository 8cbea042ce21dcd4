//go:build e2e

package e2e

import (
	"archive/tar"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// clone is a copy of the working tree, with a Docker engine that publishes ports.
type clone struct {
	t      *testing.T
	dir    string
	docker []string
	// golang is the root file system of the base image, and golangEnv its environment.
	golang    string
	golangEnv []string
}

// privateFiles must not reach the build.
var privateFiles = []string{
	"registry-data/LOCK", "data/LOCK", "config.yml", "htpasswd", "key.pem", "cert.pem.ca-key", "cosign.key", "scanner.token",
	"cmd/elliptics-registry/registry-data/LOCK", "cmd/elliptics-registry/key.pem", "cmd/elliptics-registry/htpasswd",
}

func newClone(t *testing.T) *clone {
	require.NotEmpty(t, os.Getenv(isolatedEnv), "the engine changes the firewall")
	c := &clone{t: t, dir: filepath.Join(t.TempDir(), "elliptics-registry"), golang: t.TempDir(), docker: startDockerWith(t)}
	// The option is the default of Git for Windows.
	must(t, nil, "sh", "-ec", `git clone -q -c core.autocrlf=true .. "$0"; git diff HEAD --binary | git -C "$0" apply --allow-empty`, c.dir)
	for _, name := range privateFiles {
		file := filepath.Join(c.dir, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o755))
		filetest.Write(t, file, "s3cr3t")
	}
	c.run(`mkdir -p "$DOCKER_CONFIG/cli-plugins"; ln -s ` + program(t, "docker-compose") + ` "$DOCKER_CONFIG/cli-plugins"`)

	_, err := commandWithin(t, 3*commandTimeout, nil, "env", "--chdir", "..", "e2e/testdata/golang-image.sh", c.golang)
	require.NoError(t, err)
	flags := strings.TrimSpace(must(t, nil, "go", "env", "GOFLAGS")) // The build cache depends on them.
	c.golangEnv = []string{"PATH=/usr/local/go/bin:/bin", "GOPATH=/go", "GOCACHE=/cache", "GOPROXY=off", "GOFLAGS=" + flags}
	var changes []string
	for _, variable := range c.golangEnv {
		name, value, _ := strings.Cut(variable, "=")
		changes = append(changes, "-c", "ENV "+name+"="+strconv.Quote(value))
	}
	base := regexp.MustCompile(`ARG GO_IMAGE=(\S+)`).FindStringSubmatch(filetest.Read(t, "../Dockerfile"))[1]
	c.run(`tar -C `+c.golang+` -c . | docker import "$@" - `+base, changes...)
	t.Cleanup(func() { c.run("docker compose down") })
	return c
}

// run runs a script in the clone.
func (c *clone) run(script string, args ...string) string {
	c.t.Helper()
	out, err := commandWithin(c.t, 3*commandTimeout, c.docker, "bash", append([]string{"-eo", "pipefail", "-c", `cd "$0"` + "\n" + script, c.dir}, args...)...)
	require.NoError(c.t, err)
	return out
}

// awaitHealth runs the health check itself, because the engine does so only every 30 seconds.
func (c *clone) awaitHealth() {
	c.t.Helper()
	c.run("until docker compose exec registry elliptics-registry health; do [ $SECONDS -lt 60 ]; sleep 1; done")
}

func (c *clone) awaitLog(text string) string {
	c.t.Helper()
	var log string
	require.Eventually(c.t, func() bool {
		log, _ = command(c.t, c.docker, "docker", "compose", "--project-directory", c.dir, "logs")
		return strings.Contains(log, text)
	}, time.Minute, 200*time.Millisecond, "the log lacks %q", text)
	return log
}

// imageContents is what an image means to its users.
type imageContents struct {
	Config map[string]any
	Files  map[string]string
}

// inspect describes an image in the engine.
func (c *clone) inspect(image string) imageContents {
	contents := imageContents{Files: map[string]string{}}
	require.NoError(c.t, json.Unmarshal([]byte(c.run(`docker image inspect -f '{{json .Config}}' `+image)), &contents.Config))
	for _, ofBuilder := range []string{"Labels", "Image", "Hostname", "ArgsEscaped", "OnBuild"} {
		delete(contents.Config, ofBuilder)
	}
	dir := c.t.TempDir()
	c.run(`docker save "$1" | tar -C "$2" -x`, image, dir)
	var manifest []struct{ Layers []string }
	require.NoError(c.t, json.Unmarshal([]byte(filetest.Read(c.t, filepath.Join(dir, "manifest.json"))), &manifest))
	for _, layer := range manifest[0].Layers {
		describeFiles(c.t, filetest.Read(c.t, filepath.Join(dir, layer)), contents.Files)
	}
	return contents
}

var licenseHeading = regexp.MustCompile(`(?m)^(======== \S+ v\S+: \S+|==> /go/\S+ <==)$`)

// describeFiles adds the mode, the owner, and the content of each file in a layer to files.
func describeFiles(t *testing.T, layer string, files map[string]string) {
	archive := tar.NewReader(strings.NewReader(layer))
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		require.NoError(t, err)
		content, err := io.ReadAll(archive)
		require.NoError(t, err)
		name := path.Clean("/" + h.Name)
		summary := fmt.Sprintf("%x", sha256.Sum256(content))
		switch path.Base(name) {
		case "THIRD-PARTY-LICENSES":
			summary = fmt.Sprint(len(licenseHeading.FindAll(content, -1)), " licenses")
		case "elliptics-registry": // Only a release has a version.
			summary = ""
		}
		files[name] = fmt.Sprintf("%o %d:%d %s", h.Mode&0o7777, h.Uid, h.Gid, summary)
	}
}

// The parts share one engine, because a base image with Go takes long to import.
func TestCompose(t *testing.T) {
	if !isolated(t, "ELLIPTICS_DIST="+dist(t)) {
		return
	}
	c := newClone(t)
	t.Log(c.run("docker compose up --wait"))

	c.keepsPushes()
	c.refusesWebsites()
	c.changesPort()
	c.goesLive()
	c.editsConfiguration()
	c.keepsPrivateFiles()
	c.buildsScanner()
	c.equalsRelease()
}

// composeImage is the name that Compose derives from the directory and the service.
const composeImage = "elliptics-registry-registry"

const publishedPorts = `docker port "$(docker compose ps -q)" | grep -v '\[::\]' | sort`

func (c *clone) keepsPushes() {
	t := c.t
	require.Equal(t, "5000/tcp -> 127.0.0.1:5000\n", c.run(publishedPorts))
	helloImage(t, c.docker, "localhost:5000/my-image", 1<<20)
	c.run("docker push localhost:5000/my-image; docker rmi localhost:5000/my-image")
	log := c.awaitLog("pushed my-image:latest")
	t.Log(log)
	require.NotContains(t, log, "/blobs/uploads/")

	c.run("docker compose down; docker compose up -d")
	c.awaitHealth()
	require.Contains(t, c.run("docker run --rm localhost:5000/my-image"), helloText)

	// As the guide says, the pages are read-only, but commands work in the container.
	pages := registrytest.New(t, "http://127.0.0.1:5000")
	pages.Expect(http.StatusOK, http.MethodGet, "/ui/", nil)
	require.Contains(t, c.run("docker compose exec registry elliptics-registry ls"), "my-image")
	_, err := command(t, c.docker, "elliptics-registry", "undelete", "http://127.0.0.1:5000", "my-image:latest")
	assert.ErrorContains(t, err, "docker compose exec registry elliptics-registry")
}

func (c *clone) refusesWebsites() {
	rebound := registrytest.New(c.t, "http://127.0.0.1:5000").With("Host", "site.example")
	rebound.Expect(http.StatusOK, http.MethodGet, "/v2/_catalog", nil)
	rebound.Expect(http.StatusForbidden, http.MethodGet, "/v2/_catalog", nil, "User-Agent", "Mozilla/5.0")
}

func (c *clone) changesPort() {
	c.run("grep -o 'ELLIPTICS_REGISTRY_PORT=5001' README.md >.env; docker compose up -d")
	c.awaitLog("docker push localhost:5001/hello:1")
	c.run("docker pull localhost:5001/my-image")
}

func (c *clone) goesLive() {
	t := c.t
	addDNSRecord(t, publicName, "192.0.2.1")
	steps := c.run(strings.Replace(markedCommands(t, goLivePage, "compose"), "--admin alice", "--admin alice --tls self-signed", 1))
	t.Log(steps)
	c.awaitHealth()
	require.Equal(t, "443/tcp -> 0.0.0.0:443\n80/tcp -> 0.0.0.0:80\n", c.run(publishedPorts))

	for _, step := range []string{"Get the certificate", "Check the registry", "Add a user"} {
		c.run(regexp.MustCompile(step + ": +(.*)").FindStringSubmatch(steps)[1])
	}
	password := printedPassword.FindStringSubmatch(steps)[1]
	c.run(`mkdir trust; cp cert.pem trust/ca.crt
! skopeo inspect --cert-dir trust --no-creds "docker://$1/my-image" || exit 1
skopeo copy --src-cert-dir trust --dest-cert-dir trust --src-creds "$2" --dest-creds "$2" "docker://$1/my-image" "docker://$1/copy"
curl -fsSL --cacert cert.pem "http://$1/readyz"`, publicName, "alice:"+password)
	c.awaitLog("path=/v2/copy/manifests/latest")
}

func (c *clone) editsConfiguration() {
	c.run(strings.Replace(markedCommands(c.t, goLivePage, "edit"), "vi ", "sed -i 's/^log:/&\\n  formatter: json/' ", 1))
	c.awaitHealth()
	c.awaitLog(`"level":`)
}

// equalsRelease compares the images of Docker and Buildah with that of tools/dist.
func (c *clone) equalsRelease() {
	t := c.t
	loaded := c.run("docker load -q -i " + distFile(t, "*_image_"+runtime.GOARCH+".tar"))
	_, release, _ := strings.Cut(strings.TrimSpace(loaded), "Loaded image: ")
	want := c.inspect(release)
	require.Contains(t, want.Files, "/usr/bin/elliptics-registry")
	assert.Equal(t, want, c.inspect(composeImage))

	var variables []string
	for _, variable := range c.golangEnv {
		variables = append(variables, "--env", variable)
	}
	c.run(`store=$1 golang=$2; shift 2
unset DOCKER_CONFIG
buildah() { command buildah --root "$store/root" --runroot "$store/run" --storage-driver overlay "$@"; }
trap 'umount "$store/root/overlay" || true' EXIT
base=$(buildah from scratch)
buildah add -q "$base" "$golang" /
buildah config "$@" "$base"
buildah commit -q --rm "$base" localhost/own-go
buildah build --format docker --isolation chroot --build-arg GO_IMAGE=localhost/own-go -t built .
buildah push -q built "docker-archive:$store/image.tar:by-buildah:latest"
docker load -i "$store/image.tar"`, append([]string{t.TempDir(), c.golang}, variables...)...)
	assert.Equal(t, want, c.inspect("by-buildah"))
}

func (c *clone) keepsPrivateFiles() {
	context := strings.Fields(c.run(`docker build -q --target build -t stage . >/dev/null; docker run --rm -w /src stage find .`))
	require.Contains(c.t, context, "./go.mod")
	for _, name := range append(privateFiles, ".git") {
		require.NotContains(c.t, context, "./"+name)
	}
}

// buildsScanner builds the image of the profile "scanner", and scans with it. The base has the real
// Grype at the same path as the official image, and a database.
func (c *clone) buildsScanner() {
	t := c.t
	root := t.TempDir()
	env := scannerDatabases["grype"](t, filepath.Join(root, "database"))
	c.run(`cp "$1" "$2/grype"; cp -L --parents /lib*/ld-linux* "$2" # conda-forge's build needs the loader.
chmod -R a+rwX "$2"; tar -C "$2" -c . | docker import - local-grype
# This image replaces both official ones, because the classic builder also pulls unused stages.
for name in $(awk '/^FROM .* AS (grype|trivy)$/ {print $2}' Dockerfile); do docker tag local-grype "$name"; done
docker compose --profile scanner build scanner`, program(t, "grype"), root)

	p := serve(t, "--data", t.TempDir())
	p.api(t).Push("app", registrytest.ImageFor(runtime.GOARCH, registrytest.Layer(npmLayer(t, "lodash", "4.17.4"))), "1")
	var variables []string
	for _, variable := range env {
		variables = append(variables, "--env", strings.Replace(variable, root, "", 1))
	}
	out := c.run(`docker run --rm --network host --cap-drop ALL "$@" elliptics-registry-scanner scan `+p.url("")+" --with auto --jobs 2", variables...)
	require.Contains(t, out, "1 package, 1 critical")
}
