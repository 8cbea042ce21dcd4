package server_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/scanwait"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func severityRules(t *testing.T) string {
	return fmt.Sprintf(`
auth: {htpasswd: {realm: r, path: %s}}
policy:
  access:
    - {name: all, repositories: ["**"], push: [alice], delete: [alice], pull: [bob], scan: [scanner]}
    - {name: operators, admin: [alice]}
    - {name: public, repositories: ["public/**"], pull: [anonymous]}
  pull: [{name: gate, repositories: ["**", "hub.test/**"], severity: critical, grace: 0, mode: enforce}]
`, passwords(t, "alice", "bob", "scanner", "eve"))
}

func storeCleanScan(t *testing.T, url, image string) {
	t.Helper()
	as(t, "scanner").Expect(http.StatusOK, "POST", url+"/ui/scans/"+image, []byte(`{"report": {"scanner": "s", "packages": [], "findings": []}}`), "Content-Type", "application/json")
}

// urgentImages returns the images whose pulls have been held, as REPOSITORY@DIGEST.
func urgentImages(t *testing.T, url, query string) (names []string) {
	t.Helper()
	var urgent scanwait.UrgentImages
	as(t, "scanner").GetJSON(url+"/ui/scans/urgent"+query, &urgent)
	for _, image := range urgent.Images {
		names = append(names, images.Name(image.Repository, "", image.Digest))
	}
	return names
}

func TestPullWaitsForAScanOnAnotherMachine(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	file := configFile{elliptics: onCluster(ellipticstest.Start(t, 1)), more: severityRules(t)}
	r, other := file.start(t), file.start(t)
	manifest := func(repository string) string { return r.url + "/v2/" + repository + "/manifests/1" }
	hold := func(method, repository string) (status <-chan int, urgent []string) {
		result := make(chan int, 1)
		go func() {
			defer close(result)
			result <- as(t, "bob").Do(method, manifest(repository), nil).StatusCode
		}()
		return result, urgentImages(t, other.url, "?wait=15")
	}

	clean := "public/app@" + pushPlatformImage(t, r.url, "alice", "public/app")
	as(t, "bob").GetJSON(other.url+"/ui/scans", new(struct{}))
	as(t, "bob").Expect(http.StatusServiceUnavailable, "GET", manifest("public/app"), nil)
	require.Empty(t, urgentImages(t, other.url, ""), "bob is not a scanner, so the pull was not held")
	anonymous(t).Expect(http.StatusUnauthorized, "GET", manifest("public/app"), nil)
	for _, header := range []string{scans.Header, images.FollowerHeader} {
		as(t, "bob").Expect(http.StatusServiceUnavailable, "GET", manifest("public/app"), nil, header, "1")
	}
	require.Contains(t, as(t, "bob").Do("GET", r.url+"/ui/download/public/app:1", nil).Text(), "not been scanned")
	require.Empty(t, urgentImages(t, other.url, ""), "none of these requests is held")

	status, urgent := hold("HEAD", "public/app")
	require.Equal(t, []string{clean}, urgent)
	storeCleanScan(t, other.url, clean)
	require.Equal(t, http.StatusOK, <-status)

	platform := func(name string) registrytest.Manifest { return registrytest.ImageFor(name, registrytest.Layer(name)) }
	index := clientAs(t, r.url, "alice").Push("multi", registrytest.Index(platform("amd64"), platform("arm64")), "1")
	status, urgent = hold("GET", "multi")
	require.Len(t, urgent, 2)
	storeCleanScan(t, other.url, "multi@"+index.Children[0].Digest.String())
	require.Equal(t, http.StatusOK, storeScan(t, other.url, "scanner", "multi", index.Children[1].Digest.String()))
	require.Equal(t, http.StatusForbidden, <-status)

	// The verdict is that of a later pull, which finds another image under the tag.
	first := "moved@" + pushPlatformImage(t, r.url, "alice", "moved")
	status, _ = hold("GET", "moved")
	second := clientAs(t, r.url, "alice").Push("moved", platform("amd64"), "1")
	require.Equal(t, http.StatusOK, storeScan(t, other.url, "scanner", "moved", second.Digest.String()))
	storeCleanScan(t, other.url, first)
	require.Equal(t, http.StatusForbidden, <-status)

	pushPlatformImage(t, r.url, "alice", "late")
	status, _ = hold("GET", "late")
	r.stop()
	require.Equal(t, http.StatusServiceUnavailable, <-status)
}

func TestCheckAccessExplainsAnImageThatTheCallerMayPull(t *testing.T) {
	t.Parallel()
	r := configFile{elliptics: oneGroup(t), more: severityRules(t)}.start(t)
	for _, repository := range []string{"public/app", "secret"} {
		require.Equal(t, http.StatusOK, storeScan(t, r.url, "scanner", repository, pushPlatformImage(t, r.url, "alice", repository)))
	}
	ask := func(caller, query string, want int) (answer ops.AccessCheck) {
		t.Helper()
		response := as(t, caller).Expect(want, "GET", r.url+"/ui/commands/check-access?"+query, nil, "Accept", "application/json")
		return registrytest.Decode[ops.AccessCheck](t, response.Content)
	}
	require.Contains(t, ask("bob", "user=bob&repository=secret&reference=1", http.StatusOK).Verdict.Explanation[0], "CVE-2021-44228")
	require.NotEmpty(t, ask("", "user=anonymous&repository=public/app&reference=1", http.StatusOK).Verdict.Violations)
	require.Empty(t, ask("scanner", "user=scanner&repository=secret&reference=1", http.StatusOK).Verdict.Violations)
	require.Nil(t, ask("eve", "user=eve&repository=secret&reference=1", http.StatusOK).Verdict)
	ask("eve", "user=bob&repository=secret&reference=1", http.StatusForbidden)
	ask("", "user=anonymous&repository=secret&reference=1", http.StatusForbidden)
	ask("bob", "user=bob&repository=secret&reference=2", http.StatusNotFound)
	ask("bob", "user=bob&repository=secret&reference=sha256:12", http.StatusBadRequest)
}

func TestHeldTagIsANotice(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	origin := configFile{}.start(t)
	r := configFile{more: fmt.Sprintf("mirror: {registries: [{name: hub.test, url: %q, check: 0s}]}", origin.url) + severityRules(t)}.start(t)
	release := func(layer string) string {
		return "hub.test/app@" + clientAs(t, origin.url, "").Push("app", registrytest.ImageFor("amd64", registrytest.Layer(layer)), "1").Digest.String()
	}
	pull := func() int { return as(t, "bob").Do("GET", r.url+"/v2/hub.test/app/manifests/1", nil).StatusCode }
	first := release("first")
	require.Equal(t, http.StatusServiceUnavailable, pull())
	storeCleanScan(t, r.url, first)
	second := release("second")
	require.Equal(t, http.StatusOK, pull())
	r.statusFor("alice").Rehearse(t, "mirror-tag-held", func(p problem.Problem) {
		require.Contains(t, p.Cause, "hub.test/app:1")
		storeCleanScan(t, r.url, second)
		require.Equal(t, http.StatusOK, pull())
	})
}
