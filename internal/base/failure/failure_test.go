package failure

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

var limits = Limits{Count: 3, Span: time.Minute, Recovery: 45 * time.Second, Quiet: 5 * time.Minute}

// In a history, "fN" is a failure of request N, "sN" is its success, "other" is a success in
// another class, and a duration is a pause.
func TestHistories(t *testing.T) {
	for history, want := range map[string]string{
		"f1":                                  "transient",
		"f1 f1 f1 59s f1":                     "transient",
		"f1 2m f1":                            "transient",
		"f1 30s f2 30s f3":                    "persistent",
		"f1 4m f2 4m f3 4m":                   "persistent",
		"f1 30s f2 30s f3 5m":                 "ended",
		"f1 30s f2 30s f3 s2":                 "ended",
		"f1 30s f2 s2 30s f3":                 "transient",
		"f1 s9 30s f2 s9 30s f3 s9":           "persistent",
		"f1 30s f2 30s f3 s9 45s":             "ended",
		"f1 30s f2 30s s9 f3 45s":             "persistent",
		"f1 30s f2 30s f3 other 45s":          "persistent",
		"f1 30s f1 30s f1 s9 2m s9 2m":        "persistent",
		"f1 30s f1 30s f1 s9 2m s1":           "ended",
		"f1 f2 f3 s9 1m f4 f5 f6 s9 1m f7 f8": "transient",
	} {
		synctest.Test(t, func(t *testing.T) {
			table := NewTable(limits)
			for step := range strings.FieldsSeq(history) {
				request, _ := strconv.ParseUint(step[1:], 10, 64)
				switch step[0] {
				case 'f':
					table.Fail(Failure{Key: Key{Class: "pull"}, Request: request})
				case 's':
					table.Succeed("pull", request)
				case 'o':
					table.Succeed("push", 1)
				default:
					pause, err := time.ParseDuration(step)
					require.NoError(t, err)
					time.Sleep(pause)
				}
			}
			got := "ended"
			for _, e := range table.Entries() {
				got = map[bool]string{false: "transient", true: "persistent"}[e.IsPersistent]
			}
			require.Equal(t, want, got, history)
			require.Equal(t, want == "ended", table.IsEmpty(), history)
		})
	}
}

// A flood of different failures neither grows the table nor displaces a persistent failure.
func TestTableIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := NewTable(limits)
		lasting := Key{Class: "lasting"}
		for range 3 {
			time.Sleep(30 * time.Second)
			table.Fail(Failure{Key: lasting})
		}
		var flood sync.WaitGroup
		for seed := range uint64(4) {
			flood.Go(func() {
				random := rand.New(rand.NewPCG(seed, 0))
				for range 500 {
					table.Fail(Failure{Key: Key{Class: strconv.Itoa(random.IntN(1000))}})
					table.Fail(Failure{Key: lasting, Request: random.Uint64()})
					table.Succeed(strconv.Itoa(random.IntN(1000)), random.Uint64N(2))
				}
			})
		}
		flood.Wait()
		require.LessOrEqual(t, len(table.entries), maxEntries)
		require.True(t, table.entries[lasting].IsPersistent)
		require.Len(t, table.entries[lasting].requests, maxRequests)
	})
}

func TestCountingLogger(t *testing.T) {
	var out bytes.Buffer
	table := NewTable(limits)
	log := Counting(slog.New(slog.NewTextHandler(&out, nil)), table, table)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	log.Debug("hidden")
	log.Warn("a warning")
	log.ErrorContext(canceled, "canceled")
	log.Error("canceled", "error", fmt.Errorf("read: %w", context.Canceled))
	log.Error("a request", "path", "/v2/")
	log.With("path", "/v2/").Error("a request")
	Uncounted(log).Error("has its own problem")
	require.True(t, table.IsEmpty())
	require.Equal(t, 6, strings.Count(out.String(), "\n"))

	log.With("task", "a").WithGroup("g").Error("the clock is 9s behind", "user", "text from a client")
	Counting(slog.New(slog.DiscardHandler), table, table).Error("the clock is 10s behind")
	entries := table.Entries()
	require.Len(t, entries, 1)
	require.Equal(t, 2, entries[0].Count)
	require.Equal(t, "the clock is 10s behind", entries[0].Message)
	Resolve(log, "the clock is 11s behind")
	require.True(t, table.IsEmpty())
}

func TestWarningsCountIfTheyReportAFailure(t *testing.T) {
	errs, warnings := NewTable(limits), NewTable(limits)
	log := Counting(slog.New(slog.DiscardHandler), errs, warnings)
	log.Warn("advice", "keys", "text")
	log.Warn("no failure", "error", nil)
	log.Warn("canceled", "error", context.Canceled)
	log.Warn("a request", "path", "/v2/", "error", io.EOF)
	log.Warn("a client", "remote", "192.0.2.1", "error", io.EOF)
	log.With("task", "backup").With("target", "a").Warn("has its own problem", "error", io.EOF)
	require.True(t, warnings.IsEmpty())

	log.With("registry", "a").Warn("cannot fetch", "error", io.EOF)
	require.Len(t, warnings.Entries(), 1)
	require.True(t, errs.IsEmpty())
}
