package main

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFootprint(t *testing.T) {
	k, err := inMemory()
	require.NoError(t, err)
	var out bytes.Buffer
	require.NoError(t, printFootprints(t.Context(), options{images: 5}, comparison{kinds: []kind{k}, dir: t.TempDir(), say: t.Logf}, &out))
	require.Regexp(t, `\| peak RSS, MiB \| [1-9]`, out.String())
	require.Regexp(t, `\| its anonymous part, MiB \| \d`, out.String())
}
