package server_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
)

func TestUnappliedConfigurationIsAProblem(t *testing.T) {
	t.Parallel()
	r := configFile{http: fixedPort(t)}.start(t)
	status := r.status()
	setAge := func(age time.Duration) {
		require.NoError(t, os.Chtimes(r.file, time.Time{}, time.Now().Add(-age)))
	}
	servertest.Edit(t, r.file, "", "policy: {immutable: [{name: a, repositories: [a], tags: ['v*']}]}\n")
	setAge(0) // CLOCK_OFFSET does not shift the kernel's clock, which dates the file.
	require.True(t, hasCode(status.Status(t).Notices, "config-reload-needed"))
	status.RequireHealthy(t)
	setAge(time.Hour)
	status.Rehearse(t, "config-reload-needed", func(problem.Problem) { require.NoError(t, r.Reload()) })

	servertest.Edit(t, r.file, "", "{{{")
	setAge(time.Hour)
	status.Rehearse(t, "config-file-unusable", func(problem.Problem) { servertest.Edit(t, r.file, "{{{", "") })

	r.reloadWith("", "tags: {maxtags: 5}\n")
	status.Rehearse(t, "config-restart-needed", func(p problem.Problem) {
		require.Contains(t, p.Cause, "tags")
		r.restart()
	})
	status.RequireHealthy(t)
}

func TestDoubtfulConfigurationIsANotice(t *testing.T) {
	t.Parallel()
	upstream := newFlakyServer(t, http.NotFoundHandler())
	const ineffective = "validation: {enabled: false}\n"
	more := fmt.Sprintf(monitoredRules, passwords(t, "alice")) + ineffective +
		fmt.Sprintf("mirror: {registries: [{name: hub.test, url: %q, delay: 1h}]}", upstream.url)
	r := configFile{more: more}.start(t)
	status := r.statusForRobot(t)
	status.RequireHealthy(t)
	status.Rehearse(t, "mirror-delay-bypassed", func(problem.Problem) {
		r.reloadWith("  access:\n", "  access:\n    - {name: hub, repositories: ['hub.test/team/*'], pull: [anonymous]}\n")
	})
	status.Rehearse(t, "config-warning", func(problem.Problem) { r.reloadWith(ineffective, "") })
}

func TestRuleThatExemptsAllUsersIsANotice(t *testing.T) {
	t.Parallel()
	more := fmt.Sprintf(monitoredRules, passwords(t, "alice")) + `    - {name: scans, repositories: ["**"], scan: [users]}
  pull: [{name: safe, repositories: ["**"], severity: high, grace: 14d, mode: enforce}]`
	r := configFile{more: more}.start(t)
	awaitNotice(t, r.statusForRobot(t), "config-warning", "exempts")
}

func TestDroppedBackupIsAProblem(t *testing.T) {
	t.Parallel()
	section := servertest.BucketSection(s3test.NewServer(t).Options)
	r := configFile{http: fixedPort(t), more: section}.start(t)
	status := r.status()
	pushImage(t, r.url, "", "app", "1")
	r.restartWith(section, "")
	var id string
	status.Rehearse(t, "backup-dropped", func(p problem.Problem) {
		id = p.ID
		require.Contains(t, p.Remedy, "Restart the registry, because a reload")
		require.Contains(t, p.Remedy, `"dismiss `+id+`"`)
		_, err := r.Storage().SetDismissed(t.Context(), id, true)
		require.NoError(t, err)
	})
	r.restart()
	status.RequireHealthy(t)
	require.True(t, hasCode(status.Status(t).Notices, "backup-dropped"))
	require.False(t, hasCode(status.Status(t).Notices, "dismissal-unused"))

	r.restartWith("", section)
	require.False(t, hasCode(status.Status(t).Notices, "backup-dropped"))
	pushImage(t, r.url, "", "app", "2")
	r.restartWith(section, "")
	require.NotEqual(t, id, status.Await(t, "backup-dropped").ID, "a dismissal does not cover another backup")
	status.Rehearse(t, "dismissal-unused", func(p problem.Problem) {
		require.Contains(t, p.Cause, id)
		_, err := r.Storage().SetDismissed(t.Context(), id, false)
		require.NoError(t, err)
	})
}

func TestCertificateForAnotherNameIsAProblem(t *testing.T) {
	t.Parallel()
	pair := filepath.Join(t.TempDir(), "tls.pem")
	writeKeyPair(t, pair, 80)
	lines := fmt.Sprintf("addr: %s\nhost: https://other.example.test\ntls: {certificate: %q, key: %[2]q}", porttest.Address(t), pair)
	r := configFile{http: lines}.start(t)
	statusOverTLS(r).Rehearse(t, "certificate-wrong-name", func(problem.Problem) {
		r.restartWith("other.example", "registry.example")
	})
}

func TestMovedDataDirectoryIsAProblem(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	r := configFile{elliptics: "embedded: " + dir}.start(t)
	r.status().RequireHealthy(t)
	require.NoError(t, os.Rename(dir, dir+".moved"))
	r.status().Rehearse(t, "storage-directory-missing", func(problem.Problem) { require.NoError(t, os.Rename(dir+".moved", dir)) })
}

func TestProblemsOfThePasswordFile(t *testing.T) {
	t.Parallel()
	file := passwords(t, "alice")
	r := configFile{more: fmt.Sprintf(monitoredRules, file)}.start(t, afterFailures(1))
	status := r.statusForRobot(t)
	status.RequireHealthy(t)

	servertest.Edit(t, file, "", "bob:plain-text\n")
	status.Rehearse(t, "auth-password-ignored", func(p problem.Problem) {
		require.NotContains(t, p.Cause, "plain-text")
		servertest.Edit(t, file, "bob:plain-text\n", "")
	})

	require.NoError(t, os.Rename(file, file+".moved"))
	as(t, "alice").Expect(http.StatusServiceUnavailable, "GET", r.url+"/v2/token", nil)
	require.False(t, hasCode(status.Status(t).Problems, "requests-failing"), "the specific problem explains the failure")
	status.Rehearse(t, "auth-passwords-unreadable", func(problem.Problem) { filetest.Write(t, file, "") })
	status.Rehearse(t, "auth-no-users", func(problem.Problem) { require.NoError(t, os.Rename(file+".moved", file)) })
	status.RequireHealthy(t)
}

func TestMissingAdministratorIsAProblem(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	r := configFile{elliptics: "embedded: " + dir, more: fmt.Sprintf(monitoredRules, passwords(t, "alice"))}.start(t)
	status := localStatus(t, r.url, dir)
	r.createToken(t, tokens.Token{For: policy.User{Name: "robot:monitor"}, Creator: tokens.Manager}, 0)
	status.Rehearse(t, "auth-no-administrator", func(problem.Problem) { r.reloadWith(`"robot:monitor"`, "alice") })
}

func TestExpiredTokenIsAProblem(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	r := runWithScanner(t, "")
	status := r.statusFor("root")
	expired := func(owner string, lifetime time.Duration) (tokens.Token, string) {
		return r.createToken(t, tokens.Token{For: policy.User{Name: owner}, Expires: time.Now().Add(-30 * day)}, 30*day+lifetime)
	}
	useBeforeExpiry := func(token tokens.Token, secret string) {
		store := tokens.New(r.Storage().Store(), tokens.Options{Now: func() time.Time { return token.Expires.Add(-time.Minute) }})
		_, err := store.Login(t.Context(), "", secret)
		require.NoError(t, err)
	}
	expired("robot:unused", 90*day)
	job, secret := expired("robot:job", time.Hour)
	useBeforeExpiry(job, secret)
	status.RequireHealthy(t)

	useBeforeExpiry(expired("robot:ci", 90*day))
	status.Rehearse(t, "token-expired", func(p problem.Problem) {
		require.Contains(t, p.Cause, "robot:ci")
		require.NotContains(t, p.Cause, "robot:job")
		r.createToken(t, tokens.Token{For: policy.User{Name: "robot:ci"}}, 0)
	})

	anonymous(t).Expect(http.StatusUnauthorized, "GET", r.url+"/v2/token", nil, loginWith(secret)...)
	status.Rehearse(t, "token-expired", func(p problem.Problem) {
		require.Contains(t, p.Cause, job.ID)
		as(t, "root").Expect(http.StatusOK, "POST", r.url+"/ui/tokens/revoke", fmt.Appendf(nil, `{"id": %q}`, job.ID), "Content-Type", "application/json")
	})
}

// A key that was replaced on the disk is still trusted until a reload.
func TestReplacedSigningKeyIsAProblem(t *testing.T) {
	t.Parallel()
	key := signaturetest.NewSigner(t).KeyFile
	r := configFile{more: "signatures: [{file: " + key + "}]"}.start(t, server.WithoutGracePeriods)
	r.status().AwaitHealthy(t)
	require.NoError(t, os.Remove(key))
	r.status().Rehearse(t, "config-file-unusable", func(problem.Problem) { require.NoError(t, os.Rename(signaturetest.NewSigner(t).KeyFile, key)) })
	r.status().Rehearse(t, "config-reload-needed", func(problem.Problem) { require.NoError(t, r.Reload()) })
}

func TestReadOnlyModeIsANotice(t *testing.T) {
	t.Parallel()
	r := configFile{http: fixedPort(t)}.start(t)
	const readOnly = "readonly: {enabled: true}, "
	r.restartWith("uploadpurging:", readOnly+"uploadpurging:")
	r.status().RequireHealthy(t)
	r.status().Rehearse(t, "config-read-only", func(problem.Problem) { r.restartWith(readOnly, "") })
}
