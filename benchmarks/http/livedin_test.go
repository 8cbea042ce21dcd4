package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLivedIn(t *testing.T) {
	k, err := inMemory()
	require.NoError(t, err)
	sizes, err := parseSizes("20,30")
	require.NoError(t, err)
	var out strings.Builder
	c := comparison{kinds: []kind{k}, rounds: 2, dir: t.TempDir(), say: t.Logf}
	require.NoError(t, printLivedIn(t.Context(), options{sizes: sizes, teams: 2, counts: 0.02}, c, &out))
	require.Contains(t, out.String(), "| 30 images | memory-small | memory |")
	require.Equal(t, 2, strings.Count(out.String(), "| deletion, CPU ms |"))
	require.NotContains(t, out.String(), "refused", "this registry has no rules")

	_, err = parseSizes("30,20")
	require.ErrorContains(t, err, "at least 31")
}
