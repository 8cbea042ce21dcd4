package server_test

import (
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func requireRefusal(t *testing.T, file configFile, want string) {
	t.Helper()
	_, err := server.New(t.Context(), file.load(t), slog.New(slog.DiscardHandler))
	require.ErrorAs(t, err, new(exposure.Refusal))
	require.ErrorContains(t, err, want)
}

func TestLostLoginsAreRefused(t *testing.T) {
	t.Parallel()
	for _, storage := range []string{"embedded: " + t.TempDir(), oneGroup(t)} {
		with := func(sections string) configFile { return configFile{elliptics: storage, more: sections} }
		logins := loginsOf(t, "alice")
		with("").start(t).Stop()
		with(logins).start(t).Stop()
		requireRefusal(t, with(""), "has had logins")
		with(logins + "policy: {access: []}").start(t).Stop()
		requireRefusal(t, with(logins), "has had access rules")
		anonymous(t).Expect(http.StatusOK, "GET", with("auth: none").start(t).url+"/v2/_catalog", nil)
	}
}

// A directory of an earlier version has only its habits.
func TestRefusalChangesNoFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	configFile{elliptics: "embedded: " + dir, more: loginsOf(t, "alice")}.start(t).Stop()
	require.NoError(t, os.Remove(filepath.Join(dir, "logins.json")))
	files := func() (list []string) {
		require.NoError(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
			require.NoError(t, err)
			list = append(list, fmt.Sprint(path, info.Size(), info.ModTime()))
			return nil
		}))
		return list
	}
	before := files()
	requireRefusal(t, configFile{elliptics: "embedded: " + dir}, "has had logins")
	require.Equal(t, before, files())
}

func TestLostLoginsOnGroupsThatAnswerLate(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	groups := ellipticstest.Start(t, 1)
	configFile{elliptics: onCluster(groups), more: loginsOf(t, "alice")}.start(t).Stop()
	groups.Stop(0)
	s := servertest.New(t, configFile{elliptics: onCluster(groups)}.load(t), slog.New(slog.DiscardHandler))
	ended := make(chan error, 1)
	go func() { ended <- s.Run(t.Context()) }()
	anonymous(t).Expect(http.StatusServiceUnavailable, "GET", "http://"+s.Addr().String()+"/v2/", nil)
	groups.Restart(0)
	require.ErrorContains(t, requireClosedUntilExit(t, s, ended), "has had logins")
}

// The emptied member has no file that remembers the logins.
func TestLostLoginsOnAnEmptiedMember(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := configFile{more: loginsOf(t, "alice")}.startCluster(t, 3)
	pushImage(t, c.machines[0].url, "alice", "secret/app", "1")
	requireSoon(t, func() bool {
		marker, _ := c.machines[0].Storage().Store().Load(t.Context(), "elliptics-registry:logins")
		return len(marker) > 0
	}, "the cluster has no marker")
	c.machines[2].stop()
	open := configFile{}.load(t)
	open.Storage = c.settings[2].Storage
	require.NoError(t, os.RemoveAll(open.Storage.Embedded))

	s, err := server.New(t.Context(), open, slog.New(slog.DiscardHandler))
	if err == nil { // The member could not yet read the marker.
		ended := make(chan error, 1)
		go func() { ended <- s.Run(t.Context()) }()
		err = requireClosedUntilExit(t, s, ended)
	}
	require.ErrorContains(t, err, "has had logins")
}

func TestRunningRegistryOnGroupsClosesOnceLoginsAppear(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	groups := ellipticstest.Start(t, 1)
	storage := onCluster(groups)
	onPurpose := configFile{elliptics: storage, more: "auth: none"}.start(t)
	forgotten := configFile{elliptics: storage}.start(t)
	pushImage(t, forgotten.url, "", "app", "1")

	groups.Stop(0)
	time.Sleep(3 * time.Second) // The registry fails to read the marker.
	groups.Restart(0)
	requireSoon(t, servesImage(forgotten), "a failed read has closed the registry")

	configFile{elliptics: storage, more: loginsOf(t, "alice")}.start(t)
	requireClosed(t, forgotten)
	requireSoon(t, servesImage(onPurpose), "a registry with auth: none has closed")
}

func TestClosedMemberStaysInTheQuorum(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := configFile{}.startCluster(t, 3)
	pushImage(t, c.machines[0].url, "", "app", "1")
	requireSoon(t, func() bool { return c.machines[0].Storage().Cluster.Status(t.Context()).MayFail == 1 }, "all machines become voters")
	logins := configFile{more: loginsOf(t, "alice")}
	addLogins := func(i int) {
		c.machines[i].stop()
		s := logins.load(t)
		s.Storage = c.settings[i].Storage
		s.Version = c.settings[i].Version
		c.machines[i] = run(t, s)
	}
	addLogins(0)
	requireClosed(t, c.machines[1])
	requireClosed(t, c.machines[2])

	c.machines[1].stop()
	requireSoon(t, func() bool { return c.machines[0].Storage().Store().Save(t.Context(), "probe", []byte("1")) == nil }, "the quorum is lost")
	addLogins(1)
	c.machines[0].statusFor("alice").Rehearse(t, "registry-unavailable", func(p problem.Problem) {
		require.Contains(t, p.Remedy, "Restart it with the logins")
		addLogins(2)
	})
}

func servesImage(r *running) func() bool {
	return func() bool {
		answer, err := anonymous(r.t).Try("GET", r.url+"/v2/app/manifests/1", nil)
		return err == nil && answer.StatusCode == http.StatusOK
	}
}

// requireClosed waits until a running registry has noticed the marker.
func requireClosed(t *testing.T, r *running) {
	t.Helper()
	const reason = "another registry has added logins"
	requireSoon(t, func() bool { return strings.Contains(anonymous(t).Do("GET", r.url+"/readyz", nil).Text(), reason) }, "the registry stays open")
	for _, path := range []string{"/v2/app/manifests/1", "/v2/_catalog", "/ui/", "/ui/status", "/readyz"} {
		require.Contains(t, anonymous(t).Expect(http.StatusServiceUnavailable, "GET", r.url+path, nil).Text(), reason, path)
	}
	anonymous(t).Expect(http.StatusOK, "GET", r.url+"/livez", nil)
}

// requireClosedUntilExit requires 503 from a server as long as it runs, and returns its error.
func requireClosedUntilExit(t *testing.T, s *server.Server, ended <-chan error) error {
	for len(ended) == 0 {
		for _, path := range []string{"/v2/_catalog", "/ui/"} {
			if answer, err := anonymous(t).Try("GET", "http://"+s.Addr().String()+path, nil); err == nil {
				require.Equal(t, http.StatusServiceUnavailable, answer.StatusCode, answer.Text())
			}
		}
	}
	return <-ended
}

func TestPagesInPlaceOfDistribution(t *testing.T) {
	t.Parallel()
	for sections, want := range map[string]int{"": http.StatusForbidden, "auth: none": http.StatusOK, loginsOf(t, "alice"): http.StatusOK} {
		s := configFile{more: sections}.load(t)
		s.DistributionRoot = t.TempDir()
		url := run(t, s).url
		local := as(t, "alice")
		proxied := local.With("X-Forwarded-For", "192.0.2.7")
		local.Expect(http.StatusOK, "GET", url+"/ui/assets/icon.svg", nil)
		proxied.Expect(want, "GET", url+"/ui/assets/icon.svg", nil)
		proxied.Expect(http.StatusOK, "GET", url+"/v2/_catalog", nil)
		if want == http.StatusForbidden {
			local.Expect(http.StatusOK, "GET", url+"/ui/", nil)
			proxied.Expect(want, "GET", url+"/ui/download/app:1", nil)
			proxied.Expect(http.StatusOK, "GET", url+"/", nil, "Accept", "text/html")
		}
	}
}

// Whoever can delete an image in a registry that is open on purpose can also restore it.
func TestUndeleteFromAnotherMachine(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		none config.AuthNone
		root string
		want int
	}{
		"file":                     {none: config.AuthNone{InFile: true}, want: http.StatusOK},
		"variable":                 {none: config.AuthNone{InVariable: true}, want: http.StatusOK},
		"not on purpose":           {want: http.StatusForbidden},
		"in place of Distribution": {none: config.AuthNone{InFile: true}, root: t.TempDir(), want: http.StatusForbidden},
	} {
		s := configFile{}.load(t)
		s.AuthNone = c.none
		s.DistributionRoot = c.root
		r := run(t, s)
		image := pushImage(t, r.url, "", "app", "1")
		afar := registrytest.New(t, r.url).With("X-Forwarded-For", "192.0.2.7")
		afar.PostJSON(http.StatusForbidden, "/ui/commands/rm", `{"image": "app:1"}`)
		afar.Expect(http.StatusAccepted, "DELETE", "/v2/app/manifests/"+image, nil)
		afar.PostJSON(http.StatusForbidden, "/ui/commands/free", `{"repository": "app"}`)
		afar.PostJSON(http.StatusForbidden, "/ui/untagged/delete", `{"repository": "app", "cleanup": "1"}`)
		isListed := strings.Contains(afar.Do("GET", "/ui/commands/deleted", nil).Text(), image)
		afar.PostJSON(c.want, "/ui/commands/undelete", `{"image": "app@`+image+`"}`)
		isRestored := afar.Do("GET", "/v2/app/manifests/"+image, nil).StatusCode == http.StatusOK
		require.Equal(t, c.want == http.StatusOK, isListed, name)
		require.Equal(t, c.want == http.StatusOK, isRestored, name)
	}
}
