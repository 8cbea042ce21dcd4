package servecmd

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestTerminalGetsSummary(t *testing.T) {
	const minimal = "version: 0.1\nstorage: {elliptics: {embedded: /data}}\n"
	for log, want := range map[string]bool{
		"":                                    true,
		"log: {level: info, audit: stdout}":   true,
		"log: {formatter: text}":              false,
		"log: {accesslog: {disabled: false}}": false,
		"log: {accesslog: {formatter: full}}": false,
	} {
		s, err := config.Load(filetest.Temp(t, "config.yml", minimal+log))
		require.NoError(t, err)
		require.Equal(t, want, terminalGetsSummary(s, false), log)
		require.False(t, terminalGetsSummary(s, true), log)
	}
	withoutFile, err := config.Default("")
	require.NoError(t, err)
	require.True(t, terminalGetsSummary(withoutFile, true))
}
