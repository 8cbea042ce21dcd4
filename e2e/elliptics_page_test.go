//go:build e2e

package e2e

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// manualPage hands out the code blocks of a Markdown file in order.
type manualPage struct {
	t      *testing.T
	blocks [][]string // each holds the whole block, its language, and its text
}

var codeBlock = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$")

// readManualPage reads a file of the repository, and replaces text as strings.NewReplacer does, for
// example the addresses on the page with those of the test.
func readManualPage(t *testing.T, path string, oldnew ...string) *manualPage {
	text := filetest.Read(t, filepath.Join("..", path))
	return &manualPage{t, codeBlock.FindAllStringSubmatch(strings.NewReplacer(oldnew...).Replace(text), -1)}
}

// next returns the next block, which must be in the given language.
func (p *manualPage) next(language string) string {
	p.t.Helper()
	require.NotEmpty(p.t, p.blocks, "a block of %s is missing", language)
	block := p.blocks[0]
	p.blocks = p.blocks[1:]
	require.Equal(p.t, language, block[1], block[0])
	return block[2]
}

// skipTo skips code blocks until it reaches a block in the given language.
func (p *manualPage) skipTo(language string) {
	for len(p.blocks) > 0 && p.blocks[0][1] != language {
		p.blocks = p.blocks[1:]
	}
}

// save writes the next block to a file.
func (p *manualPage) save(language, path string) {
	p.t.Helper()
	require.NoError(p.t, os.MkdirAll(filepath.Dir(path), 0o700))
	filetest.Write(p.t, path, p.next(language))
}

// run runs the commands of the next code block in dir. If the block shows output, the commands must
// print that output. A command that ends with & keeps running until the test ends. For such a
// command, the method waits until a line of output matches readyPattern.
func (p *manualPage) run(dir string, env []string, readyPattern *regexp.Regexp) blockResult {
	p.t.Helper()
	var got blockResult
	var want string
	for line := range strings.Lines(p.next("console")) {
		script, isCommand := strings.CutPrefix(line, "$ ")
		if !isCommand {
			want += line
			continue
		}
		script, inBackground := strings.CutSuffix(script, " &\n")
		if inBackground {
			script = "exec env " + script
		}
		cmd := exec.Command("sh", "-c", script)
		cmd.Dir = dir
		cmd.Env = append(append(os.Environ(), env...), "PATH="+bin+":"+os.Getenv("PATH"))
		if inBackground {
			started, err := launch(p.t, readyPattern, cmd)
			require.NoError(p.t, err)
			got.processes = append(got.processes, started)
			continue
		}
		out, err := cmd.CombinedOutput()
		require.NoError(p.t, err, "%s%s", line, out)
		got.output += string(out)
	}
	if want != "" {
		require.Equal(p.t, want, got.output)
	}
	return got
}

// blockResult is the result of manualPage.run.
type blockResult struct {
	output    string     // of the commands that have ended
	processes []*process // the commands that keep running
}

// moduleBesideClone returns an empty directory next to a link to this repository.
func moduleBesideClone(t *testing.T) string {
	clone, err := filepath.Abs("..")
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.Symlink(clone, filepath.Join(dir, "elliptics-registry")))
	return filepath.Join(dir, "module")
}

// Every file and command of docs/elliptics/driver.md works as printed, with other ports. The
// exception is ioserv.json, which is only parsed, because no Linux distribution has a package for
// dnet_ioserv.
func TestEllipticsPage(t *testing.T) {
	t.Parallel()
	var replace []string
	ports := make(map[string]string)
	for _, printed := range []string{":1025", ":1026", ":1027", ":5000"} {
		ports[printed] = ":" + freePort(t)
		replace = append(replace, printed, ports[printed])
	}
	page := readManualPage(t, "docs/elliptics/driver.md", replace...)
	dir := t.TempDir()
	docker := startDocker(t)
	helloImage(t, docker, "my-image", 8<<20)
	pushAndPull := func(registry string) {
		t.Helper()
		image := registry + "/my-image"
		must(t, docker, "docker", "tag", "my-image", image)
		must(t, docker, "docker", "push", image)
		// Pull with skopeo, because Docker would not download layers that it already has.
		must(t, nil, "skopeo", "copy", "--src-tls-verify=false", "docker://"+image, "dir:"+t.TempDir())
	}

	page.run(dir, nil, nodeLine)
	page.save("yaml", filepath.Join(dir, "old.yml"))
	page.run(dir, nil, registryLine)
	page.run(dir, docker, nil)
	pushAndPull("localhost" + ports[":5000"])
	require.Contains(t, filetest.Read(t, filepath.Join(dir, "elliptics.log")), "connected to an elliptics node")
	page.run(dir, nil, nil) // convert-config

	module := moduleBesideClone(t)
	page.save("go", filepath.Join(module, "main.go"))
	page.run(module, nil, nil) // go mod
	page.run(module, nil, nil) // go run

	ioserv, err := os.ReadFile("../examples/ioserv/ioserv.json")
	require.NoError(t, err)
	require.True(t, json.Valid(ioserv))
	require.Empty(t, page.blocks, "the page has blocks that this test does not run")
}

// Every file and command of docs/elliptics/distribution.md works as printed, with other ports, from
// the first push until the image's chunks have left the nodes.
func TestDistributionPage(t *testing.T) {
	t.Parallel()
	replace := []string{":5001", ":" + freePort(t), ":5002", ":" + freePort(t), "image.tar", imageTar(t)}
	for i, printed := range []string{"127.0.0.1:1025", "127.0.0.1:1026", "127.0.0.1:1027"} {
		n := runNode(t, "--group", strconv.Itoa(i+1), "--data", t.TempDir(), "--listen", "127.0.0.1:0")
		replace = append(replace, printed, strings.TrimSuffix(n.addr, ":2"))
	}
	page := readManualPage(t, "docs/elliptics/distribution.md", replace...)
	module := moduleBesideClone(t)
	page.save("go", filepath.Join(module, "main.go"))
	page.run(module, nil, nil) // go build
	page.save("yaml", filepath.Join(module, "distribution.yml"))
	registry := page.run(module, nil, regexp.MustCompile(`listening on ([\d.:]+)`)).processes[0]
	page.run(module, nil, nil) // skopeo copy
	must(t, nil, "skopeo", "copy", "--src-tls-verify=false", "docker://"+registry.addr+"/my-image:1", "dir:"+t.TempDir())
	page.run(module, nil, nil) // skopeo delete
	require.Contains(t, page.run(module, nil, nil).output, "\nmarked 0 manifests, 3 blobs")
	require.NotContains(t, page.next("text"), "--yes", "the line for cron")
	registry.stop()

	require.Contains(t, page.run(module, nil, nil).output, "0 blobs marked, 3 blobs and 0 manifests eligible for deletion")
	require.Contains(t, page.run(module, nil, nil).output, "removed 2 chunks")
	require.Equal(t, 2, strings.Count(page.run(module, nil, nil).output, "nothing found"), "fsck and scrub")
	require.Empty(t, page.blocks, "the page has blocks that this test does not run")
}

// The README's configuration stores images in all three groups.
func TestEllipticsInReadme(t *testing.T) {
	t.Parallel()
	var nodes []*process
	var replace []string
	for _, group := range []string{"1", "2", "3"} {
		n := runNode(t, "--group", group, "--data", t.TempDir(), "--listen", "127.0.0.1:0")
		nodes, replace = append(nodes, n), append(replace, "db"+group+":1025:2", n.addr)
	}
	readme := readManualPage(t, "README.md", replace...)
	config := filepath.Join(t.TempDir(), "old.yml")
	readme.skipTo("yaml")
	readme.save("yaml", config)
	registry := serve(t, "--config", config)
	image := "docker://" + registry.addr + "/my-image"
	must(t, nil, "skopeo", "copy", "--dest-tls-verify=false", "docker-archive:"+imageTar(t), image)
	nodes[0].kill()
	must(t, nil, "skopeo", "copy", "--src-tls-verify=false", image, "dir:"+t.TempDir())
}
