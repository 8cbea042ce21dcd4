package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/certtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// strangersGet says what a client without a login gets from a configuration.
type strangersGet int

const (
	getNothing     strangersGet = iota // the registry has logins
	getPulls                           // a rule lets anonymous pull
	getNoListener                      // the registry listens on loopback
	getNoRegistry                      // the registry refuses to start
	getPublicCache                     // the registry accepts no pushes
	getEverything                      // it sets "none", is compose.yaml, or replaces Distribution
)

// shippedFile writes a configuration to dir, sets its variables, and returns its path.
type shippedFile func(t *testing.T, dir string) string

const repositoryRoot = "../../"

func TestStrangersAtShippedConfigurations(t *testing.T) {
	longtest.Skip(t)
	if !porttest.Isolate(t) { // The registries listen where their configurations say.
		return
	}
	var covered []string
	file := func(path string) shippedFile {
		covered = append(covered, path)
		return fromFile(path)
	}
	manifest := func(path string) shippedFile {
		covered = append(covered, path)
		return func(t *testing.T, dir string) string { return fromPod(t, dir, filetest.Read(t, repositoryRoot+path)) }
	}
	const image = "deploy/container/config.yml"
	for name, c := range map[string]struct {
		write shippedFile
		want  strangersGet
	}{
		"image":              {file(image), getNoRegistry},
		"compat image":       {file("deploy/container/compat.yml"), getEverything},
		"compose.yaml":       {withCompose("compose.yaml", file(image)), getEverything},
		"compose cluster":    {withCompose("deploy/compose/compose.yml", file(image)), getNoListener},
		"packages":           {file("deploy/packages/config.yml"), getNoListener},
		"kubernetes single":  {manifest("deploy/kubernetes/single.yml"), getEverything},
		"kubernetes cluster": {manifest("deploy/kubernetes/cluster.yml"), getEverything},

		"example caddy":          {file("examples/caddy/config.yml"), getNothing},
		"example complete":       {file("examples/complete/config.yml"), getNoListener},
		"example distribution":   {file("examples/distribution/config.yml"), getNoListener},
		"example github-actions": {file("examples/github-actions/config.yml"), getNothing},
		"example keycloak":       {file("examples/keycloak/config.yml"), getNothing},
		"example laptop":         {file("examples/laptop/config.yml"), getNoListener},
		"example nginx":          {file("examples/nginx/config.yml"), getNothing},
		"example pull-through":   {file("examples/pull-through/config.yml"), getPublicCache},
		"example three-nodes":    {file("examples/three-nodes/config.yml"), getNoListener},
		"example tls":            {file("examples/tls/config.yml"), getNothing},
		"example token":          {file("examples/token/config.yml"), getNothing},

		"init":                   {fromInit(""), getNothing},
		"init self-signed":       {fromInit("--tls self-signed"), getNothing},
		"init proxy":             {fromInit("--tls proxy"), getNothing},
		"init own certificate":   {fromInit("--tls KEYS/cert.pem,KEYS/key.pem"), getNothing},
		"init teams":             {fromInit("--tls proxy --teams"), getNothing},
		"init bucket":            {fromInit("--tls proxy --bucket s3://images/production"), getNothing},
		"docker-registry's file": {fromText("storage: elliptics\nelliptics_nodes: [db1:1025:2]\n"), getNoListener},

		"init package":               {fromInstalledInit(inPackage, ""), getNothing},
		"init package self-signed":   {fromInstalledInit(inPackage, "--tls self-signed"), getNothing},
		"init package proxy":         {fromInstalledInit(inPackage, "--tls proxy"), getNothing},
		"init container":             {fromInstalledInit(inContainer, ""), getNothing},
		"init container self-signed": {fromInstalledInit(inContainer, "--tls self-signed"), getNothing},
		"init container proxy":       {fromInstalledInit(inContainer, "--tls proxy"), getNothing},
		"init compose":               {withCompose("compose.yaml", fromInstalledInit(inCompose, "")), getNothing},
		"init compose proxy":         {withCompose("compose.yaml", fromInstalledInit(inCompose, "--tls proxy")), getNothing},

		"chart":                 {fromChart("--set url=https://registry.example.com"), getNothing},
		"chart cluster":         {fromChart("--set url=https://registry.example.com,cluster.replicas=3"), getNothing},
		"chart nodes":           {fromChart("--set url=https://registry.example.com,nodes=3"), getNothing},
		"chart teams":           {fromChart("--set url=https://registry.example.com,auth.teams=true"), getNothing},
		"chart port-forward":    {fromChart("--set url=http://localhost:5000"), getNothing},
		"chart anonymous pulls": {fromChart("--set url=https://registry.example.com,auth.anonymousPull=true"), getPulls},
		"chart cache":           {fromChart("--values " + repositoryRoot + "examples/kubernetes-cache/values.yaml"), getPulls},
		"chart without logins":  {fromChart("--set auth.enabled=false"), getEverything},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("AWS_ACCESS_KEY_ID", "id")
			t.Setenv("AWS_SECRET_ACCESS_KEY", "s3cr3t")
			dir := t.TempDir()
			visitAsStranger(t, c.write(t, dir), filepath.Join(dir, "data"), c.want)
		})
	}
	t.Run("recovery", visitAfterRecoveries)
	require.Subset(t, covered, shippedConfigurations(t), "add each new configuration to the table")
}

// shippedConfigurations returns the files that contain a configuration of the registry.
func shippedConfigurations(t *testing.T) (paths []string) {
	version := regexp.MustCompile(`(?m)^ *version: 0\.1$`)
	for _, top := range []string{"deploy", "examples"} {
		require.NoError(t, fs.WalkDir(os.DirFS(repositoryRoot), top, func(path string, _ fs.DirEntry, err error) error {
			if filepath.Ext(path) == ".yml" && version.MatchString(filetest.Read(t, repositoryRoot+path)) {
				paths = append(paths, path)
			}
			return err
		}))
	}
	require.NotEmpty(t, paths)
	return paths
}

// writeKeys creates the certificates and the secrets that the configurations name.
func writeKeys(t *testing.T, dir string) (certificate, key string) {
	pair := certtest.Issue(t, nil, x509.Certificate{
		IsCA: true, DNSNames: []string{"registry.example.com"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0),
	})
	filetest.Write(t, filepath.Join(dir, "auth.pem"), string(pair.CertPEM))
	filetest.Write(t, filepath.Join(dir, "htpasswd"), clitest.UsersWith(t, "s3cr3t", "alice"))
	filetest.Write(t, filepath.Join(dir, "cluster.secret"), clitest.MustRun(t, "cluster", "secret").Out)
	return pair.Write(t, dir)
}

func fromText(text string) shippedFile {
	return func(t *testing.T, dir string) string {
		writeKeys(t, dir)
		data := filepath.Join(dir, "data")
		here := strings.NewReplacer("/etc/elliptics-registry", dir, local.InstalledData, data, local.InstalledLogs, dir, config.DistributionRoot, dir)
		return filetest.Write(t, filepath.Join(dir, "config.yml"), here.Replace(text))
	}
}

func fromFile(path string) shippedFile {
	return func(t *testing.T, dir string) string { return fromText(filetest.Read(t, repositoryRoot+path))(t, dir) }
}

func fromInit(flags string) shippedFile {
	return func(t *testing.T, dir string) string {
		keys, file := t.TempDir(), filepath.Join(dir, "config.yml")
		writeKeys(t, keys)
		args := strings.Fields(strings.ReplaceAll(flags, "KEYS", keys))
		clitest.MustRun(t, slices.Concat([]string{"init", "registry.example.com", "--config", file}, args)...)
		return file
	}
}

// installation is an environment that init recognizes.
type installation struct {
	config  string // the shipped configuration that init replaces
	prepare string // the shell commands that create the rest of the environment
	start   string // a part of the start command that init prints only there
}

var (
	inPackage   = installation{"deploy/packages/config.yml", "install -D /dev/null " + local.InstalledUnit + "; mkdir /etc/default " + local.InstalledLogs, "systemctl restart elliptics"}
	inContainer = installation{"deploy/container/config.yml", "touch /run/.containerenv", "run the image"}
	inCompose   = installation{inContainer.config, inContainer.prepare + "; export ELLIPTICS_REGISTRY_COMPOSE_PORT=5000", "docker compose up"}
)

// fromInstalledInit runs init in a mount namespace, in which the system's directories are empty.
func fromInstalledInit(in installation, flags string) shippedFile {
	const emptySystem = `for dir in /etc /run /var/log /usr/lib/systemd; do mount -n -t tmpfs none $dir; done`
	return func(t *testing.T, dir string) string {
		inNamespace := func(script string) ([]byte, error) {
			program, err := os.Executable()
			require.NoError(t, err)
			shell := exec.CommandContext(t.Context(), "unshare", "--mount", "sh", "-ec", emptySystem+"\n"+script, program, repositoryRoot+in.config, local.InstalledConfig, dir)
			shell.Env = clitest.Environment(dir)
			return shell.CombinedOutput()
		}
		if out, err := inNamespace(""); err != nil {
			t.Skipf("cannot mount in a namespace: %v: %s", err, out)
		}
		out, err := inNamespace(in.prepare + `; install -D "$1" "$2"; "$0" init registry.example.com ` + flags + `; cp "$2" "$3/written.yml"`)
		require.NoError(t, err, "%s", out)
		require.Contains(t, string(out), in.start)
		return fromText(filetest.Read(t, filepath.Join(dir, "written.yml")))(t, dir)
	}
}

// withCompose adds the variables of a Compose file to a configuration.
func withCompose(path string, write shippedFile) shippedFile {
	return func(t *testing.T, dir string) string {
		var compose struct {
			Services map[string]struct{ Environment map[string]string }
		}
		require.NoError(t, yaml.Unmarshal([]byte(filetest.Read(t, repositoryRoot+path)), &compose))
		variables := compose.Services["registry"].Environment
		require.NotContains(t, variables, "REGISTRY_AUTH", "it would excuse the loss of the logins that init adds")
		for name, value := range variables {
			t.Setenv(name, value)
		}
		return write(t, dir)
	}
}

func fromChart(flags string) shippedFile {
	return func(t *testing.T, dir string) string {
		if _, err := exec.LookPath("helm"); err != nil {
			t.Skip("helm is not installed")
		}
		args := append([]string{"template", "registry", repositoryRoot + "deploy/helm", "--kube-version", "1.31", "--set", "generateSecrets=true"}, strings.Fields(flags)...)
		helm := exec.CommandContext(t.Context(), "helm", args...)
		var messages strings.Builder
		helm.Stderr = &messages
		manifests, err := helm.Output()
		require.NoError(t, err, messages.String())
		return fromPod(t, dir, string(manifests))
	}
}

// fromPod takes the configuration and the variables of the registry from Kubernetes manifests.
func fromPod(t *testing.T, dir, manifests string) (file string) {
	for document := range strings.SplitSeq(manifests, "\n---\n") {
		var object struct {
			Kind string
			Data map[string]string
			Spec struct {
				Template struct {
					Spec struct {
						Containers []struct {
							Args []string
							Env  []struct{ Name, Value string }
						}
					}
				}
			}
		}
		require.NoError(t, yaml.Unmarshal([]byte(document), &object))
		if text := object.Data["config.yml"]; object.Kind == "ConfigMap" && text != "" {
			file = fromText(text)(t, dir)
		}
		for _, container := range object.Spec.Template.Spec.Containers {
			for _, variable := range container.Env {
				if slices.Contains(container.Args, "serve") && variable.Value != "" {
					t.Setenv(variable.Name, variable.Value)
				}
			}
		}
	}
	require.NotEmpty(t, file)
	return file
}

// loadShipped replaces the parts of a configuration that need other servers.
func loadShipped(t *testing.T, file, data string) *config.Settings {
	s, err := config.LoadDistribution(file) // It is Load for a file without Distribution's storage.
	require.NoError(t, err)
	s.Storage = servertest.Default(t, data).Storage
	c := s.Config
	c.Log.AccessLog.Disabled = true
	if own := &c.HTTP.TLS; own.LetsEncrypt.CacheFile != "" {
		*own = config.TLS{}
		own.Certificate, own.Key = writeKeys(t, t.TempDir())
	}
	if c.Bucket.URL != "" {
		bucket := s3test.NewServer(t).Options
		c.Bucket.URL = bucket.URL
		c.Bucket.Endpoint = bucket.Endpoint
		c.Bucket.Region = bucket.Region
		c.Bucket.Credentials = bucket.Credentials
	}
	return s
}

func visitAsStranger(t *testing.T, file, data string, want strangersGet) {
	if want == getNoRegistry {
		const waysOut = `add logins with "init" or the section auth, or open it to everyone with "auth: none" or REGISTRY_AUTH=none`
		require.Contains(t, clitest.MustFail(t, "check-config", file), waysOut)
		clitest.Run(t, "serve", "--config", file).ExpectError(t, cli.StatusUsage, waysOut)
		require.NoDirExists(t, data)
		return
	}
	s := loadShipped(t, file, data)
	var image *db.Manifest
	if want == getNothing || want == getPulls {
		clitest.FillStorage(t, s.Storage, func(p *clitest.Pusher) { image = imagestest.PutImage(t, p.Store, "secret/app", 1, "1") })
	}
	address := servertest.Start(t, s).Addr().(*net.TCPAddr)
	scheme := "http"
	if s.Config.HTTP.TLS.Certificate != "" {
		scheme = "https"
	}
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	stranger := registrytest.New(t, fmt.Sprintf("%s://127.0.0.1:%d", scheme, address.Port)).
		Via(&http.Client{Transport: transport}).With("X-Forwarded-For", "192.0.2.7")
	switch want {
	case getNoListener:
		require.True(t, address.IP.IsLoopback(), address)
	case getPublicCache:
		stranger.Expect(http.StatusMethodNotAllowed, "POST", "/v2/app/blobs/uploads/", nil)
		require.Empty(t, s.ProxyPrivate())
	case getEverything:
		stranger.Push("app", registrytest.Image("layer"), "1")
	default:
		requireKeptOut(t, stranger, image, want == getPulls)
		// The registry may give a token to everyone, which must not grant more.
		var issued struct{ Token string }
		answer := stranger.Do("GET", "/v2/token?scope=repository:secret/app:pull,push,delete&scope=registry:catalog:*", nil)
		if json.Unmarshal([]byte(answer.Text()), &issued) == nil && issued.Token != "" {
			requireKeptOut(t, stranger.With("Authorization", "Bearer "+issued.Token), image, want == getPulls)
		}
	}
}

// requireKeptOut tries to read and to change the image secret/app:1.
func requireKeptOut(t *testing.T, stranger registrytest.Client, image *db.Manifest, mayPull bool) {
	const repository = "/v2/secret/app/"
	denials := []int{http.StatusUnauthorized, http.StatusForbidden}
	for _, change := range []string{
		"POST " + repository + "blobs/uploads/", "PUT " + repository + "manifests/2",
		"DELETE " + repository + "manifests/1", "DELETE " + repository + "manifests/" + string(image.Digest),
	} {
		method, path, _ := strings.Cut(change, " ")
		require.Contains(t, denials, stranger.Status(method, path), change)
	}
	token := stranger.Do("POST", "/ui/tokens/create", []byte(`{"robot": "ci", "actions": ["pull"]}`), "Content-Type", "application/json")
	require.Contains(t, denials, token.StatusCode, token.Text())

	accept := []string{"Accept", "application/json, " + clitest.OciImage}
	if mayPull {
		stranger.Expect(http.StatusOK, "GET", repository+"manifests/1", nil, accept...)
		return
	}
	for _, path := range []string{repository + "manifests/1", repository + "tags/list", "/ui/image/secret/app:1", "/ui/download/secret/app:1"} {
		require.Contains(t, append(denials, http.StatusNotFound), stranger.Status("GET", path, accept...), path)
	}
	for _, list := range []string{"/v2/_catalog", "/ui/", "/ui/search?q=app"} {
		require.NotContains(t, stranger.Do("GET", list, nil).Text(), "secret/", list)
	}
}
