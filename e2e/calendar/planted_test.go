//go:build full

package calendar

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/plantedtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// Earlier versions had these bugs. Without -planted, the test checks only that the edits apply.
func TestCalendarFindsPlantedBugs(t *testing.T) {
	bugs := []struct{ name, file, old, new, scenario, symptom string }{
		{"a moving tag restarts untagged", "images/gc/retention_untagged.go", "sighted.Before(validFrom)", "OLD || BUG", "Cache", "is not deleted"},
		{"unlinked blobs wait for days", "images/gc/blobs.go", "last = max(last, rec.Mtime)", "OLD } else if BUG { last = rec.Mtime + format.Timestamp(2*r.opt.Grace)", "Cache", "is not collected"},
		{"retention stops a follower", "server/options/follow.go", "f.FollowRetention", "OLD && !BUG", "Follower", "follow-"},
		{"a login that may scan keeps no image", "server/api/manifests.go", "!c.grant.OnlyScans", "(OLD && !(BUG && c.grant.Scanner))", "Server", "[nightly-builder] is lost"},
		{"downtime counts for pulled", "images/gc/pause.go", "c.isDry", "OLD || BUG", "Server", "manifests/nightly-job: 404"},
		{"a corrected clock keeps its time", "store/format/clock.go", "c.last.IsFuture(now)", "OLD && !BUG", "WrongClocks", "clock-"},
		{"cleanup trusts the clock at once", "images/clockguard/guard.go", "gap <= maxGap", "OLD || BUG", "Mirror", "has expired"},
		{"repaired tags are the newest", "images/gc/retention.go", "IsMisdated: isMisdated", "OLD && !BUG", "WrongClocks", "build-4"},
	}
	sources := plantedtest.Sources{}
	for _, bug := range bugs {
		sources.Plant(t, bug.name, plantedtest.Edit{File: "../../internal/" + bug.file, Old: bug.old, New: bug.new})
	}
	if !seedtest.Planted() {
		return
	}
	program := sources.Build(t)
	for _, bug := range bugs {
		t.Run(bug.name, func(t *testing.T) {
			require.Contains(t, program.Run(t, bug.name, "-test.run=TestCalendarOf"+bug.scenario), bug.symptom)
		})
	}
}
