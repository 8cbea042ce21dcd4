package main

import (
	"bytes"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/memory"
)

func TestMain(m *testing.M) {
	serveMemory()
	runNodes()
	os.Exit(m.Run())
}

var tiny = load.Scale{
	Size: 3 << 20, Chunk: 1 << 20, Range: 300_000, Layer: 2000, Resumed: 2 << 20,
	Images: 4, Tags: 20, Listed: 20, Repositories: 10, Page: 7, Heads: 20, Deletes: 5, Resumes: 2, Mounts: 20,
	// The kernel counts a write only after the client may have received it. With two requests, at
	// least the first response has been counted when a row ends.
	Walks: 2,
}

// All rows run on two in-memory registries in separate processes.
func TestComparison(t *testing.T) {
	first, err := inMemory()
	require.NoError(t, err)
	second := first
	first.name, second.name = "elliptics", "filesystem"
	dir := t.TempDir()
	c := comparison{kinds: []kind{first, second}, rows: load.Rows, scale: tiny, rounds: 2, dir: dir, say: t.Logf}
	all, err := c.run(t.Context())
	require.NoError(t, err)
	require.Len(t, all, 2*len(load.Rows))
	for _, m := range all {
		require.Len(t, m.Samples, 2)
		for _, s := range m.Samples {
			require.Empty(t, s.Error+s.Failure, m.Row)
			require.Positive(t, s.Rate)
			require.Greater(t, s.Peak, int64(1<<20), "a process takes some memory")
			require.Positive(t, s.Written)
		}
	}
	var out bytes.Buffer
	newTable([]string{"elliptics", "filesystem"}, "filesystem", c.rows, all).print(&out)
	text := out.String()
	require.Contains(t, text, "elliptics ÷ filesystem")
	require.Contains(t, text, "bytes reached the client's sockets")
	require.NotContains(t, text, "fails")
	left, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, left, "stores are removed")
}

func TestDocumentedCommandsParse(t *testing.T) {
	invocation := regexp.MustCompile("benchmarks/http run \\. ([^`\n]+)")
	documented := map[string]bool{}
	for _, page := range []string{"docs/reference/performance.md", "docs/testing.md", "Makefile"} {
		text, err := os.ReadFile("../../" + page)
		require.NoError(t, err)
		joined := strings.NewReplacer("\\\n", "", "abspath ", "").Replace(string(text))
		for _, match := range invocation.FindAllStringSubmatch(joined, -1) {
			cmd, _, err := parse(strings.Fields(match[1]))
			require.NoError(t, err, match[0])
			documented[cmd.name] = true
		}
	}
	require.Len(t, documented, len(commands), "document each command, or remove it")
}

func TestStartFailureNamesTheCause(t *testing.T) {
	_, err := ours("elliptics", "/bin/false", 1).start(t.Context(), setup{dir: t.TempDir()})
	require.ErrorContains(t, err, "/bin/false")
	_, err = ours("elliptics", filepath.Join(t.TempDir(), "none"), 3).start(t.Context(), setup{dir: t.TempDir()})
	require.ErrorContains(t, err, "no such file")
	_, err = zot("/bin/false").start(t.Context(), setup{dir: t.TempDir()})
	require.ErrorContains(t, err, "/bin/false serve ")
}

// For a registry given by URL, the resource usage is unknown.
func TestRunningRegistry(t *testing.T) {
	s := httptest.NewServer(memory.New())
	t.Cleanup(s.Close)
	var u others
	require.Error(t, u.Set("no address"))
	require.NoError(t, u.Set("other="+s.URL))
	rows, err := selectRows("^tags$")
	require.NoError(t, err)
	all, err := (&comparison{kinds: u, rows: rows, scale: tiny, rounds: 1, dir: t.TempDir(), say: t.Logf}).run(t.Context())
	require.NoError(t, err)
	require.Zero(t, all[0].Samples[0].Peak)
	require.Equal(t, 20.0, all[0].Samples[0].Ops)
}

func TestTable(t *testing.T) {
	at := func(rate, cpu float64, peak int64) sample {
		return sample{Result: load.Result{Rate: rate, Ops: 10}, CPU: cpu, Peak: peak << 20}
	}
	partly := at(40, 0.2, 50)
	partly.Failed, partly.Failure = 2, "PUT /v2/: HTTP 500: {\n}"
	rows := []load.Row{{Key: "a", Title: "first", Unit: "x/s"}, {Key: "b", Title: "second", Unit: "x/s"}}
	var out bytes.Buffer
	newTable([]string{"elliptics", "filesystem", ceiling}, "filesystem", rows, []measurement{
		{"a", "elliptics", []sample{at(300, 0.1, 90), at(100, 0.3, 70), at(200, 0.2, 80)}},
		{"a", "filesystem", []sample{at(100, 0.1, 20)}},
		{"a", ceiling, []sample{at(1000, 0.01, 5)}},
		{"b", "elliptics", []sample{partly}},
		{"b", "filesystem", []sample{{Error: "HTTP 400"}}},
	}).print(&out)
	lines := strings.Split(out.String(), "\n")
	require.Equal(t, "|  | elliptics | filesystem | memory | elliptics ÷ filesystem | elliptics, CPU ms | filesystem, CPU ms | memory, CPU ms | "+
		"CPU elliptics ÷ filesystem | elliptics, MiB | filesystem, MiB | memory, MiB |", lines[0])
	require.Equal(t, "| first, x/s | 200 (100–300) | 100 | 1000 | 2.00 | 20.0 | 10.0 | 1.00 | 2.00 | 80.0 | 20.0 | 5.00 |", lines[2])
	require.Equal(t, "| second, x/s | 40.0 [1] | fails [2] | – | – | 20.0 | – | – | – | 50.0 | – | – |", lines[3])
	require.Contains(t, out.String(), "[1] b, elliptics: 2 of 12 failed, such as PUT /v2/: HTTP 500: { }")
	require.Contains(t, out.String(), "[2] b, filesystem: HTTP 400")
}

func TestFlags(t *testing.T) {
	var size byteSize
	require.NoError(t, size.Set("16MiB"))
	require.Equal(t, byteSize(16<<20), size)
	for _, bad := range []string{"", "x", "0", "-1MiB", "1MB"} {
		require.Error(t, size.Set(bad), bad)
	}
	_, err := selectRows("nothing")
	require.Error(t, err)
}

func TestCrowd(t *testing.T) {
	k, err := inMemory()
	require.NoError(t, err)
	var out bytes.Buffer
	c := crowd{kinds: []kind{k}, pushes: 2, duration: time.Millisecond, dir: t.TempDir()}
	require.NoError(t, c.run(t.Context(), &out))
	require.Regexp(t, `\| 2 HTTP/2 pushes that stall \| [1-9][0-9]* \|`, out.String())
	require.Regexp(t, `\| 2 HTTP/2 pushes that outrun the disk \| [1-9][0-9]* \|`, out.String())
}
