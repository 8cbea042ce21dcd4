package config_test

import (
	"fmt"
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// list returns a YAML list in the form that Distribution passes to a driver.
func list(v ...any) []any { return v }

// forms lists, for each key, the valid ways to write its value, each with its meaning. It also
// lists invalid values.
var forms = map[string]struct {
	good []form
	bad  []any
}{
	"nodes": {
		good: []form{
			{list("a:1:2", "b:2:10"), func(p config.Parameters) bool { return slices.Equal(p.Nodes, []string{"a:1:2", "b:2:10"}) }},
			{"a:1:2 b:2:10", func(p config.Parameters) bool { return slices.Equal(p.Nodes, []string{"a:1:2", "b:2:10"}) }},
			{" a:1:2\n", func(p config.Parameters) bool { return slices.Equal(p.Nodes, []string{"a:1:2"}) }},
			{"[a:1:2, b:2:10]", func(p config.Parameters) bool { return slices.Equal(p.Nodes, []string{"a:1:2", "b:2:10"}) }},
			{list("::1:1025:10"), func(p config.Parameters) bool { return slices.Equal(p.Nodes, []string{"::1:1025:10"}) }},
		},
		bad: []any{"", list(), 1111111, list(1), list(""), "a", "a:1:3", "a:0:2", "a:65536:2", "a:b:2", ":1:2", true, map[any]any{"a": 1025}},
	},
	"groups": {
		good: []form{
			{list(1, 2, 3), func(p config.Parameters) bool { return slices.Equal(p.Groups, []uint32{1, 2, 3}) }},
			{"[1, 2,3]", func(p config.Parameters) bool { return slices.Equal(p.Groups, []uint32{1, 2, 3}) }},
			{"1 2 3", func(p config.Parameters) bool { return slices.Equal(p.Groups, []uint32{1, 2, 3}) }},
			{"3,1", func(p config.Parameters) bool { return slices.Equal(p.Groups, []uint32{3, 1}) }},
			{list("7"), func(p config.Parameters) bool { return slices.Equal(p.Groups, []uint32{7}) }},
			{5, func(p config.Parameters) bool { return slices.Equal(p.Groups, []uint32{5}) }},
			{4294967295, func(p config.Parameters) bool { return slices.Equal(p.Groups, []uint32{4294967295}) }},
		},
		bad: []any{"", "[]", list(), 0, -1, 4294967296, list(1, 1), "one", 1.5, list(1, nil), map[any]any{}},
	},
	"namespace": {
		good: []form{{"OTHER", func(p config.Parameters) bool { return p.Namespace == "OTHER" }}},
		bad:  []any{"", 5, "a\x00b"},
	},
	"embedded": {
		good: []form{{"/data", func(p config.Parameters) bool { return p.Embedded == "/data" }}},
		bad:  []any{"", 5, true},
	},
	"listen": {
		good: []form{
			{"127.0.0.1:1025", func(p config.Parameters) bool { return p.Listen == "127.0.0.1:1025" }},
			{"localhost:0", func(p config.Parameters) bool { return p.Listen == "localhost:0" }},
		},
		bad: []any{"", "127.0.0.1", "0.0.0.0:1025", ":1025", "db1:1025", 5},
	},
	"cluster": {
		good: []form{
			{list("one", "two:5011"), func(p config.Parameters) bool { return slices.Equal(p.Cluster, []string{"one", "two:5011"}) }},
			{"one,two three", func(p config.Parameters) bool { return slices.Equal(p.Cluster, []string{"one", "two", "three"}) }},
		},
		bad: []any{"", ",", "https://one", list()},
	},
	"secret": {
		good: []form{{"/secret", func(p config.Parameters) bool { return p.Secret == "/secret" }}},
		bad:  []any{""},
	},
	"clusterlisten": {
		good: []form{{"10.0.0.1:5010", func(p config.Parameters) bool { return p.ClusterListen == "10.0.0.1:5010" }}},
		bad:  []any{"", "10.0.0.1", "one:"},
	},
	"stalereads": {
		good: []form{
			{"all", func(p config.Parameters) bool { return p.StaleReads == config.StaleAll }},
			{"none", func(p config.Parameters) bool { return p.StaleReads == config.StaleNone }},
		},
		bad: []any{"", "tags", true},
	},
	"sync": {
		good: []form{
			{"always", func(p config.Parameters) bool { return p.Sync == "always" }},
			{"none", func(p config.Parameters) bool { return p.Sync == "none" }},
		},
		bad: []any{"", "allways", true},
	},
	"hosts": {
		good: []form{
			{"registry.example.org", func(p config.Parameters) bool { return slices.Equal(p.Hosts, []string{"registry.example.org"}) }},
			{[]any{"a.example.org", "b.example.org"}, func(p config.Parameters) bool { return len(p.Hosts) == 2 }},
			{"*", func(p config.Parameters) bool { return p.Hosts[0] == "*" }},
		},
		bad: []any{"", "https://registry.example.org", "a.*.org", []any{""}},
	},
	"waittimeout":  durations(func(p config.Parameters) time.Duration { return p.WaitTimeout }),
	"checktimeout": durations(func(p config.Parameters) time.Duration { return p.CheckTimeout }),
	"stalltimeout": durations(func(p config.Parameters) time.Duration { return p.StallTimeout }),
	"trashgrace":   durations(func(p config.Parameters) time.Duration { return p.TrashGrace }),
	"keepdeleted": {
		good: []form{
			{"72h", func(p config.Parameters) bool { return p.KeepDeleted == 72*time.Hour }},
			{10800, func(p config.Parameters) bool { return p.KeepDeleted == 3*time.Hour }},
		},
		bad: []any{"", "2h59m", "a day", -1},
	},
	"verify": {
		good: []form{
			{"never", func(p config.Parameters) bool { return p.SkipsVerification }},
			{"monthly", func(p config.Parameters) bool { return !p.SkipsVerification }},
		},
		bad: []any{"", "weekly", 30},
	},
	"reviewwindow": {
		good: []form{
			{"22:00-06:30", func(p config.Parameters) bool {
				return *p.ReviewWindow == config.Window{From: 22 * time.Hour, To: 6*time.Hour + 30*time.Minute}
			}},
			{" 1:00 - 2:00 ", func(p config.Parameters) bool {
				return *p.ReviewWindow == config.Window{From: time.Hour, To: 2 * time.Hour}
			}},
		},
		bad: []any{"", "22:00", "22-6", "1:00-1:30", "1:00-1:00", "24:00-6:00", "night", 22},
	},
	"reviewrate":   numbers(func(p config.Parameters) int { return p.ReviewRate }, 1_000_001),
	"netthreadnum": numbers(func(p config.Parameters) int { return p.NetThreads }, 65),
	"iothreadnum":  numbers(func(p config.Parameters) int { return p.IOThreads }, 100_001),
	"nonblockingiothreadnum": numbers(func(p config.Parameters) int { return p.NonblockingIOThreads },
		100_001),
	"maxthreads": numbers(func(p config.Parameters) int { return p.MaxThreads }, 100_001),
	"removedgroups": {
		good: []form{
			{2, func(p config.Parameters) bool { return p.RemovedGroups == 2 }},
			{"0", func(p config.Parameters) bool { return p.RemovedGroups == 0 }},
		},
		bad: []any{"", -1, 101, true, list(2, 3)},
	},
	"catchuprate": {
		good: []form{
			{"8MiB", func(p config.Parameters) bool { return p.CatchUpLimit() == 8<<20 }},
			{"off", func(p config.Parameters) bool { return p.CatchUpLimit() == 0 }},
			{false, func(p config.Parameters) bool { return p.CatchUpLimit() == 0 }},
		},
		bad: []any{"", 0, 100, "fast", "65GiB"},
	},
	"chunksize": {
		good: []form{
			{65536, func(p config.Parameters) bool { return p.ChunkSize == 64<<10 }},
			{"64KiB", func(p config.Parameters) bool { return p.ChunkSize == 64<<10 }},
			{"8 MiB", func(p config.Parameters) bool { return p.ChunkSize == 8<<20 }},
			{"16MiB", func(p config.Parameters) bool { return p.ChunkSize == 16<<20 }},
		},
		bad: []any{"", 0, 65535, "17MiB", "1GiB", "4XB", "1,5MB", -4, 1.5, "9223372036854775807MiB"},
	},
	"writememory": memory(func(p config.Parameters) int64 { return p.WriteMemory }),
	"readmemory":  memory(func(p config.Parameters) int64 { return p.ReadMemory }),
	"verbosity":   logLevels, "loglevel": logLevels,
	"logfile": {
		good: []form{{"/dev/stderr", func(p config.Parameters) bool { return p.LogFile == "/dev/stderr" }}},
		bad:  []any{"", 5},
	},
	"nodeflags": {
		good: []form{
			{list("mix_states", "no_csum"), func(p config.Parameters) bool { return slices.Equal(p.NodeFlags, []string{"mix_states", "no_csum"}) }},
			{"mix_states no_csum", func(p config.Parameters) bool { return slices.Equal(p.NodeFlags, []string{"mix_states", "no_csum"}) }},
			{list(), func(p config.Parameters) bool { return len(p.NodeFlags) == 0 }},
		},
		bad: []any{list("mix_stats"), "join", 4, list(8)},
	},
}

type form struct {
	value any
	means func(config.Parameters) bool
}

func durations(of func(config.Parameters) time.Duration) (f struct {
	good []form
	bad  []any
}) {
	for _, v := range []any{60, "60", "60s", "1m", 60.0, " 60 "} {
		f.good = append(f.good, form{v, func(p config.Parameters) bool { return of(p) == time.Minute }})
	}
	f.bad = []any{"", 0, -1, "0s", "-5s", "soon", 1.5, true, 1 << 62, list(5)}
	return f
}

func memory(of func(config.Parameters) int64) (f struct {
	good []form
	bad  []any
}) {
	for _, v := range []any{"256MiB", 256 << 20, "262144 KiB"} {
		f.good = append(f.good, form{v, func(p config.Parameters) bool { return of(p) == 256<<20 }})
	}
	f.good = append(f.good, form{"64GiB", func(p config.Parameters) bool { return of(p) == 64<<30 }})
	f.bad = []any{"", 0, -1, "15MiB", "65GiB", "17179869185GiB", 1.5, true, list(2)}
	return f
}

func numbers(of func(config.Parameters) int, tooMuch int) (f struct {
	good []form
	bad  []any
}) {
	for _, v := range []any{2, "2", 2.0} {
		f.good = append(f.good, form{v, func(p config.Parameters) bool { return of(p) == 2 }})
	}
	f.bad = []any{"", 0, -1, 1.5, "two", tooMuch, true, list(2)}
	return f
}

var logLevels = func() (f struct {
	good []form
	bad  []any
}) {
	for v, want := range map[any]slog.Level{
		"data": slog.LevelError, "error": slog.LevelWarn, "warning": slog.LevelWarn, "info": elliptics.LevelConnections,
		"notice": elliptics.LevelFailures, "debug": slog.LevelDebug, "DEBUG": slog.LevelDebug,
		0: slog.LevelError, 1: slog.LevelWarn, 2: elliptics.LevelConnections, 3: elliptics.LevelFailures, 4: slog.LevelDebug, "4": slog.LevelDebug,
	} {
		f.good = append(f.good, form{v, func(p config.Parameters) bool { return *p.LogLevel == want }})
	}
	f.bad = []any{"", "blabla", 5, -1, 2.5, true, list(1)}
	return f
}()

// minimal returns a configuration to which the given key can be added.
func minimal(key string) map[string]any {
	switch key {
	case "nodes", "elliptics_nodes", "embedded":
		return map[string]any{}
	case "cluster":
		return map[string]any{"embedded": "/data", "secret": "/secret"}
	case "secret":
		return map[string]any{"embedded": "/data", "cluster": "one"}
	case "clusterlisten":
		return map[string]any{"embedded": "/data", "cluster": "one", "secret": "/secret"}
	case "listen", "sync":
		return map[string]any{"embedded": "/data"}
	}
	return map[string]any{"nodes": "127.0.0.1:1025:2"}
}

func TestValues(t *testing.T) {
	require.ElementsMatch(t, config.ParameterKeys(), slices.Collect(maps.Keys(forms)), "every key has its forms here")
	for name, f := range forms {
		keys := []string{name}
		for old, n := range config.OldNames {
			if n == name {
				keys = append(keys, old)
			}
		}
		for _, key := range keys {
			for _, good := range f.good {
				m := minimal(key)
				m[key] = good.value
				p, err := config.ParseParameters(m)
				require.NoError(t, err, "%s: %#v", key, good.value)
				require.True(t, good.means(p), "%s: %#v is read as %+v", key, good.value, p)
			}
			for _, bad := range f.bad {
				m := minimal(key)
				m[key] = bad
				_, err := config.ParseParameters(m)
				if key != name && config.Unset(name, bad) {
					continue // this form selects the default
				}
				require.ErrorContains(t, err, "storage.elliptics."+key+":", "%s: %#v", key, bad)
				require.NotContains(t, err.Error(), "\n", "one line for each key")
			}
		}
	}
}

func TestOldDefaults(t *testing.T) {
	want, err := config.ParseParameters(map[string]any{"nodes": "a:1:2"})
	require.NoError(t, err)
	m := map[string]any{"elliptics_nodes": "a:1:2"}
	for old := range config.OldNames {
		if old != "elliptics_nodes" {
			m[old] = nil // as from an unset environment variable
		}
	}
	got, err := config.ParseParameters(m)
	require.NoError(t, err)
	require.Equal(t, want, got)
	require.Equal(t, []uint32{1}, got.Groups)
	require.Equal(t, "DOCKER", got.Namespace)
}

func TestTypos(t *testing.T) {
	for _, name := range slices.Concat(config.ParameterKeys(), slices.Collect(maps.Keys(config.OldNames))) {
		typo := name[:1] + "x" + name[1:]
		_, err := config.ParseParameters(map[string]any{"nodes": "a:1:2", typo: 1})
		require.ErrorContains(t, err, "storage.elliptics."+typo+": unknown key; did you mean", name)
	}
	for typo, meant := range map[string]string{"node": "nodes", "group": "groups", "wait_timeout": "waittimeout", "Groups": "groups", "chunk-size": "chunksize"} {
		_, err := config.ParseParameters(map[string]any{"nodes": "a:1:2", typo: 1})
		require.ErrorContains(t, err, "storage.elliptics."+typo+": unknown key; did you mean "+meant+"?")
	}
	_, err := config.ParseParameters(map[string]any{"nodes": "a:1:2", "frobnicate": "/", "grops": 1, "waittimeout": "x"})
	require.Len(t, strings.Split(err.Error(), "\n"), 3, "every mistake is named")
	require.ErrorContains(t, err, "frobnicate: unknown key; known are catchuprate, checktimeout, chunksize,")
	_, err = config.ParseParameters(map[string]any{"nodes": "a:1:2", "nodeflags": list("mix_stats")})
	require.ErrorContains(t, err, "storage.elliptics.nodeflags: unknown flag mix_stats; did you mean mix_states?")
	_, err = config.ParseParameters(map[string]any{"nodes": "a:1:2", "elliptics_node_flags": list("join")})
	require.ErrorContains(t, err, "storage.elliptics.elliptics_node_flags: the flag join applies only to nodes")
}

func TestBothNames(t *testing.T) {
	contradict := func(m map[string]any, a, b string) {
		t.Helper()
		_, err := config.ParseParameters(m)
		require.ErrorContains(t, err, fmt.Sprintf("storage.elliptics.%s and storage.elliptics.%s contradict each other", a, b))
	}
	contradict(map[string]any{"nodes": "a:1:2", "elliptics_nodes": "b:1:2"}, "elliptics_nodes", "nodes")
	contradict(map[string]any{"nodes": "a:1:2", "groups": "1", "elliptics_groups": "[1, 2]"}, "elliptics_groups", "groups")
	contradict(map[string]any{"nodes": "a:1:2", "waittimeout": "5s", "elliptics_wait_timeout": 60}, "elliptics_wait_timeout", "waittimeout")
	contradict(map[string]any{"nodes": "a:1:2", "verbosity": "debug", "elliptics_verbosity": 1}, "elliptics_verbosity", "verbosity")

	p, err := config.ParseParameters(map[string]any{ // the same value under both names is not a conflict
		"nodes": list("a:1:2", "b:1:2"), "elliptics_nodes": "a:1:2 b:1:2",
		"groups": list(1, 2), "elliptics_groups": "[1, 2]",
		"elliptics_wait_timeout": 60, "waittimeout": "1m",
		"elliptics_verbosity": 4, "elliptics_loglevel": "debug",
	})
	require.NoError(t, err)
	require.Equal(t, []uint32{1, 2}, p.Groups)
	require.Equal(t, time.Minute, p.WaitTimeout)
}

func TestConflictingParameters(t *testing.T) {
	for want, m := range map[string]map[string]any{
		"storage.elliptics.nodes: missing": {},
		"are both given":                   {"nodes": "a:1:2", "embedded": "/data"},
		"storage.elliptics.listen is given without storage.elliptics.embedded": {"nodes": "a:1:2", "listen": "localhost:1"},
		"storage.elliptics.sync is given without storage.elliptics.embedded":   {"nodes": "a:1:2", "sync": "none"},
	} {
		_, err := config.ParseParameters(m)
		require.ErrorContains(t, err, want)
	}
}

// A window may span midnight.
func TestWindow(t *testing.T) {
	at := func(hour, minute int) time.Time { return time.Date(2026, 1, 2, hour, minute, 0, 0, time.Local) }
	night := config.Window{From: 22 * time.Hour, To: 6 * time.Hour}
	require.Equal(t, 8*time.Hour, night.Left(at(22, 0)))
	require.Equal(t, 30*time.Minute, night.Left(at(5, 30)))
	require.Zero(t, night.Left(at(6, 0)))
	require.Zero(t, night.Left(at(21, 59)))
	day := config.Window{From: 9 * time.Hour, To: 10 * time.Hour}
	require.Equal(t, 15*time.Minute, day.Left(at(9, 45)))
	require.Zero(t, day.Left(at(8, 59)))
	require.Zero(t, day.Left(at(10, 0)))
}

// The table of options gives the key of every old name.
func TestDocumentationOfOldNames(t *testing.T) {
	documented := make(map[string]string)
	page := filetest.Read(t, "../../docs/elliptics/driver.md")
	for _, row := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\| `(elliptics_\\w+)` \\|").FindAllStringSubmatch(page, -1) {
		documented[row[2]] = row[1]
	}
	require.Equal(t, config.OldNames, documented)
}
