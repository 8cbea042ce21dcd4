package main

import (
	"fmt"
	"hash/crc32"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// The events that waited when an earlier version was killed arrive unchanged and in order.
func TestWaitingEventsOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "04080636-queued")
	// A heartbeat in that version's format makes the stop short enough for the events to be sent.
	queue := filepath.Join(dir, "data", "webhook-queue")
	heartbeat := fmt.Sprintf("{\"at\":%q}\t", time.Now().UTC().Format(time.RFC3339))
	filetest.Write(t, queue, filetest.Read(t, queue)+fmt.Sprintf("\n%08x\t%s\n", crc32.ChecksumIEEE([]byte(heartbeat)), heartbeat))

	receiver := startHookReceiver(t)
	address, stop := serveStore(t, dir, receiver.variable)
	defer stop()
	got := make(map[string][]string)
	for _, bodies := range want.Queued {
		for range bodies {
			select {
			case event := <-receiver.events:
				got[event.url] = append(got[event.url], string(event.body))
			case <-time.After(clitest.StoreTimeout):
				require.Fail(t, "an event is missing", "got %q", got)
			}
		}
	}
	require.Len(t, got, 3)
	require.Equal(t, want.Queued, got)
	requireAnswers(t, address, want.Answers)
}
