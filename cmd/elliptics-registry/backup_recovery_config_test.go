package main

import (
	"fmt"
	"net/http"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// These tests recover a registry whose configuration is lost or incomplete.

const (
	lostLogins   = "has had logins"
	rulesSection = "policy: {access: [{name: all, repositories: ['**'], push: [alice]}]}\n"
	claimBackup  = "restore s3://images/production --claim --tokens"
)

func passwordsSection(t *testing.T) string {
	return "auth: {htpasswd: {realm: r, path: " + filetest.Temp(t, "htpasswd", clitest.UsersWith(t, "s3cr3t", "alice")) + "}}\n"
}

// bucketVariables lets a program without a configuration file reach an s3test.Server.
func bucketVariables(endpoint string) []string {
	return []string{"AWS_ENDPOINT_URL=" + endpoint, "AWS_REGION=us-east-1", "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=S3CRET"}
}

// backupWith returns the bucket of a stopped registry to which alice has pushed secret/app:1.
func backupWith(t *testing.T, sections string, commands ...string) *s3test.Server {
	fake := s3test.NewServer(t)
	site := clitest.NewSite(t, servertest.BucketSection(fake.Options)+sections)
	site.Serve()
	site.API().As("alice", "s3cr3t").Push("secret/app", registrytest.Image("layer"), "1")
	for _, command := range append(commands, "bucket sync") {
		site.Run(0, command)
	}
	site.Stop()
	return fake
}

// removeMarkers gives the snapshots the format of d54f2d3a.
func removeMarkers(t *testing.T, fake *s3test.Server) {
	b := layout.New(fake.Client(t))
	entries, err := b.Entries(t.Context())
	require.NoError(t, err)
	for _, e := range entries {
		snapshot, err := b.ReadSnapshot(t.Context(), e.Name)
		require.NoError(t, err)
		require.NotNil(t, snapshot.Marker)
		snapshot.Marker = nil
		require.NoError(t, b.WriteSnapshot(t.Context(), e.Name, snapshot))
	}
}

func TestRecoveryComparesLoginsWithTheBackup(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	passwords, token := passwordsSection(t), []string{"token create --for robot:ci --actions pull"}
	for name, c := range map[string]struct {
		had, has   string
		commands   []string
		isUnmarked bool
		want       string
	}{
		"lost logins":             {had: passwords, want: lostLogins},
		"lost rules":              {had: passwords + rulesSection, has: passwords, want: "has had access rules"},
		"same logins":             {had: passwords + rulesSection, has: passwords + rulesSection},
		"unused token":            {commands: token},
		"unmarked with a token":   {commands: token, isUnmarked: true, want: lostLogins},
		"unmarked with a trail":   {had: passwords, isUnmarked: true, want: lostLogins},
		"unmarked without logins": {isUnmarked: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fake := backupWith(t, c.had, c.commands...)
			if c.isUnmarked {
				removeMarkers(t, fake)
			}
			var writes atomic.Int64
			fake.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
				if r.Method != http.MethodGet && r.Method != http.MethodHead {
					writes.Add(1)
				}
				return false
			})
			site := newRecoveringSite(t, fake)
			site.Configure("", c.has)
			if c.want == "" {
				require.NoError(t, site.Start())
				site.API().As("alice", "s3cr3t").Expect(http.StatusOK, "GET", "/v2/secret/app/manifests/1", nil)
				return
			}
			require.ErrorContains(t, site.Start(), c.want)
			require.Zero(t, writes.Load(), "a refused recovery claims nothing")
		})
	}
}

// The marker outlives a recovery that opens the store on purpose, on the disk and in the bucket.
func TestOpenRecoveryKeepsTheMarker(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	passwords := passwordsSection(t)
	fake := backupWith(t, passwords+rulesSection)
	site := newRecoveringSite(t, fake)
	site.Configure("", "auth: none\n")
	site.Serve()
	site.API().Expect(http.StatusOK, "GET", "/v2/secret/app/manifests/1", nil)
	site.Run(0, "bucket sync")
	site.Stop()
	site.Configure("auth: none\n", "")
	require.ErrorContains(t, site.Start(), lostLogins)
	require.ErrorContains(t, newRecoveringSite(t, fake).Start(), lostLogins)

	site.Run(0, "bucket sync") // Without a server, the command writes the snapshot.
	next := newOvertakingSite(t, fake)
	next.Configure("", passwords)
	require.ErrorContains(t, next.Start(), "has had access rules")
}

func TestClaimsLeaveTheMarker(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	t.Run("drill", func(t *testing.T) {
		t.Parallel()
		fake := backupWith(t, passwordsSection(t))
		site := clitest.NewBucketSite(t, fake)
		site.Run(0, "restore s3://images/production --drill")
		require.NoError(t, site.Start(), "a drill needs no logins")
		site.Run(0, "bucket claim")
		site.Stop()
		require.ErrorContains(t, site.Start(), lostLogins)
		require.ErrorContains(t, newRecoveringSite(t, fake).Start(), lostLogins)
	})
	t.Run("back to a time without logins", func(t *testing.T) {
		t.Parallel()
		fake := s3test.NewServer(t)
		old := clitest.NewBucketSite(t, fake)
		old.Serve().Image("shop/app", "1.0", "anna", "the app", nil)
		before := registrytest.Decode[struct{ Snapshot string }](t, old.Run(0, "bucket sync --json"))
		old.Stop()
		old.Configure("", passwordsSection(t))
		old.Serve()
		old.Run(0, "bucket sync")
		old.Stop()
		site := clitest.NewBucketSite(t, fake)
		site.Run(0, claimBackup+" --snapshot "+before.Snapshot)
		require.ErrorContains(t, site.Start(), lostLogins)
	})
	t.Run("discarded tokens", func(t *testing.T) {
		t.Parallel()
		fake := backupWith(t, "", "token create --for robot:ci --actions pull")
		removeMarkers(t, fake)
		clitest.NewBucketSite(t, fake).Run(0, claimBackup+"=false")
		require.ErrorContains(t, newRecoveringSite(t, fake).Start(), lostLogins)
	})
	t.Run("groups", func(t *testing.T) {
		t.Parallel()
		site := clitest.NewBucketSite(t, backupWith(t, passwordsSection(t)))
		site.Configure("embedded: "+site.Dir+"/data, sync: none", clitest.NodesOf(ellipticstest.Start(t, 1))+", groups: [1]")
		site.Run(0, claimBackup)
		require.ErrorContains(t, site.Start(), lostLogins)
	})
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		site := newRecoveringSite(t, backupWith(t, passwordsSection(t)))
		site.Configure("sync: none", fmt.Sprintf("secret: %q, cluster: %q, clusterlisten: %[2]q", filetest.Temp(t, "secret", peers.NewSecret()), porttest.Address(t)))
		require.ErrorContains(t, site.Start(), lostLogins)
		site.Configure("", "auth: none\n")
		require.NoError(t, site.Start())
		site.Stop()
		site.Configure("auth: none\n", "")
		require.ErrorContains(t, site.Start(), lostLogins)
	})
	t.Run("token server", func(t *testing.T) {
		t.Parallel()
		passwords := passwordsSection(t)
		certificate, _ := writeKeys(t, t.TempDir())
		tokenServer := "auth: {token: {realm: 'https://auth.example', service: s, issuer: i, rootcertbundle: " + certificate + "}}\n"
		site := newRecoveringSite(t, backupWith(t, passwords+rulesSection))
		site.Configure("", tokenServer)
		require.NoError(t, site.Start())
		site.Stop()
		data := filetest.Read(t, filepath.Join(site.Dir, "data", "logins.json"))
		require.Equal(t, layout.Marker{Logins: true, Rules: true}, registrytest.Decode[layout.Marker](t, data), "the start keeps what the recovery has stored")
	})
	t.Run("refused claim", func(t *testing.T) {
		t.Parallel()
		site := clitest.NewSite(t, "")
		site.Serve().Image("shop/app", "1.0", "anna", "the app", nil)
		site.Stop()
		site.Configure("", servertest.BucketSection(backupWith(t, passwordsSection(t)).Options))
		site.Run(cli.StatusProblems, "bucket claim")
		require.NoError(t, site.Start(), "the marker is that of an unrelated registry")
	})
}

func TestRecoveryWithoutConfigurationAsksForTheHistory(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	const code = "recovery-history-unknown"
	for name, recoverInto := range map[string]func(t *testing.T, env []string, data string){
		"serve": func(t *testing.T, env []string, data string) {
			server := clitest.StartProgram(t, env, "serve", "--data", data, "--bucket", "s3://images/production", "--restore", "--listen", porttest.Address(t))
			server.NextLine("stop with")
			server.Stop()
		},
		"restore": func(t *testing.T, env []string, data string) {
			clitest.RunProgram(t, env, "restore", "s3://images/production", "--data", data, "--claim").Expect(t, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fake, _ := newBackup(t)
			site := clitest.NewBucketSite(t, fake)
			site.Configure("127.0.0.1:0", porttest.Address(t))
			recoverInto(t, bucketVariables(fake.Options.Endpoint), filepath.Join(site.Dir, "data"))
			site.Serve()
			status := problemtest.Registry{URL: site.Base}
			status.Rehearse(t, code, func(problem.Problem) {
				site.Stop()
				site.Configure("bucket: {", "bucket: {history: 30d, ")
				site.Serve()
			})
		})
	}
}
