//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// severityPolicy refuses critical findings at once, and requires signatures in prod/**. Clients
// other than robots are anonymous.
const severityPolicy = `
policy:
  access: [{name: all, repositories: ["**", "registry.example.com/shop/**"], pull: [anonymous], push: ["robot:ci"], scan: ["robot:scanner"]}]
  pull:
    - {name: scanned, repositories: ["**/shop/*"], severity: critical, grace: 0, mode: enforce, exempt: ["robot:ci"]}
    - {name: cached, repositories: ["registry.example.com/**"], severity: critical, grace: 0, mode: report, exempt: ["robot:ci"]}
    - {name: signed, repositories: ["prod/**"], signers: [release], mode: enforce, exempt: ["robot:ci"]}
`

// Findings of the real Grype decide pulls on every machine of a cluster. A follower and a mirror
// need scans of their own, and a mirror only reports.
func TestSeverityRule(t *testing.T) {
	t.Parallel()
	signer := signaturetest.NewSigner(t)
	configure := func(storage, more string) (path string) {
		text := fmt.Sprintf("version: 0.1\nstorage: {elliptics: {embedded: %s, %s}}\nsignatures: [{name: release, file: %s}]\n", t.TempDir(), storage, signer.KeyFile)
		return filetest.Temp(t, "config.yml", text+more+severityPolicy)
	}
	secret := filetest.Temp(t, "secret", must(t, nil, "elliptics-registry", "cluster", "secret"))
	names := []string{"127.0.0.1:" + freePort(t), "127.0.0.1:" + freePort(t), "127.0.0.1:" + freePort(t)}
	var machines []*process
	var config string
	for _, name := range names {
		config = configure(fmt.Sprintf("cluster: [%s], secret: %s, clusterlisten: %q", strings.Join(names, " "), secret, name), "")
		machines = append(machines, begin(t, registryLine, exec.Command(program(t, "elliptics-registry"), "serve", "--config", config, "--listen", "127.0.0.1:"+freePort(t))))
	}
	for _, m := range machines {
		require.NoError(t, m.await())
	}
	require.Eventually(t, func() bool {
		_, err := command(t, nil, "elliptics-registry", "cluster", "status", "--config", config)
		return err == nil
	}, time.Minute, 200*time.Millisecond)
	cluster := newScanSite(t, machines[0], config)

	env := scannerDatabases["grype"](t, t.TempDir())
	scan := func(s *scanSite) string {
		return must(t, env, "elliptics-registry", "scan", s.url(""), "--with", offlineScanner(t, "grype"), "--token-file", s.tokenFiles["scanner"])
	}
	requireStatus := func(p *process, reference string, want int, text string) {
		t.Helper()
		status, body := getAnonymously(t, p, "/v2/"+strings.Replace(reference, ":", "/manifests/", 1))
		require.Equal(t, want, status, body)
		require.Contains(t, body, text)
	}
	requireHit := func(p *process, d digest.Digest) {
		t.Helper()
		require.Contains(t, must(t, nil, "elliptics-registry", "search", p.url(""), "CVE-2019-10744"), d.Encoded()[:12])
	}
	const refused = "it has fixable vulnerabilities of severity critical or higher: CVE-2019-10744"

	vulnerable := cluster.push("shop/app", "1", npmLayer(t, "lodash", "4.17.4")).Digest
	requireStatus(machines[1], "shop/app:1", http.StatusServiceUnavailable, "it has not been scanned yet")
	require.Contains(t, must(t, nil, "elliptics-registry", "search", machines[2].url(""), "CVE-2019-10744"), "Nothing matches")
	scan(cluster)
	cluster.push("shop/app", "2", npmLayer(t, "lodash", "4.17.21"))
	for _, m := range machines {
		requireStatus(m, "shop/app:1", http.StatusForbidden, refused)
		// Without the header, the pull would wait for the scanner, which has just been active.
		unscanned := m.api(t).Via(new(auth.Client)).Expect(http.StatusServiceUnavailable, "GET", "/v2/shop/app/manifests/2", nil, scans.Header, "1")
		require.Contains(t, unscanned.Text(), "it has not been scanned yet")
		requireHit(m, vulnerable)
	}
	store := containersStore(t)
	_, err := command(t, nil, "podman", append(store, "pull", "--tls-verify=false", machines[1].addr+"/shop/app:1")...)
	require.ErrorContains(t, err, refused)
	containerd := startContainerd(t)
	_, err = command(t, nil, "ctr", append(containerd, "images", "pull", "--plain-http", "--snapshotter", "native", machines[1].addr+"/shop/app:1")...)
	require.ErrorContains(t, err, "403")

	// A signature counts at once, even on the machines that have just refused the image.
	image := cluster.push("prod/app", "1", npmLayer(t, "left-pad", "1.0.0"))
	cluster.ci().Expect(http.StatusOK, "GET", "/v2/prod/app/manifests/1", nil)
	for _, m := range machines {
		requireStatus(m, "prod/app:1", http.StatusForbidden, refusal)
	}
	const bundle = string(signaturetest.Bundle)
	signature := registrytest.Referrer(image, bundle, registrytest.NewBlob(bundle, signer.Bundle(image.Descriptor)))
	cluster.ci().Push("prod/app", signature, "signature")
	for _, m := range slices.Backward(machines) {
		requireStatus(m, "prod/app:1", http.StatusOK, "")
	}

	machines[0].kill()
	cluster.process = machines[1]
	require.Eventually(t, func() bool {
		status, _ := getAnonymously(t, machines[1], "/v2/shop/app/manifests/1")
		return status == http.StatusForbidden
	}, time.Minute, 200*time.Millisecond)
	require.Contains(t, scan(cluster), "no findings")
	requireStatus(machines[2], "shop/app:2", http.StatusOK, "")
	requireStatus(machines[2], "shop/app:1", http.StatusForbidden, refused)

	token := filetest.Read(t, cluster.tokenFiles["ci"])
	upstream := fmt.Sprintf("url: %q, username: robot, password: %s", machines[2].url(""), token)

	config = configure("", "follow: [{name: hq, check: 1s, "+upstream+"}]")
	follower := newScanSite(t, serve(t, "--config", config), config)
	require.Eventually(t, func() bool {
		_, body := getAnonymously(t, follower.process, "/v2/shop/app/manifests/1")
		return strings.Contains(body, "it has not been scanned yet") // Results are not copied.
	}, time.Minute, 200*time.Millisecond)
	scan(follower)
	requireStatus(follower.process, "shop/app:1", http.StatusForbidden, refused)
	requireHit(follower.process, vulnerable)

	config = configure("", "mirror: {registries: [{name: registry.example.com, private: ['shop/**'], "+upstream+"}]}")
	mirror := newScanSite(t, serve(t, "--config", config), config)
	requireStatus(mirror.process, "registry.example.com/shop/app:1", http.StatusOK, "")
	require.Contains(t, scan(mirror), "1 critical")
	requireStatus(mirror.process, "registry.example.com/shop/app:1", http.StatusOK, "")
	requireLog(t, mirror.process, refused)
	requireHit(mirror.process, vulnerable)

	// Without a quorum, another machine might have a newer result.
	machines[1].kill()
	status, body := getAnonymously(t, machines[2], "/v2/shop/app/manifests/"+string(vulnerable))
	require.Equal(t, http.StatusServiceUnavailable, status, body)
}
