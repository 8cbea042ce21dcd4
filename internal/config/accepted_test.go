package config_test

import (
	"fmt"
	"path/filepath"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// value returns the parsed value of a key, formatted with fmt.Sprint.
func value(t *testing.T, s *config.Settings, key string) string {
	t.Helper()
	v := reflect.ValueOf(s.Config)
	if below, ok := strings.CutPrefix(key, "elliptics."); ok {
		v, key = reflect.ValueOf(s.Storage), below
	}
	for _, name := range strings.FieldsFunc(key, func(r rune) bool { return strings.ContainsRune(".[]", r) }) {
		v = reflect.Indirect(v)
		if i, err := strconv.Atoi(name); err == nil {
			v = v.Index(i)
			continue
		}
		v = v.FieldByNameFunc(func(field string) bool { return strings.EqualFold(field, name) })
		require.True(t, v.IsValid(), "%s is not a key", name)
	}
	if v.Kind() == reflect.Pointer && !v.IsNil() {
		v = v.Elem()
	}
	return fmt.Sprint(v.Interface())
}

// withStorage adds the keys that are needed to turn a section into a complete configuration.
func withStorage(section string) string {
	if !strings.HasPrefix(section, "storage:") {
		section += "\nstorage: {elliptics: {embedded: /data}}"
	}
	return "version: 0.1\n" + section + "\n"
}

// Every syntax that an earlier version accepted in a configuration is still accepted, with the same
// meaning.
func TestAcceptedForms(t *testing.T) {
	for line := range strings.Lines(filetest.Read(t, "testdata/accepted.txt")) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		columns := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		require.Len(t, columns, 3, line)
		s, err := config.Load(file(t, withStorage(columns[0])))
		if !assertNoError(t, err, line) {
			continue
		}
		if got := value(t, s, columns[1]); got != columns[2] {
			t.Errorf("%s\n%s is read as %q; expected %q", columns[0], columns[1], got, columns[2])
		}
	}
}

func assertNoError(t *testing.T, err error, text string) bool {
	t.Helper()
	if err != nil {
		t.Errorf("%s: %v", text, err)
	}
	return err == nil
}

// All configurations in the repository are valid, including those embedded in files for other
// programs.
func TestFilesOfTheProject(t *testing.T) {
	certificate, key := keyPair(t)
	root := filepath.Join("..", "..")
	var files []string
	for _, pattern := range []string{"deploy/*/config.yml", "examples/*/config.yml"} {
		found, err := filepath.Glob(filepath.Join(root, pattern))
		require.NoError(t, err)
		files = append(files, found...)
	}
	require.Greater(t, len(files), 8)
	for _, path := range files {
		if filepath.Base(filepath.Dir(path)) == "distribution" {
			continue // the file belongs to another program
		}
		changed := filetest.Read(t, path)
		for key, existing := range map[string]string{"certificate": certificate, "key": key, "path": certificate, "rootcertbundle": certificate, "jwks": certificate} {
			changed = regexp.MustCompile(`(?m)^(\s+`+key+`: )/[^\s]*`).ReplaceAllString(changed, "${1}"+existing)
		}
		s, err := config.Load(file(t, changed))
		if assertNoError(t, err, path) {
			require.Empty(t, s.Tolerated, path)
			require.NotContains(t, strings.Join(s.Warnings, "\n"), "no effect", path)
		}
	}
}
