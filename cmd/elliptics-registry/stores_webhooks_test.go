package main

import (
	"fmt"
	"hash/crc32"
	"path/filepath"
	"regexp"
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
	for _, commit := range []string{"04080636", "1764a646"} {
		t.Run(commit, func(t *testing.T) { testWaitingEvents(t, commit) })
	}
}

// appendRecord adds a line in the format of the archived versions to the file of waiting events.
func appendRecord(t *testing.T, dir, record string) {
	queue := filepath.Join(dir, "data", "webhook-queue")
	record += "\t"
	filetest.Write(t, queue, filetest.Read(t, queue)+fmt.Sprintf("\n%08x\t%s\n", crc32.ChecksumIEEE([]byte(record)), record))
}

func testWaitingEvents(t *testing.T, commit string) {
	dir, want := storeOf(t, commit+"-queued")
	// A heartbeat makes the stop short enough for the events to be sent.
	appendRecord(t, dir, fmt.Sprintf(`{"at":%q}`, time.Now().UTC().Format(time.RFC3339)))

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

// A start finds the request that a crash of an earlier version has interrupted.
func TestIntentOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, _ := storeOf(t, "1764a646-interrupted")
	awaitStartMessage(t, dir, "a crash has interrupted a request that sets tags", "REGISTRY_LOG_LEVEL=info", startHookReceiver(t).variable)
}

// A loss of events that an earlier version has stored remains a problem for a day.
func TestLostEventsOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, _ := storeOf(t, "1764a646-interrupted")
	loss := regexp.MustCompile(`\{.*"loss":.*\}`).FindString(filetest.Read(t, filepath.Join(dir, "data", "webhook-queue")))
	appendRecord(t, dir, regexp.MustCompile(`\d{4}-[^"]*Z`).ReplaceAllString(loss, time.Now().UTC().Format(time.RFC3339)))
	_, stop := serveStore(t, dir, startHookReceiver(t).variable)
	defer stop()
	require.Contains(t, clitest.RunIn(t, dir, "status").Out, "waiting webhook events damaged")
}
