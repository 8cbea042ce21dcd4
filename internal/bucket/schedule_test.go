package bucket

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestNextRound(t *testing.T) {
	const s = time.Second
	for name, tc := range map[string]struct {
		situation
		want roundKind
	}{
		"idle":                        {situation{sinceChecked: 29 * s, sinceScan: 29 * s}, noRound},
		"the interval is over":        {situation{sinceChecked: 30 * s}, fullRound},
		"a sync or a stop":            {situation{requested: true}, fullRound},
		"a sync after a failure":      {situation{requested: true, failed: true}, fullRound},
		"a sync that has waited":      {situation{syncWaits: true}, fullRound},
		"a change":                    {situation{changed: true, sinceScan: s}, earlyRound},
		"a change right after a scan": {situation{changed: true, sinceScan: s / 2}, noRound},
		"the last change of a burst":  {situation{changed: true, sinceScan: s, earlyDebt: 180 * s}, earlyRound},
		"a change after a burst":      {situation{changed: true, sinceScan: s, earlyDebt: 181 * s}, noRound},
		"finished uploads":            {situation{uploaded: true}, confirmingRound},
		"uploads before a change":     {situation{uploaded: true, changed: true, sinceScan: s}, confirmingRound},
		"the evictor":                 {situation{evictorWaits: true, sinceChecked: s, earlyDebt: time.Hour}, fullRound},
		"the evictor, too soon":       {situation{evictorWaits: true, sinceChecked: s / 2}, noRound},
		"a failure silences all hints": {
			situation{failed: true, sinceChecked: 29 * s, sinceScan: 29 * s, syncWaits: true, evictorWaits: true, changed: true, uploaded: true}, noRound,
		},
		"a failure is retried":        {situation{failed: true, sinceChecked: 30 * s}, fullRound},
		"a failure with eviction":     {situation{failed: true, evicts: true, sinceChecked: 5 * s}, fullRound},
		"a new failure with eviction": {situation{failed: true, evicts: true, sinceChecked: 4 * s}, noRound},
	} {
		require.Equal(t, tc.want, tc.nextRound(), name)
	}
}
