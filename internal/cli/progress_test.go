package cli

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/logtest"
)

func TestStageInWords(t *testing.T) {
	for want, c := range map[string]struct {
		Stage
		rate float64
	}{
		"25 MiB of 100 MiB (25%), 5.0 MiB/s, 15s left; 3 of 10 tags, 1 failed": {
			Stage{Name: "layers", Done: 25 << 20, Total: 100 << 20, Unit: UnitBytes, Note: "3 of 10 tags, 1 failed"}, 5 << 20},
		"3 of 10 tags (30%)":                    {Stage{Name: "tags", Done: 3, Total: 10, Unit: "tags"}, 0},
		"":                                      {Stage{Name: "adding up deleted data"}, 10},
		"1,234 records, 512/s":                  {Stage{Name: "counting", Done: 1234, Unit: "records"}, 512},
		"10,000 of 10,000 records (100%), 10/s": {Stage{Name: "records", Done: 10000, Total: 10000, Unit: "records"}, 10},
	} {
		require.Equal(t, want, c.numbers(c.rate))
	}
}

// Without a terminal, progress is printed as periodic lines, and stops when the work ends.
func TestProgressInLines(t *testing.T) {
	var out, errOut logtest.Buffer
	p := newProgress("scrub", &out, &errOut, false, time.Millisecond)
	p.Update(Stage{Name: "copies", Done: 1 << 20, Total: 2 << 20, Unit: UnitBytes})
	require.Eventually(t, func() bool { return errOut.String() != "" }, 30*time.Second, time.Millisecond)
	p.End()
	p.End()
	text := errOut.String()
	require.Contains(t, text, "scrub: copies: 1.0 MiB of 2.0 MiB (50%)\n")
	require.Empty(t, out.String())
	time.Sleep(10 * time.Millisecond)
	require.Equal(t, text, errOut.String())

	var quiet logtest.Buffer
	p = newProgress("scrub", &out, &quiet, true, time.Millisecond)
	p.Follow(func() Stage { return Stage{Name: "copies"} })
	time.Sleep(10 * time.Millisecond)
	p.End()
	require.Empty(t, quiet.String())
}

func TestRates(t *testing.T) {
	for s, want := range map[string]ByteRate{"1000": 1000, "50MiB": 50 << 20, "50MiB/s": 50 << 20, "1 GiB": 1 << 30, "2MB": 2_000_000, "50B": 50, "52428800": 50 << 20} {
		var got ByteRate
		require.NoError(t, got.Set(s))
		require.Equal(t, want, got, s)
	}
	for _, s := range []string{"", "fast", "0", "-1", "1EiB"} {
		require.Error(t, new(ByteRate).Set(s), s)
	}
	require.ErrorContains(t, new(ByteRate).Set("50"), "write 50MiB, or 50B for bytes")
	require.ErrorContains(t, new(ByteRate).Set("100/s"), "write 100MiB")
}
