package main

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A plain download resumes after each break, so the origin sends the layer about once.
func TestColdTrafficOfAPlainDownload(t *testing.T) {
	const size = 8 << 20
	row := coldRow{title: "breaks", link: shaping{breakEvery: size / 3, downtime: time.Millisecond}, measure: coldTraffic(size, 1)}
	c := comparison{kinds: []kind{{name: "plain"}}, dir: t.TempDir()}
	var out bytes.Buffer
	require.NoError(t, c.printCold(t.Context(), []coldRow{row}, &out))
	require.Contains(t, out.String(), "| breaks | 1.0")
}
