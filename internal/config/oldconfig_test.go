package config_test

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// environment sets the given variables, and unsets all other variables that affect the
// configuration.
func environment(t *testing.T, env ...string) {
	t.Helper()
	for _, unset := range []string{"SETTINGS_FLAVOR", "LOGLEVEL", "ELLIPTICS_NODES", "ELLIPTICS_GROUPS", "REGISTRY_HOST", "REGISTRY_PORT"} {
		t.Setenv(unset, "")
		require.NoError(t, os.Unsetenv(unset))
	}
	for i := 0; i < len(env); i += 2 {
		t.Setenv(env[i], env[i+1])
	}
}

func file(t *testing.T, text string) string {
	t.Helper()
	return filetest.Temp(t, "config.yml", text)
}

// mustLoad loads the text of a valid configuration.
func mustLoad(t *testing.T, text string) *config.Settings {
	t.Helper()
	s, err := config.Load(file(t, text))
	require.NoError(t, err)
	return s
}

func TestOldConfigurations(t *testing.T) {
	debug, errors := slog.LevelDebug, slog.LevelWarn
	for name, c := range map[string]struct {
		file    string
		env     []string
		want    config.Parameters // without defaults
		level   string
		address string
		secret  string
		ignored []string // the keys reported as ignored
	}{
		"merged flavors": {
			file: "flavors.yml", env: []string{"SETTINGS_FLAVOR", "prod"},
			want: config.Parameters{
				Nodes:        []string{"db1.example.org:1025:2", "db2.example.org:1025:10"},
				CheckTimeout: time.Minute,
				NetThreads:   2,
				LogLevel:     &debug,
				LogFile:      "/dev/stderr",
				Driver:       config.Driver{Groups: []uint32{1, 2, 3}, WaitTimeout: time.Minute, IOThreads: 2, NonblockingIOThreads: 2},
			},
			level: "warn", address: "127.0.0.1:5000",
			ignored: []string{"bugsnag", "cache_lru"},
		},
		"values of the environment": {
			file: "flavors.yml", env: []string{
				"SETTINGS_FLAVOR", "elliptics", "ELLIPTICS_NODES", "db3:1025 db4:1025:10", "ELLIPTICS_GROUPS", "[7]",
				"ELLIPTICS_WAIT_TIMEOUT", "5", "ELLIPTICS_VERBOSITY", "error", "ELLIPTICS_LOGFILE", "", "LOGLEVEL", "debug",
				"ELLIPTICS_IO_THREAD_NUM", "9", "REGISTRY_HOST", "127.0.0.2", "REGISTRY_PORT", "5001", "DEBUG", "true",
				"STANDALONE", "false", "MIRROR_SOURCE", "https://mirror", "BUGSNAG", "", "SEARCH_BACKEND", "sqlalchemy",
			},
			want: config.Parameters{
				Nodes:        []string{"db3:1025:2", "db4:1025:10"},
				CheckTimeout: time.Minute,
				NetThreads:   2,
				LogLevel:     &errors,
				Driver:       config.Driver{Groups: []uint32{7}, WaitTimeout: 5 * time.Second, IOThreads: 9, NonblockingIOThreads: 2},
			},
			level: "debug", address: "127.0.0.2:5001",
			ignored: []string{"cache_lru", "debug", "index_endpoint", "mirroring", "search_backend", "sqlalchemy_index_database", "standalone"},
		},
		"no flavors": {
			file: "flat.yml",
			want: config.Parameters{
				Nodes:    []string{"db1:1025:2", "db2:1025:2"},
				LogLevel: &errors,
				LogFile:  "dev/stderr",
				Driver:   config.Driver{Groups: []uint32{1, 2}, Namespace: "IMAGES", WaitTimeout: 30 * time.Second, NodeFlags: []string{"mix_states", "no_csum"}},
			},
			level: "error", address: "127.0.0.1:5000", secret: "a secret of all: registries #1",
			ignored: []string{"standalone", "storage_path"},
		},
		"includes": {
			file: "includes.yml",
			want: config.Parameters{
				Nodes:  []string{"db1:1025:2"},
				Driver: config.Driver{Groups: []uint32{9}, WaitTimeout: 15 * time.Second},
			},
			level: "error", address: "127.0.0.1:5000",
		},
		"included by name": {
			file: "includes.yml", env: []string{"SETTINGS_FLAVOR", "staging"},
			want: config.Parameters{
				Nodes:  []string{"db1:1025:2"},
				Driver: config.Driver{Groups: []uint32{9}, WaitTimeout: 15 * time.Second, Namespace: "STAGING"},
			},
			level: "error", address: "127.0.0.1:5000",
		},
	} {
		t.Run(name, func(t *testing.T) {
			environment(t, c.env...)
			path := filepath.Join("testdata", "old", c.file)
			old, err := config.Load(path)
			require.NoError(t, err)
			if c.want.Namespace == "" {
				c.want.Namespace = "DOCKER"
			}
			for _, d := range []struct{ field, def *int }{{&c.want.IOThreads, new(64)}, {&c.want.NonblockingIOThreads, new(256)}, {&c.want.MaxThreads, new(100)}} {
				if *d.field == 0 {
					*d.field = *d.def
				}
			}
			require.Equal(t, c.want, old.Storage)
			require.EqualValues(t, c.level, old.Config.Log.Level)
			require.Equal(t, c.address, old.Config.HTTP.Addr)
			require.Equal(t, c.secret, old.Config.HTTP.Secret)
			require.True(t, old.Config.Storage.Delete.Enabled)
			var keys []string
			for _, i := range old.Ignored {
				key, why, _ := strings.Cut(i, ": ")
				keys = append(keys, key)
				require.NotEmpty(t, why)
			}
			require.Equal(t, c.ignored, keys)

			// The output of "convert-config" has the same meaning as the old file, even without the
			// old environment variables.
			text, err := os.ReadFile(path)
			require.NoError(t, err)
			converted, err := config.ConvertOld(text)
			require.NoError(t, err)
			isOld, err := config.IsOld(converted.Text)
			require.NoError(t, err)
			require.False(t, isOld)
			require.NotContains(t, string(converted.Text), "not-to-be-seen")
			environment(t)
			again, err := config.Load(file(t, string(converted.Text)))
			require.NoError(t, err, string(converted.Text))
			require.Equal(t, old.Config, again.Config)
			require.Equal(t, old.Storage, again.Storage)
			require.Empty(t, again.Ignored)
			for _, key := range keys {
				require.Contains(t, string(converted.Text), "\n#   "+key+": ", "dropped keys appear as comments")
			}
		})
	}
}

func TestConvertedText(t *testing.T) {
	environment(t, "ELLIPTICS_NODES", "db1:1025:2", "SETTINGS_FLAVOR", "")
	c, err := config.ConvertOld([]byte("storage: elliptics\nelliptics_nodes: _env:ELLIPTICS_NODES\nelliptics_groups: [1, 2]\nbugsnag: key\n"))
	require.NoError(t, err)
	require.Equal(t, `# Converted from a configuration of docker-registry.
version: 0.1
log:
  level: info
http:
  addr: "127.0.0.1:5000"  # beyond loopback, the registry needs logins or "auth: none"
  # secret: a long random text, the same in all registries on the cluster
storage:
  elliptics:
    groups: [1,2]  # was elliptics_groups
    nodes: ["db1:1025:2"]  # was elliptics_nodes, from ELLIPTICS_NODES; now REGISTRY_STORAGE_ELLIPTICS_NODES overrides it
  delete:
    enabled: true  # as in the old registry
# Omitted, without effect in this registry:
#   bugsnag: watch the log instead
`, string(c.Text))

	// This registry's environment variables also apply to old files.
	t.Setenv("REGISTRY_STORAGE_ELLIPTICS_NODES", "db9:1025:2")
	s := mustLoad(t, "storage: elliptics\nelliptics_nodes: db1:1025:2\n")
	require.Equal(t, []string{"db9:1025:2"}, s.Storage.Nodes)
}

func TestOldConfigurationsThatAreRefused(t *testing.T) {
	const old = "testdata/old/"
	endless := "dev: {storage: elliptics, include: [f0, f0]}\n"
	endless += "f60: {loglevel: info}\n"
	for i := range 60 { // each entry doubles the size of the previous one
		endless += fmt.Sprintf("f%d: {include: [f%d, f%d]}\n", i, i+1, i+1)
	}
	for name, c := range map[string]struct {
		path string
		env  []string
		want string
	}{
		"another storage": {old + "flavors.yml", nil,
			"storage: local in flavor dev: this registry stores images in Elliptics only; the flavor elliptics is on Elliptics: choose it with SETTINGS_FLAVOR=elliptics in the environment"},
		"another flavor's": {old + "flavors.yml", []string{"SETTINGS_FLAVOR", "s3"}, "storage: s3 in flavor s3"},
		"no such flavor":   {old + "flavors.yml", []string{"SETTINGS_FLAVOR", "production"}, "flavor production is not in the file; choose one with SETTINGS_FLAVOR in the environment: elliptics, prod, dev, local, s3"},
		"unset variable":   {old + "flavors.yml", []string{"SETTINGS_FLAVOR", "elliptics"}, "elliptics_nodes: ELLIPTICS_NODES is not set in the environment, and has no default"},
		"a typo":           {old + "before-merge-keys.yml", []string{"SETTINGS_FLAVOR", "prod"}, "elliptics_logfle: unknown key; did you mean elliptics_logfile?"},
		"a circle":         {old + "includes.yml", []string{"SETTINGS_FLAVOR", "circle"}, "flavor circle includes itself: circle, round, circle"},
		"bad values": {file(t, "storage: elliptics\nelliptics_nodes: db1:1025:2\nelliptics_wait_timeout: soon\nelliptics_groups: []\n"), nil,
			`elliptics_wait_timeout: bad value "soon"; expected a positive duration`},
		"no nodes":          {file(t, "storage: elliptics\nelliptics_groups: [1]\n"), nil, "elliptics_nodes: missing; expected a list of host:port:family"},
		"nodes of no type":  {file(t, "storage: elliptics\nelliptics_nodes: 1111111\n"), nil, `elliptics_nodes: remote "1111111": no port; expected host:port:family`},
		"numbers as nodes":  {file(t, "storage: elliptics\nelliptics_nodes: [5]\n"), nil, `elliptics_nodes: remote "5": no port`},
		"a bad verbosity":   {file(t, "storage: elliptics\nelliptics_nodes: a:1:2\nelliptics_verbosity: blabla\n"), nil, `elliptics_verbosity: bad value "blabla"; expected data, error, warning, info, notice or debug`},
		"a bad flag":        {file(t, "storage: elliptics\nelliptics_nodes: a:1:2\nelliptics_node_flags: [mix_stats]\n"), nil, "elliptics_node_flags: unknown flag mix_stats; did you mean mix_states?"},
		"a bad family":      {file(t, "storage: elliptics\nelliptics_nodes: a:1\nelliptics_addr_family: 4\n"), nil, `elliptics_addr_family: bad value "4"`},
		"a strange include": {file(t, "dev:\n  storage: elliptics\n  include: 5\n"), nil, `dev.include: bad value "5"; expected the name of a flavor`},
		"a lost include":    {file(t, "dev:\n  storage: elliptics\n  include: nowhere\nprod:\n  storage: elliptics\n"), nil, "flavor dev includes nowhere, which is not in the file"},
		"endless includes":  {file(t, endless), nil, "flavor dev includes more than 1000 others"},
		"a strange default": {file(t, "storage: elliptics\nelliptics_nodes: '_env:NODES:[a'\n"), nil, "elliptics_nodes: the value of NODES in the environment, or its default, is not YAML"},
		"no storage":        {file(t, "a:\n  storage: s3\ndev:\n  loglevel: info\n"), nil, "storage: missing in flavor dev; expected storage: elliptics"},
	} {
		t.Run(name, func(t *testing.T) {
			environment(t, c.env...)
			_, err := config.Load(c.path)
			require.ErrorContains(t, err, c.path+": "+c.want)
			for line := range strings.Lines(err.Error()) {
				require.True(t, strings.HasPrefix(line, c.path+": "), line)
			}
		})
	}
	for _, storage := range []string{"file", "gcs", "swift", "glance", "azureblob", "oss", "dumb", "Elliptics"} {
		environment(t)
		_, err := config.Load(file(t, "dev: {storage: "+storage+", elliptics_nodes: a:1:2}\n"))
		require.ErrorContains(t, err, "storage: "+storage+" in flavor dev: this registry stores images in Elliptics")
	}
}

// No section of the current format is ignored in an old file, wherever it stands.
func TestOldFileRefusesCurrentSections(t *testing.T) {
	environment(t)
	const flavor = "storage: elliptics, elliptics_nodes: a:1:2"
	for _, section := range []string{
		"auth: {htpasswd: {realm: r, path: users}}", "Auth: {token: {realm: r}}", "http: {tls: {certificate: c, key: k}}",
		"policy: {access: [{name: a}]}", "signatures: [{name: a}]", "bucket: {url: 's3://images'}", "log: {audit: stdout}",
	} {
		name, _, _ := strings.Cut(section, ":")
		for _, layout := range []string{"{%s, %s}", "dev: {%s, %s}", "dev: {%s}\n%s", "dev: {%s}\ncommon: {%s}"} {
			_, err := config.Load(file(t, fmt.Sprintf(layout, flavor, section)))
			require.ErrorContains(t, err, name+": a file of docker-registry 0.9 cannot have this section", layout)
		}
	}
	_, err := config.Load(file(t, "dev: {"+flavor+"}\nstorage: {maintenance: {readonly: {enabled: true}}}"))
	require.ErrorContains(t, err, "convert-config")

	_, err = config.Load(file(t, "dev: {"+flavor+", bucket: images, auth: {}, redis: {host: a}}\nmirror: {"+flavor+"}"))
	require.NoError(t, err, "a flavor can have the name of a section")
}

func TestOlderThanMergeKeys(t *testing.T) {
	text := filetest.Read(t, "testdata/old/before-merge-keys.yml")
	environment(t, "SETTINGS_FLAVOR", "prod")
	s := mustLoad(t, strings.ReplaceAll(text, "logfle", "logfile"))
	require.Equal(t, []string{"db1:1025:10", "db2:1026:10"}, s.Storage.Nodes)
	require.Equal(t, []uint32{4, 5, 6}, s.Storage.Groups)
	require.Equal(t, "/var/log/elliptics.log", s.Storage.LogFile)
	require.EqualValues(t, "debug", s.Config.Log.Level)
}

func TestNewFilesAreNotOld(t *testing.T) {
	for text, old := range map[string]bool{
		"version: 0.1\nstorage: {elliptics: {nodes: a:1:2}}\n": false,
		"version: 0.1\nstorage: elliptics\n":                   false,
		"storage: {elliptics: {nodes: a:1:2}}\n":               false,
		"":                                                     false,
		"[":                                                    false,
		"a list":                                               false,
		"storage: s3\n":                                        true,
		"dev: {storage: local}\n":                              true,
	} {
		isOld, _ := config.IsOld([]byte(text))
		require.Equal(t, old, isOld, text)
	}
}

// The Python driver's sample file has both elliptics_verbosity and elliptics_loglevel, and users
// change only the former.
func TestVerbosityTakesPrecedence(t *testing.T) {
	environment(t)
	for verbosity, want := range []slog.Level{slog.LevelError, slog.LevelWarn, elliptics.LevelConnections, elliptics.LevelFailures, slog.LevelDebug} {
		for _, format := range []string{
			"storage: elliptics\nelliptics_nodes: a:1:2\nelliptics_verbosity: %d\nelliptics_loglevel: debug\n",
			"version: 0.1\nstorage: {elliptics: {nodes: a:1:2, verbosity: %d, loglevel: debug}}\n",
		} {
			s := mustLoad(t, fmt.Sprintf(format, verbosity))
			require.Equal(t, want, *s.Storage.LogLevel)
			warned := strings.Contains(strings.Join(s.Warnings, "\n"), "loglevel: ignored, because verbosity takes precedence")
			require.Equal(t, want != slog.LevelDebug, warned, "%q", s.Warnings)
		}
	}
}
