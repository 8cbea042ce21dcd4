package server_test

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const scanRules = `
auth:
  htpasswd: {realm: r, path: %s}
policy:
  access:
    - {name: all, repositories: ["**"], push: [alice]}
    - {name: public, repositories: ["public/**"], pull: [anonymous]}
    - {name: shop, repositories: ["shop/**"], push: [bob]}
    - {name: scanner, repositories: ["shop/**", "public/**"], scan: [scanner, carol]}
    - {name: readers, repositories: ["shop/**"], pull: [carol]}
    - {name: operators, admin: [root]}
`

func runWithScanner(t *testing.T, more string) *running {
	t.Helper()
	rules := fmt.Sprintf(scanRules, passwords(t, "alice", "bob", "carol", "scanner", "root"))
	return configFile{elliptics: oneGroup(t), more: more + rules}.start(t)
}

// wasPulled reports whether the registry has recorded a pull in its only repository.
func wasPulled(t *testing.T, url, user string) bool {
	t.Helper()
	var page struct{ Repositories []struct{ Pulled string } }
	as(t, user).GetJSON(url+"/ui/", &page)
	require.Len(t, page.Repositories, 1)
	return page.Repositories[0].Pulled != ""
}

func TestPullsOfAScannerDoNotCount(t *testing.T) {
	t.Parallel()
	for user, counts := range map[string]bool{"scanner": false, "bob": true, "carol": true} {
		r := runWithScanner(t, "")
		pushImage(t, r.url, "alice", "shop/app", "1")
		as(t, user).Expect(http.StatusOK, "GET", r.url+"/v2/shop/app/manifests/1", nil)
		require.Equal(t, counts, wasPulled(t, r.url, "alice"), user)
	}
}

func TestScannerLogsInForPublicImagesAndIsMarked(t *testing.T) {
	t.Parallel()
	r := runWithScanner(t, "")
	pushImage(t, r.url, "alice", "shop/app", "1")
	pushImage(t, r.url, "alice", "public/app", "1")
	anonymous(t).Expect(http.StatusUnauthorized, "GET", r.url+"/v2/public/app/manifests/1", nil, scans.Header, "1")
	manifest := r.url + "/v2/shop/app/manifests/1"
	for _, user := range []string{"scanner", "carol", "bob"} {
		as(t, user).Expect(http.StatusOK, "GET", manifest, nil, scans.Header, "1")
	}
	requireScanners := func(want ...string) {
		t.Helper()
		var v web.PulledBy
		as(t, "root").GetJSON(r.url+"/ui/pulled/shop/app:1", &v)
		var got []string
		for _, p := range v.Pullers {
			if p.Scanner {
				got = append(got, p.User)
			}
		}
		require.Len(t, v.Pullers, 3)
		require.ElementsMatch(t, want, got)
	}
	requireScanners("scanner", "carol")
	as(t, "carol").Expect(http.StatusOK, "GET", manifest, nil)
	requireScanners("scanner")
}

func TestScannerHeaderWorksWithoutRules(t *testing.T) {
	t.Parallel()
	r := configFile{elliptics: oneGroup(t)}.start(t)
	d := pushPlatformImage(t, r.url, "", "app")
	anonymous(t).Expect(http.StatusOK, "GET", r.url+"/v2/app/manifests/1", nil, scans.Header, "1")
	require.False(t, wasPulled(t, r.url, ""))
	require.Equal(t, http.StatusOK, storeScan(t, r.url, "", "app", d))
	require.Equal(t, http.StatusForbidden, storeScan(t, r.url, "", "app", d, "Via", "1.1 proxy"), "without authentication, only local clients make changes")
}

// pushPlatformImage pushes an image with the tag "1", and returns its digest.
func pushPlatformImage(t *testing.T, url, user, repository string) string {
	t.Helper()
	config := registrytest.Config(fmt.Sprintf(`{"os":"linux","author":%q}`, repository))
	return clientAs(t, url, user).Push(repository, registrytest.NewManifest(config), "1").Digest.String()
}

// storeScan uploads a report with Log4Shell and with a package that is named after the repository.
func storeScan(t *testing.T, url, user, repository, d string, header ...string) int {
	t.Helper()
	body := fmt.Appendf(nil, `{"report": {"scanner": "s", "packages": [{"name": "log4j-core"}, {"name": "lib-%s"}],
		"findings": [{"id": "CVE-2021-44228", "severity": "critical", "package": "log4j-core", "fix": "2.15.0"}]}}`, repository)
	return as(t, user).Do("POST", url+"/ui/scans/"+repository+"@"+d, body, append(header, "Content-Type", "application/json")...).StatusCode
}

// For every user, adding repositories that the user may not pull changes no byte of any response.
func TestSearchAndFindingsRevealNothingHidden(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	t.Parallel()
	rules := strings.Replace(scanRules, "push: [alice]", "push: [alice], scan: [alice]", 1)
	r := configFile{elliptics: oneGroup(t), more: fmt.Sprintf(rules, passwords(t, "alice", "bob", "scanner", "root"))}.start(t)
	add := func(repository string) string {
		d := pushPlatformImage(t, r.url, "alice", repository)
		require.Equal(t, http.StatusOK, storeScan(t, r.url, "alice", repository, d))
		pushPlatformImage(t, r.url, "alice", repository+"-unscanned")
		return d
	}
	// Another registry reveals the digests that the hidden images will have.
	other := configFile{elliptics: oneGroup(t)}.start(t)
	paths := []string{"scans", "vulnerabilities", "search?q=critical", "search?q=app", "search?q=1", "search?q=log4j", "search?q=lib-", "search?q=CVE-2021-44228"}
	for _, name := range []string{"public/app", "shop/app", "secret/app"} {
		d := pushPlatformImage(t, other.url, "", name)
		paths = append(paths, "search?q="+name, "search?q=lib-"+name, "search?q="+d, "findings/"+name+":1", "findings/"+name+"@"+d,
			"image/"+name+":1", "repository/"+name, "compare?from=public/app:1&to="+name+":1")
	}
	relativeTimes := regexp.MustCompile(`just now|\d+ minutes? ago`)
	responses := func(user string) map[string]string {
		all := make(map[string]string)
		for _, path := range paths {
			for _, accept := range []string{"application/json", "text/html"} {
				resp := as(t, user).Do("GET", r.url+"/ui/"+path, nil, "Accept", accept)
				// The size of a repository is computed in the background.
				if strings.HasPrefix(path, "repository/") && resp.StatusCode == http.StatusOK {
					resp.Content = nil
				}
				if path == "scans" { // Each request changes the order for the next scanner.
					resp.Content = []byte(strings.Join(slices.Sorted(strings.Lines(resp.Text())), ""))
				}
				all[accept+" "+path] = resp.Status + relativeTimes.ReplaceAllString(resp.Text(), "")
			}
		}
		return all
	}
	add("public/app")
	before := map[string]map[string]string{"": responses(""), "root": responses("root")}
	shop := add("shop/app")
	before["bob"], before["scanner"] = responses("bob"), responses("scanner")
	secret := add("secret/app")
	for user, want := range before {
		require.Equal(t, want, responses(user), "user %q", user)
	}
	for user, hits := range map[string]int{"": 1, "root": 1, "bob": 2, "scanner": 2, "alice": 3} {
		got := responses(user)["application/json search?q=CVE-2021-44228"]
		require.Contains(t, got, fmt.Sprintf(`"hit_count": %d,`, hits), user)
		require.Contains(t, got, fmt.Sprintf(`"images": %d,`, 2*hits), user)
	}

	require.Contains(t, before["scanner"]["application/json scans"], "shop/app-unscanned")
	require.NotContains(t, before["bob"]["application/json scans"], "shop/")
	for _, user := range []string{"", "root", "bob"} {
		require.Equal(t, http.StatusForbidden, storeScan(t, r.url, user, "shop/app", shop), user)
	}
	require.Equal(t, http.StatusOK, storeScan(t, r.url, "scanner", "shop/app", shop))
	require.Equal(t, http.StatusForbidden, storeScan(t, r.url, "scanner", "secret/app", secret))
	require.Equal(t, http.StatusForbidden, storeScan(t, r.url, "scanner", "secret/none", secret))
}

func TestNewCriticalFindingSendsOneEvent(t *testing.T) {
	t.Parallel()
	receiver, received := newReceiver(t)
	r := runWithScanner(t, fmt.Sprintf(`notifications:
  endpoints:
    - {name: a, url: %[1]q, ignore: {actions: [push]}}
    - {name: b, url: %[1]q, ignore: {actions: [push]}, format: cloudevents}
    - {name: c, url: %[1]q, ignore: {actions: [push, vulnerability]}}`, receiver.url))
	d := pushPlatformImage(t, r.url, "alice", "shop/app")
	for range 2 {
		require.Equal(t, http.StatusOK, storeScan(t, r.url, "scanner", "shop/app", d))
	}
	r.stop()
	list := received()
	require.Len(t, list, 2)
	got := []string{list[0].body, list[1].body}
	slices.Sort(got)
	require.Contains(t, got[0], `"action":"vulnerability"`)
	require.Contains(t, got[1], `"type":"elliptics-registry.image.vulnerability"`)
	for _, body := range got {
		require.Contains(t, body, d)
		require.Contains(t, body, `"findings":[{"id":"CVE-2021-44228","severity":"critical","package":"log4j-core","fix":"2.15.0"}]`)
	}
}
