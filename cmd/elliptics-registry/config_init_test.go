package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestInitGrantsAdminOnlyToTheAdministrator(t *testing.T) {
	for _, admin := range []string{"alice", "null", "007", "ann@example.com", "jürgen"} {
		settings, _ := clitest.Initialize(t, "registry.example.test", "--admin", admin)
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

func TestInitLetsOnlyTheScannerScan(t *testing.T) {
	for _, teams := range []string{"--teams=false", "--teams=true"} {
		settings, _ := clitest.Initialize(t, "registry.example.test", teams)
		for name, want := range map[string]bool{"robot:scanner": true, "scanner": false, "robot:ci": false, "admin": false, "": false} {
			_, got := settings.Policy.Access.Allows(policy.User{Name: name}, "teams/shop/app", policy.Scan)
			require.Equal(t, want, got, "%s %s", teams, name)
		}
	}
}

func TestInitWithEachSourceOfCertificates(t *testing.T) {
	settings, _ := clitest.Initialize(t, "https://Registry.Example.test/", "--bucket", "s3://images/production")
	c := settings.Config.HTTP
	require.Equal(t, []string{"https://registry.example.test", ":443", ":80"}, []string{c.Host, c.Addr, c.TLS.Redirect})
	require.Equal(t, []string{"registry.example.test"}, c.TLS.LetsEncrypt.Hosts)
	require.Equal(t, filepath.Join(filepath.Dir(settings.File), "registry-data"), settings.Storage.Embedded)
	require.Equal(t, "s3://images/production", settings.Config.Bucket.URL)
	require.True(t, settings.Config.Bucket.Restore)

	settings, _ = clitest.Initialize(t, "registry.example.test:8443", "--tls", "proxy")
	c = settings.Config.HTTP
	require.Equal(t, []string{"https://registry.example.test:8443", "127.0.0.1:5000"}, []string{c.Host, c.Addr})
	require.Zero(t, c.TLS)

	settings, _ = clitest.Initialize(t, "[2001:db8::1]:5000", "--tls", "self-signed")
	c = settings.Config.HTTP
	require.Equal(t, []string{"https://[2001:db8::1]:5000", ":5000", ""}, []string{c.Host, c.Addr, c.TLS.Redirect})
	for _, secret := range []string{c.TLS.Key, c.TLS.Certificate + ".ca-key", settings.Config.Auth.HTPasswd.Path, settings.File} {
		info, err := os.Stat(secret)
		require.NoError(t, err)
		require.EqualValues(t, 0o600, info.Mode().Perm(), secret)
	}

	files := c.TLS.Certificate + "," + c.TLS.Key
	settings, _ = clitest.Initialize(t, "[2001:db8::1]", "--tls", files)
	require.Equal(t, c.TLS.Key, settings.Config.HTTP.TLS.Key)
	r := clitest.Run(t, "init", "other.example.test", "--tls", files, "--config", filepath.Join(t.TempDir(), "config.yml"))
	require.Contains(t, r.Message(t), "other.example.test")
}

// The end-to-end tests run the guide's commands with real clients.
func TestInitPrintsTheTrustStepOfTheGuide(t *testing.T) {
	guide := filetest.Read(t, "../../docs/guide/02-go-live.md")
	step := regexp.MustCompile("<!-- trust -->\n```console([^`]+)").FindStringSubmatch(guide)[1]
	for host, scope := range map[string]string{"registry.lan": "registry.lan and its subdomains.", "192.0.2.1": "192.0.2.1."} {
		r := clitest.Run(t, "init", host, "--tls", "self-signed", "--config", filepath.Join(t.TempDir(), "config.yml"))
		require.Contains(t, r.Out, strings.ReplaceAll(step, "$ ", "  "))
		require.Contains(t, r.Out, "valid only for "+scope)
	}
}

// Clients would read "registry/app" as a name on Docker Hub.
func TestInitKeepsThePortOfANameWithoutADot(t *testing.T) {
	for host, want := range map[string]string{"registry": "registry:443", "registry:5000": "registry:5000", "registry.lan:443": "registry.lan"} {
		r := clitest.Run(t, "init", host, "--tls", "self-signed", "--config", filepath.Join(t.TempDir(), "config.yml"))
		require.Contains(t, r.Out, "docker login -u admin "+want+"\n")
	}
}

func TestInitSaysThatALoopbackNameListensEverywhere(t *testing.T) {
	for args, want := range map[string]string{
		"127.0.0.1:5443 --tls self-signed": `set http.addr to "127.0.0.1:5443".`,
		"[::1] --tls self-signed":          `set http.addr to "[::1]:443", and remove http.tls.redirect.`,
		"localhost:5443 --tls proxy":       "",
		"192.0.2.1:5443 --tls self-signed": "",
	} {
		r := clitest.MustRun(t, append([]string{"init", "--config", filepath.Join(t.TempDir(), "config.yml")}, strings.Fields(args)...)...)
		require.Equal(t, want, regexp.MustCompile(`set http.addr.*`).FindString(r.Out), args)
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
		r := clitest.Run(t, append([]string{"init", "--config", filepath.Join(dir, "config.yml")}, strings.Fields(args)...)...)
		r.ExpectError(t, cli.StatusUsage, want)
	}
	require.Empty(t, clitest.ContentsOf(t, dir))
}

func TestInitOverwritesOnlyAnUneditedConfiguration(t *testing.T) {
	for _, shipped := range []string{"../../deploy/packages/config.yml", "../../deploy/container/config.yml"} {
		require.True(t, local.IsDefaultConfig(shipped), "add the SHA-256 digest of %s to defaultConfigs", shipped)
		text, err := os.ReadFile(shipped)
		require.NoError(t, err)
		for _, edited := range []string{"config.yml", "htpasswd", "cert.pem", "key.pem", ""} {
			dir := t.TempDir()
			file := filepath.Join(dir, "config.yml")
			require.NoError(t, os.WriteFile(file, text, 0o640))
			if edited != "" {
				filetest.Write(t, filepath.Join(dir, edited), string(text)+"# mine\n")
			}
			before := clitest.ContentsOf(t, dir)
			r := clitest.Run(t, "init", "registry.example.test", "--tls", "self-signed", "--config", file)
			if edited == "" {
				require.Zero(t, r.Status, r.ErrOut)
				require.Contains(t, clitest.ContentsOf(t, dir)["config.yml"], "registry.example.test")
				continue
			}
			require.Equal(t, cli.StatusProblems, r.Status)
			require.Contains(t, r.Message(t), "does not overwrite "+filepath.Join(dir, edited)+";")
			require.Equal(t, before, clitest.ContentsOf(t, dir))
		}
	}
}

// "init" removes the files that it has created if it fails. Here it fails because the configuration
// file and the htpasswd file have the same path.
func TestInitLeavesNothingAfterAFailure(t *testing.T) {
	dir := t.TempDir()
	clitest.Run(t, "init", "registry.example.test", "--config", filepath.Join(dir, "htpasswd")).Expect(t, cli.StatusProblems)
	require.Empty(t, clitest.ContentsOf(t, dir))
}
