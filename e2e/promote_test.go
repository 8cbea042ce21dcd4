//go:build e2e

package e2e

import (
	"bufio"
	"flag"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// Each new image costs a run of Grype, so by default most promotions return to an earlier image.
var promotedImages = flag.Int("promote.images", 2, "the number of different images in the promotions of TestPromotionKeepsTheTagServed")

const promotions = 20

const promotionConfig = `version: 0.1
storage: {elliptics: {embedded: %s, %s}}
signatures: [{name: release, file: %s}]
policy:
  access:
    - {name: all, repositories: ["**"], pull: [anonymous], push: ["robot:ci"]}
    - {name: scanner, repositories: ["prod/**"], scan: ["robot:scanner"]}
  pull: [{name: production, repositories: ["prod/**"], signers: [release], severity: critical, grace: 0, mode: enforce, exempt: ["robot:ci"]}]
`

// No pull of a production tag fails while "copy --wait" promotes images that the real Grype has yet
// to scan, or images that the rule refuses.
func TestPromotionKeepsTheTagServed(t *testing.T) {
	t.Parallel()
	env := scannerDatabases["grype"](t, t.TempDir())
	for name, size := range map[string]int{"server": 1, "cluster": 3} {
		t.Run(name, func(t *testing.T) {
			s := startPromotionSite(t, size, env)
			first := s.sign("prod/app", s.push("prod/app", "stable", npmLayer(t, "left-pad", "1.0.0")))
			s.scan()
			stopPulling := s.pullContinuously(first)

			var last registrytest.Manifest
			waits := 0
			for i := range promotions {
				n := i % *promotedImages
				last = registrytest.ImageFor("amd64", registrytest.Layer(npmLayer(t, "left-pad", fmt.Sprint("1.1.", n))))
				if n%2 == 1 { // The index shares a platform with the first image.
					last = registrytest.Index(last, first)
				}
				s.sign("staging/app", s.ci().Push("staging/app", last, "stable"))
				s.served.Store(last.Digest, last)
				out, status := s.promote()
				require.Zero(t, status, out)
				s.requireServed(last)
				waits += strings.Count(out, "waiting, because")
			}
			require.Equal(t, min(*promotedImages, promotions), waits, "each new image waits for its scan")

			s.sign("staging/app", s.push("staging/app", "stable", npmLayer(t, "lodash", "4.17.4")))
			out, status := s.promote()
			require.Equal(t, 1, status, out)
			require.Contains(t, out, "CVE-2019-10744")
			s.push("staging/app", "stable", npmLayer(t, "left-pad", "2.0.0"))
			out, status = s.promote()
			require.Equal(t, 1, status, out)
			require.Contains(t, out, "not signed by release")
			s.requireServed(last)
			t.Logf("%d pulls during %d promotions, of which %d waited", stopPulling(), promotions, waits)
		})
	}
}

// promotionSite is a server or a cluster. Its scanSite is the first machine.
type promotionSite struct {
	*scanSite
	machines   []*process
	signer     *signaturetest.Signer
	scannerEnv []string
	served     sync.Map // the images that the production tag may have, by digest
}

func startPromotionSite(t *testing.T, size int, scannerEnv []string) *promotionSite {
	s := &promotionSite{signer: signaturetest.NewSigner(t), scannerEnv: scannerEnv}
	secret := filetest.Temp(t, "secret", must(t, nil, "elliptics-registry", "cluster", "secret"))
	var names []string
	for range size {
		names = append(names, "127.0.0.1:"+freePort(t))
	}
	var config string
	for _, name := range names {
		cluster := ""
		if size > 1 {
			cluster = fmt.Sprintf("cluster: [%s], secret: %s, clusterlisten: %q", strings.Join(names, " "), secret, name)
		}
		config = filetest.Temp(t, "config.yml", fmt.Sprintf(promotionConfig, t.TempDir(), cluster, s.signer.KeyFile))
		s.machines = append(s.machines, begin(t, registryLine, exec.Command(program(t, "elliptics-registry"), "serve", "--config", config, "--listen", "127.0.0.1:"+freePort(t))))
	}
	for _, m := range s.machines {
		require.NoError(t, m.await())
	}
	if size > 1 {
		require.Eventually(t, func() bool {
			_, err := command(t, nil, "elliptics-registry", "cluster", "status", "--config", config)
			return err == nil
		}, time.Minute, 200*time.Millisecond)
	}
	s.scanSite = newScanSite(t, s.machines[0], config)
	return s
}

func (s *promotionSite) sign(repository string, image registrytest.Manifest) registrytest.Manifest {
	const bundle = string(signaturetest.Bundle)
	s.ci().Push(repository, registrytest.Referrer(image, bundle, registrytest.NewBlob(bundle, s.signer.Bundle(image.Descriptor))))
	return image
}

// scan stores its results through the last machine.
func (s *promotionSite) scan() {
	url := s.machines[len(s.machines)-1].url("")
	must(s.t, s.scannerEnv, "elliptics-registry", "scan", url, "--with", offlineScanner(s.t, "grype"), "--token-file", s.tokenFiles["scanner"])
}

// promote runs "copy --wait", and scans once the command says that it waits.
func (s *promotionSite) promote() (output string, status int) {
	t := s.t
	cmd := exec.CommandContext(t.Context(), program(t, "elliptics-registry"),
		"copy", s.url(""), "staging/app:stable", "prod/app", "--wait", "5m", "--token-file", s.tokenFiles["ci"])
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	cmd.Stderr = cmd.Stdout
	require.NoError(t, cmd.Start())
	for lines := bufio.NewScanner(out); lines.Scan(); {
		output += lines.Text() + "\n"
		if strings.HasPrefix(lines.Text(), "waiting, because") {
			s.scan()
		}
	}
	_ = cmd.Wait() // The status describes the error.
	return output, cmd.ProcessState.ExitCode()
}

func (s *promotionSite) requireServed(image registrytest.Manifest) {
	for _, m := range s.machines {
		m.api(s.t).Pull("prod/app", "stable", image)
	}
}

// pullContinuously pulls the production tag with all platforms and layers, from each machine in
// turn, without a login and without retries. The result stops it, and returns the number of pulls.
func (s *promotionSite) pullContinuously(first registrytest.Manifest) (stop func() int) {
	t := s.t
	s.served.Store(first.Digest, first)
	stopping, count := make(chan struct{}), make(chan int, 1)
	pull := func(c registrytest.Client) bool {
		response := c.Do(http.MethodGet, "/v2/prod/app/manifests/stable", nil)
		image, isKnown := s.served.Load(digest.FromBytes(response.Content))
		if !assert.True(t, isKnown, "%d %s", response.StatusCode, response.Content) {
			return false
		}
		return assert.NoError(t, c.TryPull("prod/app", string(digest.FromBytes(response.Content)), image.(registrytest.Manifest)))
	}
	go func() {
		n := 0
		defer func() { count <- n }()
		for ; pull(s.machines[n%len(s.machines)].api(t)); n++ {
			select {
			case <-stopping:
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	}()
	stop = sync.OnceValue(func() int {
		close(stopping)
		return <-count
	})
	t.Cleanup(func() { stop() })
	return stop
}
