package main

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStorm(t *testing.T) {
	k, err := inMemory()
	require.NoError(t, err)
	c := comparison{kinds: []kind{k, running("other", "http://127.0.0.1:1")}, rounds: 2, dir: t.TempDir(), say: t.Logf}
	var out bytes.Buffer
	require.NoError(t, newStorm(c, options{nodes: 5, slow: 2, counts: 0.1, layer: 100_000}).run(t.Context(), &out))
	require.Contains(t, out.String(), "| failed pulls and requests in each round | 0, 0 | – |")
	require.Regexp(t, `\| slowest TLS handshake of a node, s \| [0.]*[1-9]`, out.String())
	require.Regexp(t, `\| tag write, p99, ms \| \d`, out.String())
}

func TestPercentile(t *testing.T) {
	p := &probe{}
	for ms := 200.0; ms > 0; ms-- {
		p.latencies = append(p.latencies, ms)
	}
	require.Equal(t, []float64{100, 198, 200}, []float64{p.percentile(50), p.percentile(99), p.percentile(100)})
}
