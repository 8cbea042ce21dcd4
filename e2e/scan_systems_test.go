//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// The real scanners say what they have covered, and only Trivy's "unsupported" refuses a pull.
func TestScanSaysWhatItHasCovered(t *testing.T) {
	t.Parallel()
	const (
		release = "etc/os-release"
		dpkg    = "var/lib/dpkg/status"
		deb     = "Package: xz-utils\nStatus: install ok installed\nArchitecture: arm64\nVersion: 5.6.0-0.2\n\n"
		apkDB   = "lib/apk/db/installed"
		apk     = "P:zlib\nV:1.3-r0\nA:aarch64\n\n"
	)
	cases := []struct {
		name         string
		files        []string
		grype, trivy string // how the command's line ends; Grype is slow, and skips some cases
		isRefused    bool   // after Trivy's scan
	}{
		{
			name: "covered", files: []string{release, "ID=wolfi\nVERSION_ID=20230201\n", apkDB, apk},
			grype: "no findings (wolfi 20230201)", trivy: "no findings (wolfi 20230201)",
		},
		{
			name: "ended", files: []string{release, "ID=debian\nVERSION_ID=9\n", "etc/debian_version", "9.13\n", dpkg, deb},
			grype: "no findings (debian 9 gets no more fixes)", trivy: "no findings (debian 9.13 gets no more fixes)",
		},
		{
			name: "unknown", files: []string{release, "ID=homemade\nVERSION_ID=1\n", dpkg, deb},
			grype: "1 package (homemade 1 not checked)", trivy: "1 package (homemade 1 unsupported, not checked)", isRefused: true,
		},
		{
			name: "fedora", files: []string{release, "ID=fedora\nVERSION_ID=43\n"},
			grype: "no findings (fedora 43)", trivy: "1 package (fedora 43 unsupported, not checked)", isRefused: true,
		},
		{
			name: "kali", files: []string{release, "ID=kali\nID_LIKE=debian\nVERSION_ID=2024.1\n", "etc/debian_version", "kali-rolling\n", dpkg, deb},
			grype: "no findings (kali 2024.1)", trivy: "no findings (debian kali-rolling)",
		},
		{name: "arch", files: []string{"usr/lib/os-release", "ID=arch\n"}, trivy: "no findings (arch)"},
		{name: "busybox", files: []string{"bin/busybox", "BusyBox v1.36.1"}, trivy: "no findings"},
		{
			name: "distroless", files: []string{release, "ID=debian\nVERSION_ID=13\n", "etc/debian_version", "13.1\n", dpkg + ".d/xz-utils", deb},
			trivy: "no findings (debian 13.1)",
		},
		{
			name: "edge", files: []string{release, "ID=alpine\nVERSION_ID=3.99.0_alpha20270101\n", "etc/alpine-release", "3.99.0_alpha20270101\n", apkDB, apk},
			trivy: "no findings (alpine 3.99.0_alpha20270101)",
		},
		{
			name: "rocky", files: []string{release, "ID=rocky\nVERSION_ID=9.6\n"},
			trivy: "no findings (rocky 9.6)",
		},
	}
	for name, installDatabase := range scannerDatabases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			config := filepath.Join(dir, "config.yml")
			filetest.Write(t, config, fmt.Sprintf(scanConfig, filepath.Join(dir, "data"))+
				`  pull: [{name: gate, repositories: ["**"], severity: critical, grace: 0, mode: enforce}]`)
			s := newScanSite(t, serve(t, "--config", config), config)
			env := append(installDatabase(t, filepath.Join(dir, "database")), "TRIVY_QUIET=true")
			scan := func() string {
				return must(t, env, "elliptics-registry", "scan", s.url(""), "--with", offlineScanner(t, name), "--token-file", s.tokenFiles["scanner"])
			}
			s.push("shop/app", "absent", npmLayer(t, "lodash", "4.17.21"))
			require.Contains(t, scan(), ": 1 package, no findings\n")

			digests := make(map[string]digest.Digest)
			for _, c := range cases {
				if name == "trivy" || c.grype != "" {
					digests[c.name] = s.push("shop/app", c.name, npmLayer(t, "lodash", "4.17.21", c.files...)).Digest
				}
			}
			out := scan()
			for _, c := range cases {
				d, isPushed := digests[c.name]
				if !isPushed {
					continue
				}
				want, status := c.grype, http.StatusOK
				if name == "trivy" {
					want = c.trivy
					if c.isRefused {
						status = http.StatusForbidden
					}
				}
				assert.Regexp(t, d.Encoded()[:12]+`: .*\Q`+want+`\E\n`, out, c.name)
				s.ci().Expect(status, http.MethodGet, "/v2/shop/app/manifests/"+c.name, nil)
			}

			if name == "trivy" { // A setting that leaves system packages out refuses nothing.
				env = append(env, "TRIVY_PKG_TYPES=library")
				s.push("shop/app", "setting", npmLayer(t, "lodash", "4.17.21", release, "ID=rocky\nVERSION_ID=10\n"))
				require.Contains(t, scan(), ": 1 package (rocky 10 not checked)\n")
				s.ci().Expect(http.StatusOK, http.MethodGet, "/v2/shop/app/manifests/setting", nil)
			}
		})
	}
}
