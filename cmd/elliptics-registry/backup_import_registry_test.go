package main

import (
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote/remotetest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// privateRegistry serves two images over TLS. Its token server requires a password, and grants the
// catalog only to the user admin.
func privateRegistry(t *testing.T) *httptest.Server {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), images.Options{})
	p := &clitest.Pusher{T: t, Store: s}
	p.Image("shop/app", "v1", "", "a release", nil)
	p.Image("shop/app", "nightly", "", "a nightly build", nil)
	server := httptest.NewUnstartedServer(&remotetest.Fake{Product: remotetest.Named("GitLab"), Store: s, Content: api.New(s, api.Options{})})
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	return server
}

func TestImportFromRunningRegistry(t *testing.T) {
	longtest.Skip(t)
	source, dir := privateRegistry(t), t.TempDir()
	t.Setenv("DOCKER_CONFIG", dir)
	write := func(name string, content []byte) { filetest.Write(t, filepath.Join(dir, name), content) }
	write("ca", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: source.Certificate().Raw}))
	write("password", []byte("s3cr3t\n"))
	run := func(args string) clitest.Result {
		args = strings.NewReplacer("DIR", dir, "URL", source.URL).Replace("import --data DIR/data " + args)
		return clitest.Run(t, strings.Fields(args)...)
	}
	const robot = " --ca DIR/ca --username " + remotetest.User + " --password-file DIR/password"
	for args, want := range map[string]string{
		"URL" + robot:                              "or name them: import " + source.URL + " team/app",
		"URL --username robot":                     "must be given together",
		"URL --connections 0":                      "--connections must be from 1 to 16",
		"URL --username a --password-file DIR/no":  "--password-file: open",
		"URL --ca DIR/password":                    "--ca: ",
		"URL --tags [":                             "check its brackets",
		"URL --exclude ci/":                        "--exclude",
		"URL --tokens":                             "needs a backup",
		"DIR --tags v*":                            "--tags needs a running registry",
		"127.0.0.1:1":                              "a running registry needs a URL",
		"URL --ca DIR/ca":                          `no login was found; use "docker login", or --username and --password-file`,
		"robot:s3cr3t@127.0.0.1:1":                 "a running registry needs a URL",
		"oci://127.0.0.1:1":                        "not the URL of a registry",
		"https://robot:s3cr3t@127.0.0.1:1":         "must not contain a login",
		"https://robot:s3cr3t@127.0.0.1:port/path": "not the URL of a registry",
	} {
		r := run(args)
		r.ExpectError(t, cli.StatusUsage, want)
		require.NotContains(t, r.ErrOut, "s3cr3t")
	}
	require.Contains(t, run("URL shop/app").Message(t), "pass the CA's certificate with --ca")

	plain := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(plain.Close)
	run("https://"+plain.Listener.Addr().String()).ExpectError(t, 3, "use "+plain.URL)
	require.NotContains(t, run("URL"+robot).Message(t), "no login")

	r := run("URL shop/app --ca DIR/ca").Expect(t, cli.StatusProblems)
	require.Contains(t, r.Out, "failed: shop/app: ")
	require.Contains(t, r.Out, "Unauthorized")
	require.Contains(t, r.Out, "no login was found")

	r = run("URL shop/app --tags v*"+robot).Expect(t, 0)
	require.Contains(t, r.Out, "shop/app: imported 1 manifest and 1 tag")
	require.Contains(t, r.Out, "note: repositories below the given names may be left out")

	write("spaced", []byte("secret \n"))
	require.Contains(t, run("URL shop/app --ca DIR/ca --username robot --password-file DIR/spaced").ErrOut, "has white space around the password")

	write("config.json", []byte(clitest.DockerConfig(source.Listener.Addr().String(), "admin:s3cr3t")))
	r = run("URL --ca DIR/ca").Expect(t, 0)
	require.Contains(t, r.Out, "1 tag unchanged")
}

func TestExportSince(t *testing.T) {
	t.Parallel()
	dir, _ := clitest.Stopped(t, func(p *clitest.Pusher) { p.Image("shop/app", "1.0", "anna", "the app", nil) })
	run := func(args string) clitest.Result {
		return clitest.Run(t, strings.Fields(strings.ReplaceAll(args, "DIR", dir))...)
	}
	const export = "export --config DIR/registry.yml "
	require.Zero(t, run(export+"DIR/week1.tar").Status)
	require.Contains(t, run(export+"DIR/week2.tar --since DIR/week1.tar").Out, "left out 2 blobs of earlier exports")
	require.Contains(t, run(export+"DIR/backup --snapshot --since DIR/week1.tar").Message(t), "every dated export must be complete")
	require.Contains(t, run(export+"DIR/week1.tar --since DIR/./week1.tar").Message(t), "would replace")
	require.Equal(t, cli.StatusUsage, run(export+"DIR/week3.tar --since DIR/nowhere").Status)

	r := run("import --data DIR/inside DIR/week2.tar").Expect(t, cli.StatusProblems)
	require.Contains(t, r.Out, "it is in the earlier export week1.tar")
}
