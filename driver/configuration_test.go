package driver_test

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distribution/distribution/v3/configuration"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// Distribution's binary can set storage.elliptics through environment variables. That is why the
// keys also have names without underscores.
func TestParametersFromDistributionsEnvironment(t *testing.T) {
	t.Setenv("REGISTRY_STORAGE_ELLIPTICS_NODES", "db1:1025:2 db2:1025:2")
	t.Setenv("REGISTRY_STORAGE_ELLIPTICS_GROUPS", "[1, 2,3]")
	t.Setenv("REGISTRY_STORAGE_ELLIPTICS_WAITTIMEOUT", "60")
	t.Setenv("REGISTRY_STORAGE_ELLIPTICS_IOTHREADNUM", "4")
	t.Setenv("REGISTRY_STORAGE_ELLIPTICS_NODEFLAGS", "mix_states")
	c, err := configuration.Parse(strings.NewReader("version: 0.1\nstorage:\n  elliptics:\n    nodes: [elsewhere:1:2]\n"))
	require.NoError(t, err)
	p, err := config.ParseParameters(c.Storage.Parameters())
	require.NoError(t, err)
	require.Equal(t, []string{"db1:1025:2", "db2:1025:2"}, p.Nodes)
	require.Equal(t, []uint32{1, 2, 3}, p.Groups)
	require.Equal(t, time.Minute, p.WaitTimeout)
	require.Equal(t, 4, p.IOThreads)
	require.Equal(t, []string{"mix_states"}, p.NodeFlags)
}

// distributionKeys appends every configuration key that Distribution reads to list. The keys of
// individual drivers and authentication methods are not included, because Distribution's
// configuration struct has no fields for them.
func distributionKeys(t reflect.Type, path string, list []string) []string {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return list
	}
	for field := range t.Fields() {
		name, options, _ := strings.Cut(field.Tag.Get("yaml"), ",")
		if name == "" {
			name = strings.ToLower(field.Name)
		}
		if strings.Contains(options, "inline") {
			list = distributionKeys(field.Type, path, list)
		} else if name != "-" {
			list = distributionKeys(field.Type, path+name+".", append(list, path+name))
		}
	}
	return list
}

// The configuration package is tested against a list of Distribution's keys. This test checks that
// the list is complete.
func TestListOfDistributionsKeys(t *testing.T) {
	text := filetest.Read(t, "../internal/config/testdata/distribution-keys.txt")
	want := distributionKeys(reflect.TypeFor[configuration.Configuration](), "", nil)
	slices.Sort(want)
	require.Equal(t, strings.Join(want, "\n")+"\n", text)
}
