//go:build e2e

package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// TestBasesOfRealBuilds checks a short history, in which Buildah and Docker build on each other's
// images.
func TestBasesOfRealBuilds(t *testing.T) {
	t.Parallel()
	p := serve(t, "--data", t.TempDir())
	store, docker := containersStore(t), startDocker(t)
	dir := t.TempDir()
	write := func(name, content string) { filetest.Write(t, filepath.Join(dir, name), content) }
	for _, name := range []string{"os", "python", "libraries", "code", "settings"} {
		write(name, name)
	}
	dockerfile := func(lines []string) {
		write("Dockerfile", strings.ReplaceAll(strings.Join(lines, "\n"), "HOST", p.addr))
	}
	withBuildah := func(image string, flags []string, lines ...string) {
		dockerfile(lines)
		build := append([]string{"build", "--layers", "--isolation", "chroot", "--tls-verify=false", "-t", p.addr + "/" + image}, flags...)
		must(t, nil, "buildah", append(append(store, build...), dir)...)
		must(t, nil, "buildah", append(store, "push", "--tls-verify=false", p.addr+"/"+image)...)
	}
	withDocker := func(image string, lines ...string) {
		dockerfile(lines)
		must(t, docker, "docker", "build", "-t", p.addr+"/"+image, dir)
		must(t, docker, "docker", "push", p.addr+"/"+image)
	}
	client := registrytest.New(t, "")
	builtOn := func(image string) (rows []string) {
		page := registrytest.Decode[struct {
			Images []struct {
				Repository, Tag string
				Base            struct{ Repository string }
			}
		}](t, client.Expect(http.StatusOK, http.MethodGet, p.url("/ui/derived/"+image), nil).Content)
		for _, row := range page.Images {
			rows = append(rows, row.Repository+":"+row.Tag+" on "+row.Base.Repository)
		}
		return rows
	}
	basesOf := func(image string) string {
		builtOn(image) // This page waits for the search index.
		page := registrytest.Decode[struct {
			Bases []struct {
				Repository string
				LostTag    string `json:"lost_tag"`
				Copies     []struct{}
			}
		}](t, client.Expect(http.StatusOK, http.MethodGet, p.url("/ui/image/"+image), nil).Content)
		var rows []string
		for _, b := range page.Bases {
			rows = append(rows, fmt.Sprintf("%s (%d copies, lost %q)", b.Repository, len(b.Copies), b.LostTag))
		}
		return strings.Join(rows, ", ")
	}
	releaseOS := func() {
		withBuildah("staging/os:1", nil, "FROM scratch", "COPY os /os", `CMD ["/os"]`)
		must(t, nil, "buildah", append(store, "push", "--tls-verify=false", p.addr+"/staging/os:1", p.addr+"/base/os:1")...)
	}

	releaseOS()
	first := strings.TrimSpace(must(t, nil, "crane", "digest", p.addr+"/base/os:1"))
	withDocker("base/python:3", "FROM HOST/base/os:1", "ENV LANG=C", "COPY python /python")
	withBuildah("shop/api:1", []string{"--cache-to", p.addr + "/shop/api/cache"}, "FROM HOST/base/python:3", "COPY libraries /libraries", "COPY code /code")
	require.NotEmpty(t, must(t, nil, "crane", "ls", p.addr+"/shop/api/cache"))
	withDocker("shop/web:latest", "FROM HOST/base/python:3", "COPY code /web")
	withDocker("shop/web:latest", "FROM HOST/base/python:3", "COPY code /web", "COPY settings /settings")
	withBuildah("shop/cart:latest", nil, "FROM HOST/base/os:1", "COPY code /cart")
	withBuildah("shop/cart:latest", nil, "FROM HOST/base/os:1", "COPY code /cart", "COPY settings /settings")
	withBuildah("tools/backup:1", nil, "FROM HOST/base/os:1", "ENV JOB=backup")
	withDocker("tools/report:1", "FROM HOST/base/os:1", "ENV JOB=report", "USER 7")

	check := func(os string) {
		t.Helper()
		for _, image := range []string{"base/python:3", "shop/cart:latest", "tools/backup:1", "tools/report:1"} {
			require.Equal(t, os, basesOf(image), image)
		}
		for _, image := range []string{"shop/api:1", "shop/web:latest"} {
			require.Equal(t, `base/python (1 copies, lost ""), `+os, basesOf(image), image)
		}
		require.Equal(t, []string{
			"base/python:3 on base/os", "shop/api:1 on base/python", "shop/cart:latest on base/os", "shop/web:latest on base/python",
			"tools/backup:1 on base/os", "tools/report:1 on base/os",
		}, builtOn("base/os@"+first))
		require.Empty(t, builtOn("tools/backup:1"))
	}
	check(`staging/os (2 copies, lost "")`)
	write("os", "patched")
	releaseOS()
	check(`staging/os (2 copies, lost "1")`)
	require.Empty(t, builtOn("base/os:1"))
}
