package main

import (
	"bytes"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/importv1"
)

func TestStageInWords(t *testing.T) {
	for want, c := range map[string]struct {
		stage
		rate float64
	}{
		"25 MiB of 100 MiB (25%), 5.0 MiB/s, 15s left; 3 of 10 tags, 1 failed": {
			importStage(importv1.Progress{Tags: 10, TagsDone: 3, Failed: 1, Bytes: 100 << 20, BytesDone: 25 << 20}), 5 << 20},
		"3 of 10 tags (30%)":                    {importStage(importv1.Progress{Tags: 10, TagsDone: 3}), 0},
		"":                                      {stage{Name: "adding up deleted data"}, 10},
		"1,234 records, 512/s":                  {stage{Name: "counting", Done: 1234, Unit: "records"}, 512},
		"10,000 of 10,000 records (100%), 10/s": {stage{Name: "records", Done: 10000, Total: 10000, Unit: "records"}, 10},
	} {
		require.Equal(t, want, c.numbers(c.rate))
	}
}

// lockedBuffer may be written to by several goroutines.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(b)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// Without a terminal there is a line now and then, and none after the end.
func TestProgressInLines(t *testing.T) {
	var out, errOut lockedBuffer
	p := newProgress("scrub", &out, &errOut, false, time.Millisecond)
	p.update(stage{Name: "copies", Done: 1 << 20, Total: 2 << 20, Unit: unitBytes})
	require.Eventually(t, func() bool { return errOut.String() != "" }, patience, time.Millisecond)
	p.end()
	p.end()
	text := errOut.String()
	require.Contains(t, text, "scrub: copies: 1.0 MiB of 2.0 MiB (50%)\n")
	require.Empty(t, out.String())
	time.Sleep(10 * time.Millisecond)
	require.Equal(t, text, errOut.String())

	var quiet lockedBuffer
	p = newProgress("scrub", &out, &quiet, true, time.Millisecond)
	p.follow(func() stage { return stage{Name: "copies"} })
	time.Sleep(10 * time.Millisecond)
	p.end()
	require.Empty(t, quiet.String())
}

func TestRates(t *testing.T) {
	for s, want := range map[string]byteRate{"1000": 1000, "50MiB": 50 << 20, "50MiB/s": 50 << 20, "1 GiB": 1 << 30, "2MB": 2_000_000, "50B": 50, "52428800": 50 << 20} {
		var got byteRate
		require.NoError(t, got.Set(s))
		require.Equal(t, want, got, s)
	}
	for _, s := range []string{"", "fast", "0", "-1", "1EiB"} {
		require.Error(t, new(byteRate).Set(s), s)
	}
	require.ErrorContains(t, new(byteRate).Set("50"), "write 50MiB, or 50B for bytes")
	require.ErrorContains(t, new(byteRate).Set("100/s"), "write 100MiB")
}
