//go:build e2e

package e2e

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

// accessRules are the rules that every client is tested against. The user root pushes the images
// that the other users access.
const accessRules = `
policy:
  access:
    - {name: public, repositories: ["public/**"], pull: [anonymous], push: [writer], delete: [writer]}
    - {name: private, repositories: ["private/**"], pull: [reader], push: [writer, "robot:ci-*", "ci:acme/*"], delete: [writer]}
    - {name: home, repositories: ["home/{user}/**"], push: [users], delete: [users]}
    - {name: everything, repositories: ["**"], push: [root], delete: [root]}
`

// visitor is an anonymous or authenticated user.
type visitor struct {
	name           string
	user, password string // empty for an anonymous user
	wrong          bool   // whether the password is wrong
	// may lists the actions that the rules permit for this visitor, such as "pull private".
	may []string
}

// writerPassword contains a placeholder of withTool, as a random token sometimes does.
var writerPassword = secrettest.Password("DIRECTOR")

var visitors = []visitor{
	{name: "no login", may: []string{"pull public"}},
	{name: "wrong password", user: "reader", password: secrettest.Password("wrong"), wrong: true},
	{name: "reader", user: "reader", password: secrettest.Password("reader"), may: []string{"pull public", "pull private", "pull own", "push own", "delete own"}},
	{name: "writer", user: "writer", password: writerPassword, may: []string{
		"pull public", "push public", "delete public", "pull private", "push private", "delete private", "pull own", "push own", "delete own",
	}},
	// The test creates the secrets for the following visitors.
	{name: "robot", user: "robot:ci-1", may: []string{"pull public", "pull private", "push private"}},
	{name: "OIDC token", user: "job", may: []string{"pull public", "pull private", "push private"}},
}

// accessTest holds the state for testing one client program with one visitor.
type accessTest struct {
	t *testing.T
	visitor
	addr   string
	dir    string   // the client's working directory
	config string   // path of a Docker config.json with the credentials
	image  string   // path of an archive with a small image
	engine []string // arguments that select the test's engine; for docker, environment variables instead
}

// tool runs the client.
func (a *accessTest) tool(name string, args ...string) error {
	env := []string{"DOCKER_CONFIG=" + filepath.Dir(a.config), "REGCTL_CONFIG=" + filepath.Join(a.dir, "regctl.json"), "HELM_CACHE_HOME=" + a.dir, "HELM_CONFIG_HOME=" + a.dir, "HELM_DATA_HOME=" + a.dir}
	switch name {
	case "docker":
		env = append(slices.Clone(a.engine), env[0])
	case "podman", "ctr":
		args = slices.Concat(a.engine, args)
	}
	_, err := command(a.t, env, name, args...)
	return err
}

// deed performs one action of a client program on an image, which is given as "repository:tag". A
// deed that mounts a blob takes the blob from mountSource.
type deed func(a *accessTest, image string) error

const mountSource = "public/base:1"

// The user root pushes this image and this chart. The test then copies them into the repositories
// in which a visitor needs them.
const (
	seedImage = "seed/image:1"
	seedChart = "seed/chart:1.0.0"
)

// accessClient is a client program and the actions that it supports.
type accessClient struct {
	name string
	// prepare starts the client's engine, and loads the image of the user root into the engine.
	prepare func(root *accessTest)
	login   deed // the client's own login command, if it does not use Docker's credentials file
	deeds   map[string]deed
}

func (a *accessTest) at(image string) string { return a.addr + "/" + image }

// withTool runs a program after replacing the placeholders in args. Pass secrets and temporary
// paths only as placeholders, because their random text can contain the name of one.
func withTool(name string, args ...string) deed {
	return func(a *accessTest, image string) error {
		filled := make([]string, len(args))
		for i, arg := range args {
			filled[i] = strings.NewReplacer("REPOSITORY", a.addr+"/"+image[:strings.LastIndexByte(image, ':')], "IMAGE", a.at(image),
				"SOURCE", a.at(mountSource), "ARCHIVE", a.image, "AUTH", a.config, "DIR", a.dir, "HOST", a.addr, "USER", a.user, "PASSWORD", a.password).Replace(arg)
		}
		return a.tool(name, filled...)
	}
}

// inOrder combines several actions into a sequence.
func inOrder(deeds ...deed) deed {
	return func(a *accessTest, image string) error {
		for _, d := range deeds {
			if err := d(a, image); err != nil {
				return err
			}
		}
		return nil
	}
}

func podman(args ...string) deed { return withTool("podman", args...) }

// containerd runs ctr, passing the credentials with each command.
func containerd(verb string, args ...string) deed {
	return func(a *accessTest, image string) error {
		all := []string{"images", verb, "--plain-http"}
		if a.user != "" {
			all = append(all, "--user", "USER:PASSWORD")
		}
		return withTool("ctr", append(all, args...)...)(a, image)
	}
}

// chart pushes or pulls a Helm chart, whose name is the last component of the repository name.
func chart(verb string) deed {
	return func(a *accessTest, image string) error {
		repository, version, _ := strings.Cut(image, ":")
		dir, name := filepath.Split(repository)
		if verb == "pull" {
			return withTool("helm", "pull", "--plain-http", "--registry-config", "AUTH", "oci://HOST/"+repository, "--version", version, "--destination", "DIR")(a, image)
		}
		source := filepath.Join(a.t.TempDir(), name)
		require.NoError(a.t, os.MkdirAll(source, 0o755))
		text := fmt.Sprintf("apiVersion: v2\nname: %s\nversion: %s\n", name, version)
		require.NoError(a.t, os.WriteFile(filepath.Join(source, "Chart.yaml"), []byte(text), 0o644))
		if err := a.tool("helm", "package", source, "--destination", a.dir); err != nil {
			return err
		}
		return withTool("helm", "push", "--plain-http", "--registry-config", "AUTH", "DIR/"+name+"-"+version+".tgz", "oci://HOST/"+strings.TrimSuffix(dir, "/"))(a, image)
	}
}

var accessClients = []accessClient{
	{name: "crane", deeds: map[string]deed{
		"pull": withTool("crane", "pull", "IMAGE", "DIR/crane.tar"), "push": withTool("crane", "push", "ARCHIVE", "IMAGE"), "delete": withTool("crane", "delete", "IMAGE"),
		"mount": withTool("crane", "copy", "SOURCE", "IMAGE"), "list": withTool("crane", "ls", "REPOSITORY"),
	}},
	{name: "skopeo", deeds: map[string]deed{
		"pull":   withTool("skopeo", "copy", "--authfile", "AUTH", "--src-tls-verify=false", "docker://IMAGE", "dir:DIR/skopeo"),
		"push":   withTool("skopeo", "copy", "--authfile", "AUTH", "--dest-tls-verify=false", "docker-archive:ARCHIVE", "docker://IMAGE"),
		"delete": withTool("skopeo", "delete", "--authfile", "AUTH", "--tls-verify=false", "docker://IMAGE"),
		"mount":  withTool("skopeo", "copy", "--authfile", "AUTH", "--src-tls-verify=false", "--dest-tls-verify=false", "docker://SOURCE", "docker://IMAGE"),
		"list":   withTool("skopeo", "list-tags", "--authfile", "AUTH", "--tls-verify=false", "docker://REPOSITORY"),
	}},
	{name: "oras", deeds: map[string]deed{
		"pull":   withTool("oras", "pull", "--plain-http", "--registry-config", "AUTH", "IMAGE", "-o", "DIR/oras"),
		"push":   withTool("oras", "push", "--plain-http", "--registry-config", "AUTH", "--disable-path-validation", "IMAGE", "ARCHIVE"),
		"delete": withTool("oras", "manifest", "delete", "--force", "--plain-http", "--registry-config", "AUTH", "IMAGE"),
		"mount":  withTool("oras", "cp", "--from-plain-http", "--to-plain-http", "--from-registry-config", "AUTH", "--to-registry-config", "AUTH", "SOURCE", "IMAGE"),
		"list":   withTool("oras", "repo", "tags", "--plain-http", "--registry-config", "AUTH", "REPOSITORY"),
	}},
	{name: "regctl", login: func(a *accessTest, image string) error {
		if err := withTool("regctl", "registry", "set", "--skip-check", "--tls", "disabled", "HOST")(a, image); err != nil || a.user == "" {
			return err
		}
		return withTool("regctl", "registry", "login", "--skip-check", "-u", "USER", "-p", "PASSWORD", "HOST")(a, image)
	}, deeds: map[string]deed{
		"pull": withTool("regctl", "image", "export", "IMAGE", "DIR/regctl.tar"), "push": withTool("regctl", "image", "import", "IMAGE", "ARCHIVE"),
		"delete": withTool("regctl", "tag", "delete", "IMAGE"), "mount": withTool("regctl", "image", "copy", "SOURCE", "IMAGE"), "list": withTool("regctl", "tag", "ls", "REPOSITORY"),
	}},
	{name: "podman", prepare: func(root *accessTest) {
		root.engine = containersStore(root.t)
		require.NoError(root.t, podman("pull", "--authfile", "AUTH", "--tls-verify=false", "IMAGE")(root, seedImage))
		require.NoError(root.t, podman("tag", "IMAGE", "localhost/access:1")(root, seedImage))
	}, deeds: map[string]deed{
		"pull": podman("pull", "--authfile", "AUTH", "--tls-verify=false", "IMAGE"),
		"push": podman("push", "--authfile", "AUTH", "--tls-verify=false", "localhost/access:1", "IMAGE"),
		"list": podman("search", "--authfile", "AUTH", "--tls-verify=false", "--list-tags", "REPOSITORY"),
	}},
	{name: "containerd", prepare: func(root *accessTest) {
		root.engine = startContainerd(root.t)
		require.NoError(root.t, containerd("pull", "--snapshotter", "native", "IMAGE")(root, seedImage))
		require.NoError(root.t, withTool("ctr", "images", "tag", "IMAGE", "access.test/image:1")(root, seedImage))
	}, deeds: map[string]deed{
		"pull": containerd("pull", "--snapshotter", "native", "IMAGE"),
		"push": containerd("push", "IMAGE", "access.test/image:1"),
	}},
	{name: "helm", prepare: func(root *accessTest) { require.NoError(root.t, chart("push")(root, seedChart)) }, deeds: map[string]deed{"pull": chart("pull"), "push": chart("push")}},
	{name: "docker", prepare: func(root *accessTest) {
		root.engine = startDocker(root.t)
		require.NoError(root.t, withTool("docker", "pull", "IMAGE")(root, seedImage))
		require.NoError(root.t, withTool("docker", "tag", "IMAGE", "access:1")(root, seedImage))
	}, deeds: map[string]deed{
		"pull": withTool("docker", "pull", "IMAGE"),
		"push": inOrder(withTool("docker", "tag", "access:1", "IMAGE"), withTool("docker", "push", "IMAGE")),
	}},
}

// accessRegistry starts a registry with accessRules and with an OIDC issuer for CI jobs. The
// users are reader, writer, and root. It also returns the path of the configuration file, and
// the OIDC token of a job.
func accessRegistry(t *testing.T) (p *process, file, job string) {
	t.Helper()
	dir := t.TempDir()
	issuer := oidctest.Start(t, "")
	authorities := filepath.Join(dir, "ca.pem")
	require.NoError(t, os.WriteFile(authorities, issuer.PEM, 0o600))
	users := filepath.Join(dir, "htpasswd")
	var text strings.Builder
	text.WriteString(passwordLine(t, "writer", writerPassword))
	for _, user := range []string{"reader", "root"} {
		text.WriteString(passwordLine(t, user, secrettest.Password(user)))
	}
	filetest.Write(t, users, text.String())
	file = filepath.Join(dir, "config.yml")
	filetest.Write(t, file, "version: 0.1\nhttp: {addr: '127.0.0.1:0'}\nstorage: {delete: {enabled: true}, elliptics: {embedded: "+
		filepath.Join(dir, "data")+"}}\nauth:\n  htpasswd: {realm: test, path: "+users+"}\n  oidc: [{name: ci, issuer: '"+issuer.URL+"', audience: registry, ca: "+authorities+", user: project}]\n"+accessRules)
	claims := oidctest.Claims{"iss": issuer.URL, "aud": "registry", "project": "acme/shop", "exp": time.Now().Add(time.Hour).Unix()}
	return serve(t, "--config", file), file, issuer.Token(claims)
}

// TestAccess runs each client as each visitor against public, private, and personal repositories.
// Exactly the actions that the rules permit must succeed.
func TestAccess(t *testing.T) {
	t.Parallel()
	p, file, job := accessRegistry(t)
	dir := t.TempDir()
	var created struct{ Secret string }
	require.NoError(t, json.Unmarshal([]byte(must(t, nil, "elliptics-registry", "token", "create", "--config", file, "--for", "robot:ci-1", "--json")), &created))
	who := slices.Clone(visitors)
	for i := range who {
		switch who[i].name {
		case "robot":
			who[i].password = created.Secret
		case "OIDC token":
			who[i].password = job
		}
	}

	layer, image := filepath.Join(dir, "layer.tar"), filepath.Join(dir, "image.tar")
	must(t, nil, "tar", "-C", filepath.Dir(file), "-cf", layer, "config.yml")
	root := accessTest{t: t, visitor: visitor{user: "root", password: secrettest.Password("root")}, addr: p.addr, dir: dir, config: loginFile(t, p.addr, "root", secrettest.Password("root")), image: image}
	require.NoError(t, root.tool("crane", "append", "--new_layer", layer, "--new_tag", "seed/any:1", "--output", filepath.Join(dir, "any.tar")))
	require.NoError(t, root.tool("crane", "push", filepath.Join(dir, "any.tar"), root.at("seed/any:1")))
	require.NoError(t, root.tool("crane", "mutate", "--set-platform", "linux/amd64", "--tag", root.at(seedImage), root.at("seed/any:1")))
	require.NoError(t, root.tool("crane", "pull", root.at(seedImage), image))
	seed(t, p, seedImage, mountSource)

	for _, client := range accessClients {
		t.Run(client.name, func(t *testing.T) {
			t.Parallel()
			owner := root
			if owner.t = t; client.prepare != nil {
				client.prepare(&owner)
			}
			for i, v := range who {
				t.Run(v.name, func(t *testing.T) {
					a := &accessTest{t: t, visitor: v, addr: p.addr, dir: t.TempDir(), config: loginFile(t, p.addr, v.user, v.password), image: image, engine: owner.engine}
					if client.login != nil {
						require.NoError(t, client.login(a, ":"))
					}
					for _, kind := range []string{"public", "private", "own"} {
						for _, name := range []string{"list", "pull", "push", "mount", "delete"} {
							if do := client.deeds[name]; do != nil {
								a.try(p, do, name, kind, fmt.Sprintf("%s-%d", client.name, i))
							}
						}
					}
				})
			}
		})
	}
}

// try performs an action, and checks that the action takes effect only if the rules permit it.
func (a *accessTest) try(p *process, do deed, name, kind, unique string) {
	repository := kind
	if kind == "own" {
		repository = "home/" + strings.ReplaceAll(a.user, ":", "-")
		if a.user == "" {
			repository = "home/nobody"
		}
	}
	image, source := fmt.Sprintf("%s/%s-%s:1.0.0", repository, name, unique), seedImage
	if strings.HasPrefix(unique, "helm") {
		source = seedChart
		image = repository + "/chart:1.0.0" // the chart's name is part of the repository name
		if name == "push" {
			image = fmt.Sprintf("%s/%s-%s:1.0.0", repository, name, unique)
		}
	}
	needs := name
	changes := name == "push" || name == "mount"
	switch name {
	case "list":
		needs = "pull"
	case "mount":
		needs = "push"
	}
	if !changes {
		seed(a.t, p, source, image)
	}
	allowed := slices.Contains(a.may, needs+" "+kind)
	err := do(a, image)
	what := fmt.Sprintf("%s %s of %s", a.name, name, image)
	switch {
	case a.wrong && kind == "public" && needs == "pull": // some clients then retry anonymously
	case allowed:
		require.NoError(a.t, err, what)
	default:
		require.Error(a.t, err, what)
	}
	if changes {
		require.Equal(a.t, allowed, exists(a.t, p, image), what)
	} else if name == "delete" {
		require.Equal(a.t, !allowed, exists(a.t, p, image), what)
	}
}

// loginFile writes a credentials file in the format that "docker login" uses.
func loginFile(t *testing.T, addr, user, password string) string {
	t.Helper()
	logins := map[string]any{}
	if user != "" {
		logins[addr] = map[string]string{"auth": base64.StdEncoding.EncodeToString([]byte(user + ":" + password))}
	}
	return filetest.Temp(t, "config.json", string(mustJSON(t, map[string]any{"auths": logins})))
}

// asRoot returns a client that logs in as root, with Basic authentication.
func asRoot(t *testing.T, p *process) registrytest.Client {
	return p.api(t).As("root", secrettest.Password("root"))
}

func manifestPath(image string) string {
	repository, tag, _ := strings.Cut(image, ":")
	return "/v2/" + repository + "/manifests/" + tag
}

func exists(t *testing.T, p *process, image string) bool {
	t.Helper()
	status := asRoot(t, p).Status(http.MethodGet, manifestPath(image))
	require.Contains(t, []int{http.StatusOK, http.StatusNotFound}, status)
	return status == http.StatusOK
}

// seed copies an image within the registry.
func seed(t *testing.T, p *process, from, to string) {
	t.Helper()
	manifest := asRoot(t, p).Expect(http.StatusOK, http.MethodGet, manifestPath(from), nil)
	source, _, _ := strings.Cut(from, ":")
	target, _, _ := strings.Cut(to, ":")
	for _, digest := range regexp.MustCompile(`sha256:[0-9a-f]{64}`).FindAllString(manifest.Text(), -1) {
		asRoot(t, p).Expect(http.StatusCreated, http.MethodPost, "/v2/"+target+"/blobs/uploads/?from="+source+"&mount="+digest, nil)
	}
	asRoot(t, p).Expect(http.StatusCreated, http.MethodPut, manifestPath(to), manifest.Content, "Content-Type", manifest.Header.Get("Content-Type"))
}

// TestLogins checks that each client's login command rejects a wrong password immediately. Docker
// must store the password rather than a token, because Kubernetes reads the credentials from
// Docker's configuration file.
func TestLogins(t *testing.T) {
	t.Parallel()
	p, _, _ := accessRegistry(t)
	config := filepath.Join(t.TempDir(), "config.json")
	reader := accessTest{t: t, visitor: visitor{user: "reader"}, addr: p.addr, dir: t.TempDir(), config: config}
	require.NoError(t, reader.tool("regctl", "registry", "set", "--skip-check", "--tls", "disabled", p.addr))
	for name, login := range map[string]deed{
		"podman": withTool("podman", "login", "--authfile", "DIR/podman.json", "--tls-verify=false", "-u", "USER", "-p", "PASSWORD", "HOST"),
		"skopeo": withTool("skopeo", "login", "--authfile", "DIR/skopeo.json", "--tls-verify=false", "-u", "USER", "-p", "PASSWORD", "HOST"),
		"oras":   withTool("oras", "login", "--registry-config", "DIR/oras.json", "--plain-http", "-u", "USER", "-p", "PASSWORD", "HOST"),
		"regctl": withTool("regctl", "registry", "login", "-u", "USER", "-p", "PASSWORD", "HOST"),
		"helm":   withTool("helm", "registry", "login", "--registry-config", "DIR/helm.json", "--plain-http", "-u", "USER", "-p", "PASSWORD", "HOST"),
		"docker": func(a *accessTest, _ string) error {
			a.engine = startDocker(a.t)
			return withTool("docker", "login", "-u", "USER", "-p", "PASSWORD", "HOST")(a, ":")
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := reader
			a.t = t
			a.password = secrettest.Password("wrong")
			require.Error(t, login(&a, ":"))
			a.password = secrettest.Password("reader")
			require.NoError(t, login(&a, ":"))
		})
	}
	kept := filetest.Read(t, config)
	require.Contains(t, kept, base64.StdEncoding.EncodeToString([]byte("reader:"+secrettest.Password("reader"))))
	require.NotContains(t, kept, "identitytoken")
}
