package main

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
)

var printedPassword = regexp.MustCompile(`(?m)^  password  (\S{26})$`)

// initialize runs "init" in a new directory, and returns the settings and the printed password.
func initialize(t *testing.T, args ...string) (*config.Settings, string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), `it's "new": #1`, "config.yml")
	r := mustRun(t, append([]string{"init", "--config", file}, args...)...)
	settings := servertest.Load(t, file)
	require.Empty(t, settings.Warnings)
	require.Empty(t, settings.Tolerated)
	return settings, printedPassword.FindStringSubmatch(r.out)[1]
}

// live is a running registry with a configuration from "init".
type live struct {
	config, url, password string
	api                   registrytest.Client
}

// goLive starts a registry whose administrator is alice.
func goLive(t *testing.T) live {
	settings, password := initialize(t, "127.0.0.1:5443", "--tls", "self-signed", "--admin", "alice")
	return serveInitialized(t, settings, password)
}

// serveInitialized starts a registry with a self-signed certificate for 127.0.0.1.
func serveInitialized(t *testing.T, settings *config.Settings, password string) live {
	settings.Config.HTTP.Addr = "127.0.0.1:0"
	registry := servertest.Start(t, settings).Server
	roots := x509.NewCertPool()
	require.NoError(t, credentials.AddCertificates(roots, settings.Config.HTTP.TLS.Certificate))
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	url := "https://" + registry.Addr().String()
	return live{settings.File, url, password, registrytest.New(t, url).Via(&http.Client{Transport: transport})}
}

func TestInitGrantsAdminOnlyToTheAdministrator(t *testing.T) {
	for _, admin := range []string{"alice", "null", "007", "ann@example.com", "jürgen"} {
		settings, _ := initialize(t, "registry.example.test", "--admin", admin)
		for name, want := range map[string]string{admin: "pull push delete admin", "bob": "pull push", "robot:ci": "pull push", "": ""} {
			var allowed []string
			for _, action := range []policy.Action{policy.Pull, policy.Push, policy.Delete, policy.Admin} {
				if _, ok := settings.Policy.Access.Allows(policy.User{Name: name}, "shop/app", action); ok {
					allowed = append(allowed, string(action))
				}
			}
			require.Equal(t, want, strings.Join(allowed, " "), name)
		}
	}
}

func TestInitWithEachSourceOfCertificates(t *testing.T) {
	settings, _ := initialize(t, "https://Registry.Example.test/", "--bucket", "s3://images/production")
	c := settings.Config.HTTP
	require.Equal(t, []string{"https://registry.example.test", ":443", ":80"}, []string{c.Host, c.Addr, c.TLS.Redirect})
	require.Equal(t, []string{"registry.example.test"}, c.TLS.LetsEncrypt.Hosts)
	require.Equal(t, filepath.Join(filepath.Dir(settings.File), "registry-data"), settings.Storage.Embedded)
	require.Equal(t, "s3://images/production", settings.Config.Bucket.URL)
	require.True(t, settings.Config.Bucket.Restore)

	settings, _ = initialize(t, "registry.example.test:8443", "--tls", "proxy")
	c = settings.Config.HTTP
	require.Equal(t, []string{"https://registry.example.test:8443", "127.0.0.1:5000"}, []string{c.Host, c.Addr})
	require.Zero(t, c.TLS)

	settings, _ = initialize(t, "[2001:db8::1]:5000", "--tls", "self-signed")
	c = settings.Config.HTTP
	require.Equal(t, []string{"https://[2001:db8::1]:5000", ":5000", ""}, []string{c.Host, c.Addr, c.TLS.Redirect})
	for _, secret := range []string{c.TLS.Key, c.TLS.Certificate + caKeySuffix, settings.Config.Auth.HTPasswd.Path, settings.File} {
		info, err := os.Stat(secret)
		require.NoError(t, err)
		require.EqualValues(t, 0o600, info.Mode().Perm(), secret)
	}

	files := c.TLS.Certificate + "," + c.TLS.Key
	settings, _ = initialize(t, "[2001:db8::1]", "--tls", files)
	require.Equal(t, c.TLS.Key, settings.Config.HTTP.TLS.Key)
	r := runCommand(t, "init", "other.example.test", "--tls", files, "--config", filepath.Join(t.TempDir(), "config.yml"))
	require.Contains(t, r.message(t), "other.example.test")
}

// The end-to-end tests run the guide's commands with real clients.
func TestInitPrintsTheTrustStepOfTheGuide(t *testing.T) {
	guide := filetest.Read(t, "../../docs/guide/02-go-live.md")
	step := regexp.MustCompile("<!-- trust -->\n```console([^`]+)").FindStringSubmatch(guide)[1]
	for host, scope := range map[string]string{"registry.lan": "registry.lan and its subdomains.", "192.0.2.1": "192.0.2.1."} {
		r := runCommand(t, "init", host, "--tls", "self-signed", "--config", filepath.Join(t.TempDir(), "config.yml"))
		require.Contains(t, r.out, strings.ReplaceAll(step, "$ ", "  "))
		require.Contains(t, r.out, "valid only for "+scope)
	}
}

// Clients would read "registry/app" as a name on Docker Hub.
func TestInitKeepsThePortOfANameWithoutADot(t *testing.T) {
	for host, want := range map[string]string{"registry": "registry:443", "registry:5000": "registry:5000", "registry.lan:443": "registry.lan"} {
		r := runCommand(t, "init", host, "--tls", "self-signed", "--config", filepath.Join(t.TempDir(), "config.yml"))
		require.Contains(t, r.out, "docker login -u admin "+want+"\n")
	}
}

func TestInitSaysThatALoopbackNameListensEverywhere(t *testing.T) {
	for args, want := range map[string]string{
		"127.0.0.1:5443 --tls self-signed": `set http.addr to "127.0.0.1:5443".`,
		"[::1] --tls self-signed":          `set http.addr to "[::1]:443", and remove http.tls.redirect.`,
		"localhost:5443 --tls proxy":       "",
		"192.0.2.1:5443 --tls self-signed": "",
	} {
		r := mustRun(t, append([]string{"init", "--config", filepath.Join(t.TempDir(), "config.yml")}, strings.Fields(args)...)...)
		require.Equal(t, want, regexp.MustCompile(`set http.addr.*`).FindString(r.out), args)
	}
}

func TestInitRefusesMistakes(t *testing.T) {
	dir := t.TempDir()
	for args, want := range map[string]string{
		"localhost":                            "use --tls self-signed",
		"192.0.2.1":                            "use --tls self-signed",
		"a.example.test:5000":                  "use --tls self-signed",
		"http://a.example.test":                "HOST must be",
		"a.example.test/v2":                    "HOST must be",
		"*.example.test":                       "HOST must be",
		"a.example.test:0":                     "HOST must be",
		"alice:s3cr3t@a.example.test":          "HOST must be",
		"a.example.test --admin users":         "reserved word",
		"a.example.test --admin *":             "--admin: a user name has",
		"a.example.test --tls none":            `--tls: bad value "none"`,
		"a.example.test --tls no.pem,no.key":   "no such file",
		"a.example.test --bucket images/today": "--bucket: ",
	} {
		r := runCommand(t, append([]string{"init", "--config", filepath.Join(dir, "config.yml")}, strings.Fields(args)...)...)
		r.expectError(t, cli.StatusUsage, want)
	}
	require.Empty(t, contentsOf(t, dir))
}

func TestInitOverwritesOnlyAnUneditedConfiguration(t *testing.T) {
	for _, shipped := range []string{"../../deploy/packages/config.yml", "../../deploy/container/config.yml"} {
		require.True(t, isDefaultConfig(shipped), "add the SHA-256 digest of %s to defaultConfigs", shipped)
		text, err := os.ReadFile(shipped)
		require.NoError(t, err)
		for _, edited := range []string{"config.yml", "htpasswd", "cert.pem", "key.pem", ""} {
			dir := t.TempDir()
			file := filepath.Join(dir, "config.yml")
			require.NoError(t, os.WriteFile(file, text, 0o640))
			if edited != "" {
				filetest.Write(t, filepath.Join(dir, edited), string(text)+"# mine\n")
			}
			before := contentsOf(t, dir)
			r := runCommand(t, "init", "registry.example.test", "--tls", "self-signed", "--config", file)
			if edited == "" {
				require.Zero(t, r.status, r.errOut)
				require.Contains(t, contentsOf(t, dir)["config.yml"], "registry.example.test")
				continue
			}
			require.Equal(t, cli.StatusProblems, r.status)
			require.Contains(t, r.message(t), "does not overwrite "+filepath.Join(dir, edited)+";")
			require.Equal(t, before, contentsOf(t, dir))
		}
	}
}

// "init" removes the files that it has created if it fails. Here it fails because the configuration
// file and the htpasswd file have the same path.
func TestInitLeavesNothingAfterAFailure(t *testing.T) {
	dir := t.TempDir()
	runCommand(t, "init", "registry.example.test", "--config", filepath.Join(dir, "htpasswd")).expect(t, cli.StatusProblems)
	require.Empty(t, contentsOf(t, dir))
}

func contentsOf(t *testing.T, dir string) map[string]string {
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	contents := map[string]string{}
	for _, entry := range entries {
		contents[entry.Name()] = filetest.Read(t, filepath.Join(dir, entry.Name()))
	}
	return contents
}
