package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// "check-config --connect" finds problems that are not visible in the file alone.
func TestCheckConfigConnects(t *testing.T) {
	c := ellipticstest.Start(t, 1, 2, 3)
	connect := func(elliptics string, flags ...string) clitest.Result {
		return clitest.Run(t, append([]string{"check-config", "--connect", clitest.ConfigWith(t, elliptics)}, flags...)...)
	}
	nodes := clitest.NodesOf(c)
	require.Contains(t, connect(nodes+", groups: [1, 2, 3]").Expect(t, 0).Out, "every node is connected, and each group is on one: [1 2 3]")
	wrong := nodes + ", groups: [1, 2, 4]"
	clitest.MustRun(t, "check-config", clitest.ConfigWith(t, wrong)) // No server is contacted.
	r := connect(wrong)
	require.Contains(t, r.Failure(t), "no node has group 4 of storage.elliptics.groups")
	require.NotContains(t, r.Out, "ok")
	c.Stop(1)
	require.Contains(t, connect(nodes+", groups: [1]").Failure(t), "no connection to "+c.Remotes()[1])
	require.Contains(t, connect("nodes: ["+c.Remotes()[1]+"]", "--timeout", "500ms").Failure(t), c.Remotes()[1])

	dir := t.TempDir()
	embedded := "embedded: " + dir
	require.Contains(t, connect(embedded+", groups: [1]").Expect(t, 0).Out, "the data directory is still empty")
	n, err := node.OpenDir(dir, []uint32{1}, node.Config{})
	require.NoError(t, err)
	require.NoError(t, n.Close())
	require.Contains(t, connect(embedded+", groups: [1]").Expect(t, 0).Out, "the data directory is initialized")
	require.Contains(t, connect(embedded+", groups: [2]").Failure(t), "holds groups [1], but not group 2")
}

// A login that fails is only a warning, so that the exit status does not depend on upstream.
func TestCheckConfigTriesCacheLogins(t *testing.T) {
	serve := func(h http.Handler) string {
		server := httptest.NewServer(h)
		t.Cleanup(server.Close)
		return server.URL
	}
	hub := serve(&remotetest.Fake{Product: remotetest.Named("Docker Hub"), Public: true})
	basic := serve(&remotetest.Fake{Product: remotetest.Product{BasicAuth: true}})
	open := serve(&remotetest.Fake{Product: remotetest.Product{NoLogin: true}})
	silent := serve(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	unused := serve(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("an upstream was contacted needlessly") }))
	check := func(section string, flags ...string) string {
		file := clitest.ConfigWith(t, "embedded: "+t.TempDir(), section)
		out := clitest.Run(t, append([]string{"check-config", "--strict", file}, flags...)...).Expect(t, 0).Out
		require.NotContains(t, out, remotetest.Password)
		return out
	}
	mirror := func(url, password string) string {
		return fmt.Sprintf("mirror: {registries: [{name: a.test, url: %q}, {name: b.test, url: %q, username: admin, password: %s}]}", unused, url, password)
	}
	const wrong = remotetest.Password + "x"
	for _, url := range []string{hub, basic} {
		require.Regexp(t, `mirror.registries\[1\]: \S+ accepts the login`, check(mirror(url, remotetest.Password), "--connect"))
		require.Contains(t, check(mirror(url, wrong), "--connect"), "warning: mirror.registries[1]: the login was refused")
	}
	require.Regexp(t, "warning: .* does not ask for a login", check(mirror(open, wrong), "--connect"))
	require.Regexp(t, "warning: .* could not be checked", check(mirror(silent, wrong), "--connect", "--timeout", "50ms"))
	check(mirror(unused, wrong))
	proxy := fmt.Sprintf("proxy: {remoteurl: %q, username: admin, password: %s}", hub, wrong)
	require.Contains(t, check(proxy, "--connect"), "warning: proxy: the login was refused")
}

// "check-config" rejects every configuration that "serve" rejects before it opens the storage, and
// prints the same message. Scripts rely on the exit statuses: 1 from "check-config" and 2 from
// "serve".
func TestCheckConfigRefusesAsServe(t *testing.T) {
	dir := t.TempDir()
	data := filepath.Join(dir, "data")
	folder := filepath.Join(clitest.MakeStore(t), "group-1")
	for _, c := range []struct{ elliptics, http, env, want string }{
		{"embedded: " + data + ", logfile: " + dir + "/none/x", "", "", "storage.elliptics.logfile: open " + dir + "/none/x: no such file or directory"},
		{"embedded: " + data + ", logfile: " + dir, "", "", "storage.elliptics.logfile: open " + dir + ": is a directory"},
		{"embedded: " + folder, "", "", "is the folder of a group"},
		{"embedded: " + data + ", cluster: [one, two]", "", "", "a cluster needs --secret or storage.elliptics.secret"},
		{"embedded: " + data + ", clusterlisten: '127.0.0.1:5010'", "", "", "name its machines with --cluster or storage.elliptics.cluster"},
		{"embedded: " + data, ", adr: x", "", "http.adr: unknown key"},
		{"embedded: " + data, "", "OTEL_TRACES_EXPORTER=jaeger", "OTEL_TRACES_EXPORTER: invalid value"},
	} {
		t.Run(c.want, func(t *testing.T) {
			file := clitest.ConfigWith(t, c.elliptics, "http: {addr: '127.0.0.1:0'"+c.http+"}")
			if name, value, ok := strings.Cut(c.env, "="); ok {
				t.Setenv(name, value)
			}
			clitest.Run(t, "check-config", file).ExpectError(t, cli.StatusProblems, c.want)
			served := clitest.Run(t, "serve", "--config", file)
			require.NotZero(t, served.Status)
			require.Contains(t, served.Message(t), c.want)
		})
	}
	clitest.MustRun(t, "check-config", clitest.ConfigWith(t, "embedded: "+data+", logfile: "+dir+"/log"))
	require.Empty(t, clitest.ContentsOf(t, dir), "neither a log nor a data directory is made")

	bad := filetest.Temp(t, "config.yml", "version: 0.1\n")
	require.Equal(t, cli.StatusProblems, clitest.Run(t, "check-config", bad).Status)
	require.Equal(t, cli.StatusUsage, clitest.Run(t, "check-config").Status)
	require.Equal(t, cli.StatusUsage, clitest.Run(t, "serve", "--config", bad).Status)
}

// "check-config" also rejects settings that "serve" accepts but that are almost certainly mistakes.
// Each error gives the line number, whichever package detects the error.
func TestCheckConfigNamesLines(t *testing.T) {
	for text, want := range map[string]string{
		"policy: {quotas: [{name: a, prefix: b, bytes: 500}]}":                                                   ":3: policy.quotas[0].bytes: 500 is 500 bytes",
		"mirror:\n  registries: [{name: docker.io}]\n  images:\n    - docker.io/a\n    - https://docker.io/b":    ":7: mirror.images[1]: \"https://docker.io/b\": omit https://",
		"signatures:\n  - name: a\n    file: /missing.pub":                                                       ":5: signatures[0].file: ",
		"signatures: [{name: a, file: ../../internal/formats/signature/testdata/cosign.pub, identities: [ann]}]": ":3: signatures[0].identities: ",
		"mirror: {registries: [{name: docker.io}], platforms: [linux]}":                                          ":3: mirror.platforms: ",
	} {
		file := clitest.ConfigOf(t, "/data", text)
		clitest.Run(t, "check-config", file).ExpectError(t, cli.StatusProblems, file+want)
	}
}

// A questionable setting fails only with --strict, because scripts reload the registry only after
// "check-config" has succeeded.
func TestCheckConfigStrict(t *testing.T) {
	check := func(text string, flags ...string) clitest.Result {
		file := filetest.Temp(t, "config.yml", "version: 0.1\n"+text+"\n")
		return clitest.Run(t, append([]string{"check-config", file}, flags...)...)
	}
	const embedded, unused = "storage: {elliptics: {embedded: /data}}\n", "policy: {groups: {leads: [alice]}}\n"
	r := check(embedded+unused).Expect(t, 0)
	require.Regexp(t, "warning: .*:3: policy.groups: no effect", r.Out)

	check(embedded+unused, "--strict").ExpectError(t, cli.StatusProblems, ":3: policy.groups: no effect")

	r = check(embedded+unused+"http: {maxchunk: 100}").Expect(t, cli.StatusProblems)
	require.Contains(t, r.Out, "policy.groups: no effect", "a failure does not hide the warnings")

	for groups, warns := range map[string]bool{"[1]": true, "[1, 2, 3]": false} {
		r = check("storage: {elliptics: {nodes: [127.0.0.1:1:2], groups: "+groups+"}}", "--strict").Expect(t, 0)
		require.Equal(t, warns, strings.Contains(r.Out, "there is only one group"), groups)
	}
}

// "check-config" reads the password and key files.
func TestCheckConfigReadsKeysAndPasswords(t *testing.T) {
	dir := t.TempDir()
	file := func(name, text string) string {
		return filetest.Write(t, filepath.Join(dir, name), text)
	}
	plain, empty := file("plain", "alice:s3cr3t\n"), file("empty", "")
	quoted := file("quoted", `"a:$2y$05$J5LyGbPHCTtFt8oSRsnWYOcGf1LBHfJD7OJMdTjnCSdvZTZX1Cu1i"`)
	for auth, want := range map[string]string{
		"htpasswd: {realm: a, path: " + plain + "}":                               plain + " has no user with a bcrypt password: line 1 is ignored because it has no bcrypt hash; set a password with \"user passwd\"",
		"htpasswd: {realm: a, path: " + quoted + "}":                              quoted + " has no user with a bcrypt password",
		"htpasswd: {realm: a, path: " + dir + "}":                                 "auth.htpasswd.path: read " + dir + ": is a directory",
		"htpasswd: {realm: a, path: " + empty + "}":                               "",
		"token: {realm: a, service: b, issuer: c, rootcertbundle: " + plain + "}": "auth.token.rootcertbundle: " + plain + " holds no certificate",
	} {
		config := clitest.ConfigOf(t, filepath.Join(dir, "data"), "http: {addr: '127.0.0.1:0'}", "auth: {"+auth+"}")
		r := clitest.Run(t, "check-config", config)
		if want == "" {
			require.Contains(t, r.Expect(t, 0).Out, "warning: auth.htpasswd.path: "+empty+" has no users yet")
			continue
		}
		require.Contains(t, r.Failure(t), config+":4: auth.")
		require.Contains(t, r.Failure(t), want)
	}
	require.NoDirExists(t, filepath.Join(dir, "data"))
}

// "check-config" also prints the warnings that "serve" would only log at startup.
func TestCheckConfigWarnsOfPasswords(t *testing.T) {
	passwords := filetest.Temp(t, "htpasswd", "a:$2y$05$J5LyGbPHCTtFt8oSRsnWYOcGf1LBHfJD7OJMdTjnCSdvZTZX1Cu1i\nbert\n")
	file := clitest.ConfigOf(t, "/data", "auth: {htpasswd: {realm: r, path: "+passwords+"}}")
	out := clitest.MustRun(t, "check-config", file).Text()
	require.Equal(t, 1, strings.Count(out, "warning: auth.htpasswd.path: "+passwords+": line 2 is ignored because it has no colon"), out)
}

func TestCheckConfigOfCluster(t *testing.T) {
	dir := t.TempDir()
	secret := filepath.Join(dir, "secret")
	good := clitest.Run(t, "cluster", "secret").Out
	check := func(machines string) clitest.Result {
		return clitest.Run(t, "check-config", clitest.ConfigWith(t, fmt.Sprintf("embedded: %s/data, secret: %s, cluster: %s", dir, secret, machines)))
	}
	const three = `[reg1, "reg_2.example.org:5011", "[::1]"]`
	require.Contains(t, check(three).Failure(t), secret, "a missing secret")
	filetest.Write(t, secret, good[:60])
	require.Contains(t, check(three).Failure(t), secret+": line 1", "a truncated secret")
	filetest.Write(t, secret, good)
	out := check(three).Expect(t, 0).Text()
	require.Contains(t, out, "; cluster of 3 machines (")
	require.NotContains(t, out, "warning")
	require.Contains(t, check(`"reg1;reg2"`).Expect(t, 0).Out, "; cluster of 2 machines (reg1, reg2)")
	require.Contains(t, check("[reg1], clusterlisten: ':99999'").Failure(t), "storage.elliptics.clusterlisten: ")
	for machines, want := range map[string]string{
		`["reg1:abc"]`:              `"reg1:abc"`,
		`["reg1:99999"]`:            `"reg1:99999"`,
		`["reg1:0"]`:                `"reg1:0"`,
		`["a<b>"]`:                  `"a<b>"`,
		`[reg1, reg2, "REG2:5010"]`: `"REG2:5010" is listed twice`,
	} {
		require.Contains(t, check(machines).Failure(t), want, machines)
	}
}

func TestCheckConfigFindsInstalledFile(t *testing.T) {
	clitest.SetForTest(t, &local.InstalledConfig, filepath.Join(t.TempDir(), "config.yml"))
	require.Contains(t, clitest.MustFail(t, "check-config"), local.InstalledConfig+" does not exist; name the file to check")
	filetest.Write(t, local.InstalledConfig, "version: 0.1\nstorage: {elliptics: {embedded: /data}}\n")
	require.Contains(t, clitest.MustRun(t, "check-config").Out, local.InstalledConfig+": ok")
}

func TestCheckConfigExplainsCommonMistakes(t *testing.T) {
	const start = "version: 0.1\nstorage: {elliptics: {embedded: /data}}\n"
	const zot = `{"distSpecVersion": "1.1.1", "storage": {"rootDirectory": "/var/lib/zot"}}`
	file := filepath.Join(t.TempDir(), "config.yml")
	for text, want := range map[string]string{
		zot: "this is a configuration of zot",
		`{"storage": {"rootDirectory": "/var/lib/zot"}}`:                                                                                   "this is a configuration of zot",
		"version: 0.1\nstorage: {filesystem: {rootdirectory: /var/lib/registry}}":                                                          "elliptics-registry import",
		start + "policy: {quotas: [{name: a, prefix: b, tags: 1.000}]}":                                                                    "1.000 is ambiguous; write 1 or 1000",
		start + "policy: {access: [{name: a, repositories: [b], pull: [group: leads]}]}":                                                   `write "group:leads" without the space`,
		start + "policy: {access: []}\nauth: {oidc: [{name: a, issuer: 'https://i.example', audience: r, claims: {ref: 'refs/tags/v*'}}]}": `"refs/tags/v*" is compared exactly`,
		start + "mirror: {registries: [{name: docker.io, exec: {command: /no/such/helper}}]}":                                              "install the credential helper",
	} {
		filetest.Write(t, file, text)
		require.Contains(t, clitest.Run(t, "check-config", file).Text(), want)
	}
	filetest.Write(t, file, zot)
	require.Contains(t, clitest.MustFail(t, "convert-config", file), "this is a configuration of zot")
}

// An issuer that fails is only a warning too.
func TestCheckConfigTriesIssuers(t *testing.T) {
	issuer := oidctest.Start(t, "")
	ca := filetest.Temp(t, "ca.pem", string(issuer.PEM))
	check := func(keys string, flags ...string) string {
		section := fmt.Sprintf(`auth: {oidc: [{name: ci, issuer: %q, audience: registry, %s}]}
policy: {access: [{name: ci, repositories: ["**"], pull: ["ci:app"]}]}`, issuer.URL, keys)
		file := clitest.ConfigWith(t, "embedded: "+t.TempDir(), section)
		return clitest.Run(t, append([]string{"check-config", "--strict", file}, flags...)...).Expect(t, 0).Out
	}
	check("ca: " + ca)
	require.Zero(t, issuer.Requests())
	require.Contains(t, check("ca: "+ca, "--connect"), "auth.oidc[0]: the keys of "+issuer.URL+" can be read\n")
	require.Regexp(t, `warning: auth.oidc\[0\]: .* certificate .* ca, and jwks\n`, check("", "--connect"))

	issuer = oidctest.Start(t, "")
	issuer.Handler = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	filetest.Write(t, ca, string(issuer.PEM))
	require.Regexp(t, "warning: .* did not answer in time", check("ca: "+ca, "--connect", "--timeout", "50ms"))
}

// The command and "serve" agree on whether a store has lost its logins or its access rules.
func TestCheckConfigPredictsTheMarker(t *testing.T) {
	longtest.Skip(t)
	data := filepath.Join(t.TempDir(), "data")
	logins := "auth: {htpasswd: {realm: r, path: " + filetest.Temp(t, "htpasswd", clitest.UsersWith(t, clitest.WorldPassword, "anna")) + "}}"
	const rules = "policy: {access: [{name: all, repositories: ['**'], push: [anna], admin: [anna]}]}"
	clitest.MustRun(t, "check-config", clitest.ConfigOf(t, data))
	require.NoDirExists(t, data)

	predicts := func(storage string, flags ...string) {
		for sections, want := range map[string]string{"": "has had logins", logins: "has had access rules", logins + "\n" + rules: "", "auth: none": ""} {
			file := clitest.ConfigWith(t, storage, sections)
			r := clitest.Run(t, append([]string{"check-config", file}, flags...)...)
			if want == "" {
				r.Expect(t, 0)
				continue
			}
			require.Contains(t, r.Failure(t), want)
			require.Contains(t, clitest.RunProgram(t, nil, "serve", "--listen", "0", "--config", file).ErrOut, want)
		}
	}
	embedded, groups := "embedded: "+data, clitest.NodesOf(ellipticstest.Start(t, 1))+", groups: [1]"
	for _, storage := range []string{embedded, groups} {
		p := clitest.StartProgram(t, nil, "serve", "--listen", "0", "--config", clitest.ConfigWith(t, storage, logins, rules))
		p.NextLine("push to")
		p.Stop()
	}
	predicts(groups, "--connect")
	predicts(embedded)

	// The directory of an earlier version has only its habits.
	require.NoError(t, os.Remove(filepath.Join(data, "logins.json")))
	before, err := os.ReadDir(data)
	require.NoError(t, err)
	predicts(embedded)
	after, err := os.ReadDir(data)
	require.NoError(t, err)
	require.Equal(t, fmt.Sprint(before), fmt.Sprint(after))
}
