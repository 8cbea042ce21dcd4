package main

import (
	"bytes"
	"context"
	"encoding/json"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/ellipticscmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/rootcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// tool runs `elliptics` commands on the nodes that its flags name.
type tool struct {
	t       *testing.T
	flags   []string
	cluster *ellipticstest.Cluster
}

func startTool(t *testing.T, groups ...uint32) *tool {
	c := &tool{t: t, cluster: ellipticstest.Start(t, groups...)}
	for _, r := range c.cluster.Remotes() {
		c.flags = append(c.flags, "--remote", r)
	}
	return c
}

// try runs a command and returns what it prints.
func (c *tool) try(stdin string, args ...string) (string, error) {
	var out bytes.Buffer
	cmd := rootcmd.New()
	cmd.SetArgs(slices.Concat([]string{"elliptics", "--timeout", "1m"}, args, c.flags))
	cmd.SetIn(strings.NewReader(stdin))
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	clitest.Logging.Lock()
	defer clitest.Logging.Unlock()
	err := cmd.ExecuteContext(c.t.Context())
	return out.String(), err
}

// run is like try, but fails the test on an error.
func (c *tool) run(stdin string, args ...string) string {
	c.t.Helper()
	out, err := c.try(stdin, args...)
	require.NoError(c.t, err)
	return out
}

// documents runs a command and parses the JSON documents that it prints.
func (c *tool) documents(args ...string) (docs []map[string]any) {
	c.t.Helper()
	d := json.NewDecoder(strings.NewReader(c.run("", append(args, "--json")...)))
	for d.More() {
		var doc map[string]any
		require.NoError(c.t, d.Decode(&doc))
		docs = append(docs, doc)
	}
	return docs
}

// --data finds a local node by its data directory, whether or not the node is running.
func TestEllipticsData(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	c := &tool{t: t, flags: []string{"--data", dir}}
	_, err := c.try("", "backends")
	require.ErrorContains(t, err, "no registry data: stat "+dir)
	require.NoDirExists(t, dir)
	n, err := node.OpenDir(dir, []uint32{1, 7}, node.Config{Sync: node.SyncNone})
	require.NoError(t, err)
	c.run("hello", "write", "greeting")
	require.Equal(t, "hello", c.run("", "read", "greeting", "--group", "7"))
	out := c.run("", "routes")
	require.Contains(t, out, "unix:"+dir+"/node.sock")
	require.Equal(t, 3, strings.Count(out, "\n"), "each backend is listed once")
	require.NoError(t, n.Close())
	require.Equal(t, "hello", c.run("", "read", "greeting", "--group", "7"))
	require.NoError(t, node.InUse(dir), "the node ends with the command")
}

// The store's address, groups, and namespace are taken from a registry's configuration. Without any
// flag, the commands use the registry in the current directory.
func TestEllipticsConfig(t *testing.T) {
	c := startTool(t, 1, 2)
	file := clitest.ConfigWith(t, clitest.NodesOf(c.cluster)+", groups: [2], namespace: IMAGES")
	c.run("old", "write", "greeting", "--namespace", "IMAGES", "--group", "1")
	c.run("new", "write", "greeting", "--namespace", "IMAGES", "--group", "2")
	c.run("other", "write", "greeting", "--group", "2")
	for want, args := range map[string][]string{
		"new":   nil,
		"old":   {"--group", "1"},
		"other": {"--namespace", ""},
	} {
		r := clitest.MustRun(t, append([]string{"elliptics", "read", "greeting", "--config", file}, args...)...)
		require.Equal(t, want, r.Out)
	}
	r := clitest.Run(t, "elliptics", "routes", "--config", file, "--remote", "127.0.0.1:1:2").Expect(t, cli.StatusUsage)
	require.Equal(t, "--remote cannot be combined with --data or --config", r.Message(t))

	cmd := clitest.Program(t, nil, "elliptics", "routes")
	clitest.OnStore(t, filepath.Join(cmd.Dir, "registry-data"), func(context.Context, *elliptics.Session) {})
	out, err := cmd.Output()
	require.NoError(t, err)
	require.Contains(t, string(out), "node.sock")
}

// Without a local store, the commands connect to the default server address. The test substitutes
// another port, because the default port may be in use.
func TestEllipticsDefaultServer(t *testing.T) {
	require.Equal(t, "127.0.0.1:1025:2", ellipticscmd.DefaultRemote)
	c := startTool(t, 1)
	clitest.SetForTest(t, &ellipticscmd.DefaultRemote, c.cluster.Remotes()[0])
	t.Chdir(t.TempDir())
	require.Contains(t, clitest.MustRun(t, "elliptics", "routes").Out, ellipticscmd.DefaultRemote)
}

func TestEllipticsRecords(t *testing.T) {
	c := startTool(t, 1, 2)
	out := c.run("hello", "write", "greeting", "--user-flags", "7")
	require.Contains(t, out, "GROUP")
	require.Equal(t, 3, strings.Count(out, "\n"))
	require.Equal(t, "hello", c.run("", "read", "greeting"))
	require.Equal(t, "ell", c.run("", "read", "greeting", "--offset", "1", "--size", "3"))
	c.run(", world", "write", "greeting", "--append", "--group", "2")
	require.Equal(t, "hello, world", c.run("", "read", "greeting", "--latest"))
	require.Equal(t, "hello", c.run("", "read", "greeting"))
	doc := c.documents("read", "greeting", "--group", "1")[0]
	require.Equal(t, "aGVsbG8=", doc["data"])
	require.EqualValues(t, 7, doc["user_flags"])
	id := doc["id"].(string)
	require.Equal(t, wire.HashID("", "greeting").String(), id)
	require.Equal(t, "hello", c.run("", "read", id, "--id"))

	looked := c.documents("lookup", "greeting", "--checksum")
	require.Len(t, looked, 2)
	require.EqualValues(t, 5, looked[0]["size"])
	require.EqualValues(t, 12, looked[1]["size"])
	require.Len(t, looked[0]["checksum"], 128)
	require.Contains(t, c.run("", "lookup", "greeting"), "id "+id)
	require.Regexp(t, `PATH +CHECKSUM\n1 .* sha512:`+looked[0]["checksum"].(string)+`\n2 .* sha512:`+looked[1]["checksum"].(string)+`\n$`, c.run("", "lookup", "greeting", "--checksum"))

	_, err := c.try("", "read", "greeting", "--namespace", "other")
	require.ErrorContains(t, err, "no such record")
	c.run("", "write", "empty")
	require.Empty(t, c.run("", "read", "empty"))
	c.run("", "remove", "greeting", "empty")
	_, err = c.try("", "read", "greeting")
	require.ErrorContains(t, err, "no such record")
	_, err = c.try("", "remove", "greeting")
	require.ErrorContains(t, err, "no such record")
	c.run("once", "write", "single", "--group", "2")
	require.Contains(t, c.run("", "remove", "single", "--json"), wire.HashID("", "single").String())
	_, err = c.try("", "lookup", "single")
	require.ErrorContains(t, err, "no such record")
}

// Files of any size survive a write and read unchanged.
func TestEllipticsFile(t *testing.T) {
	longtest.Skip(t)
	c := startTool(t, 1)
	data := bytes.Repeat([]byte("0123456789abcdef"), 9<<16)
	file := filetest.Temp(t, "file", data)
	c.run("", "write", "large", file)
	require.True(t, string(data) == c.run("", "read", "large"))
	require.True(t, string(data[5<<20:]) == c.run("", "read", "large", "--offset", "5242880"))
	require.True(t, string(data[1:5<<20+1]) == c.run("", "read", "large", "--offset", "1", "--size", "5242880"))
	_, err := c.try("", "write", "large", filepath.Dir(file))
	require.ErrorContains(t, err, "not a regular file")
}

func TestEllipticsCluster(t *testing.T) {
	c := startTool(t, 1, 2, 2)
	routes := c.documents("routes")
	require.Len(t, routes, 3)
	share := 0.0
	for _, r := range routes {
		require.Equal(t, "2.26.11.1", r["protocol"])
		share += r["share"].(float64)
	}
	require.InDelta(t, 2, share, 1e-9, "one for each group")
	require.Contains(t, c.run("", "routes"), c.cluster.Remote(0))
	owners := c.documents("routes", "some key")
	require.Len(t, owners, 2)
	require.Equal(t, c.cluster.Remote(0), owners[0]["remote"])

	backends := c.documents("backends")
	require.Len(t, backends, 3)
	require.Equal(t, "enabled", backends[0]["state"])
	number := strings.TrimSpace(strings.Fields(strings.Split(c.run("", "backends"), "\n")[1])[1])
	require.Contains(t, c.run("", "backends", "read-only", c.cluster.Remote(0), number), "enabled")
	_, err := c.try("data", "write", "k", "--group", "1")
	require.ErrorContains(t, err, "read-only")
	c.run("", "backends", "writable", strings.TrimSuffix(c.cluster.Remote(0), ":2"), number)
	c.run("data", "write", "k", "--group", "1")
	_, err = c.try("", "backends", "writable", c.cluster.Remote(0), number)
	require.ErrorContains(t, err, "already in that state")

	stats := c.documents("stat", "--category", "commands")
	require.Len(t, stats, 3)
	require.NotEmpty(t, stats[0]["statistics"])
	require.Contains(t, c.run("", "stat"), "\n  \"statistics\": {")

	c.cluster.Stop(0)
	out := c.run("", "routes")
	require.Contains(t, out, "refused")
	_, err = c.try("", "stat")
	require.ErrorContains(t, err, c.cluster.Remote(0)+" is not connected")
}

func TestEllipticsIterate(t *testing.T) {
	c := startTool(t, 1, 2)
	for _, name := range []string{"a", "b", "c"} {
		c.run("record "+name, "write", name)
	}
	all := c.documents("iterate", "--with-data")
	require.Len(t, all, 6)
	require.EqualValues(t, 1, all[0]["group"])
	require.EqualValues(t, 2, all[5]["group"])
	require.EqualValues(t, 8, all[0]["size"])
	require.NotEmpty(t, all[0]["data"])
	require.Len(t, c.documents("iterate", "--group", "2"), 3)
	require.Len(t, c.documents("iterate", "--limit", "4"), 4)
	require.Len(t, c.documents("iterate", "--range", "00-ff"), 6)
	first := all[0]["id"].(string)
	require.Len(t, c.documents("iterate", "--range", first+"-"+first), 2)
	require.Empty(t, c.documents("iterate", "--to", "2001-02-03T04:05:06Z"))
	require.Empty(t, c.documents("iterate", "--from", time.Now().Add(time.Hour).Format(time.RFC3339)))
	require.Len(t, c.documents("iterate", "--from", "1000"), 6)
	require.Contains(t, c.run("", "iterate"), first)
}

// Errors for bad input say what was expected.
func TestEllipticsUsage(t *testing.T) {
	t.Parallel()
	c := startTool(t, 1)
	for want, args := range map[string][]string{
		"--group: bad value 0":                               {"lookup", "k", "--group", "0"},
		"--group: bad value 4294967296":                      {"lookup", "k", "--group", "4294967296"},
		"--checker: bad value \"most\"":                      {"lookup", "k", "--checker", "most"},
		"--timeout: bad value 0s":                            {"lookup", "k", "--timeout", "0s"},
		"has 1 hexadecimal digits, 128 expected":             {"lookup", "k", "--id"},
		"--from: bad value \"yesterday\"":                    {"iterate", "--from", "yesterday"},
		"--range: bad value \"x\"":                           {"iterate", "--range", "x"},
		"--range: bad value \"ff-00\"":                       {"iterate", "--range", "ff-00"},
		"--with-data: needs --json":                          {"iterate", "--with-data"},
		"--category: bad value \"x\"":                        {"stat", "--category", "x"},
		"BACKEND: bad value \"x\"":                           {"backends", "enable", "127.0.0.1:1:2", "x"},
		"the node is not known":                              {"backends", "enable", "127.0.0.1:1:2", "1"},
		"the connected nodes have groups [1]":                {"read", "k", "--group", "7"},
		"remote \"nonsense\": no port":                       {"routes", "--remote", "nonsense"},
		"expected \"elliptics-registry elliptics read KEY\"": {"read"},
		"open /nonexistent: no such file or dire":            {"write", "k", "/nonexistent"},
	} {
		_, err := c.try("", args...)
		require.ErrorContains(t, err, want)
	}
	c.cluster.Stop(0)
	_, err := c.try("", "routes", "--timeout", "500ms")
	require.ErrorContains(t, err, "no node can be reached: "+c.cluster.Remote(0))
}
