package bucket_test

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/goldentest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/plantedtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// findersFile names the subtest that last found each bug. It is tried first, which saves a search.
const findersFile = "testdata/finders.json"

// plantedBugs each break one rule of the protocol. The fields are those of plantedtest.Edit.
var plantedBugs = []struct{ name, file, old, new string }{
	{"keys are reused", "layout/blobs.go", "return BlobKey(d, b.NewID())", `if BUG { return BlobKey(d, "0") }; OLD`},
	{"the digest of a small blob is not checked", "blobwriter.go", "d.Algorithm().FromBytes(content) != d", "!BUG && OLD"},
	{"the digest of a large blob is not checked", "blobwriter.go", "!verifier.Verified()", "!BUG && OLD"},
	{"a snapshot is complete before its uploads", "publisher.go", "p.waiting[0].scan <= done", "(BUG || OLD)"},
	{"a lost blob counts as uploaded", "publisher.go", "if lost {", "if lost && !BUG {"},
	{"the publisher ignores new sweeps", "publisher.go", "!p.inventory.knows(sweeps)", "!BUG && OLD"},
	{"the publisher relies on condemned objects", "inventory.go", "!inv.condemned[o.Key] && o.Modified", "(BUG || !inv.condemned[o.Key]) && o.Modified"},
	{"the leader's sweep hides an earlier one", "daily.go", "!slices.Equal(own.earlier, p.inventory.sweeps)", "!BUG && OLD"},
	{"the leader's sweep hides a later one", "daily.go", "p.inventory.knows(others)", "(BUG || OLD)"},
	{"the leader's sweep condemns a needed part", "daily.go", "!losesPart", "(BUG || OLD)"},
	{"the leader's sweep condemns a needed blob", "daily.go", "if u.mayRelyOn(d) {", "if !BUG && u.mayRelyOn(d) {"},
	{"the leader's sweep leaves its blobs in the inventory", "daily.go", "inv.remove(d)", "if !BUG { OLD }"},
	{"the leader's sweep is forgotten by the daily check", "daily.go", "maps.Copy(inv.condemned, condemned)", "if !BUG { OLD }"},
	{"the leader's sweep interrupts the rounds", "daily.go", "u.inventory.reading++", "if !BUG { OLD }"},
	{"a sync does not list the bucket", "publisher.go", "p.serving.sync = requested.sync\n\t\tp.forget()", "p.serving.sync = requested.sync; if !BUG { p.forget() }"},
	{"a sync accepts an earlier checkpoint", "commands.go", "case p.served >= request:", `case p.served >= request || BUG && s.Snapshot != "":`},
	{"a sweep does not list the snapshots again", "sweep.go", "return h.Has(e.Name)", "return BUG || h.Has(e.Name)"},
	{"a sweep ignores the blobs of old snapshots", "sweep.go", "if len(s.blobs) == 0 {", "if BUG || len(s.blobs) == 0 {"},
	{"a sweep forgets earlier condemnations", "sweep.go", "if condemned[o.Key] {", "if !BUG && condemned[o.Key] {"},
	{"abandoned uploads stay", "sweep.go", "err == nil && !needed", "OLD && !BUG"},
	{"snapshots expire while two branches are open", "publisher.go", "len(p.history.Open()) != 1", "!BUG && OLD"},
	{"the last complete snapshot can expire", "layout/expiry.go", "kept := map[Name]bool{synced: true, complete: true}", "OLD; if BUG { clear(kept) }"},
	{"snapshots expire by the clock alone", "layout/expiry.go", "e.Hour()+uint64(d/time.Hour) >= newest.Hour()", "!BUG && OLD"},
	{"a superseded branch expires completely", "layout/expiry.go", "e.Sequence >= h.heads[e.Branch].complete.Sequence", "!BUG && OLD"},
	{"a claim makes the recent snapshots expire", "layout/expiry.go", "if within(e, day) {", "if !BUG && within(e, day) {"},
	{"a chain expires before its last branch is complete", "layout/expiry.go", "!complete.IsZero()", "BUG || OLD"},
	{"frequent snapshots shorten the history", "layout/expiry.go", "endsMinute && within(e, time.Hour)", "!BUG && OLD"},
	{"each ancestor costs a request", "layout/history.go", "inherited != nil", "!BUG && OLD"},
	{"the superseded branches grow without limit", "layout/history.go", "vanished <= maxVanished", "BUG || OLD"},
	{"a restore starts a history of its own", "state/state.go", "!s.Origin.IsZero()", "!BUG && OLD"},
	{"a restore ages the history", "state/state.go", "s.HourBegan.IsZero()", "!BUG && OLD"},
	{"a forgotten registry continues", "state/state.go", "!s.Synced.Snapshot.IsZero()", "!BUG && OLD"},
	{"a chain includes the snapshots after the fork", "layout/snapshots.go", "n.Sequence < other.Sequence", "(BUG || OLD)"},
	{"a time selects the branch that is open now", "restore/choice.go", "cmp.Or(first.Opened, first.Time).After(at)", "!BUG && OLD"},
	{"a purge ignores other open branches", "drop.go", "slices.ContainsFunc(h.Open(), isOther)", "!BUG && OLD"},
	{"a purge ignores a copy on its own branch", "drop.go", "s.IsShared(h)", "!BUG && OLD"},
	{"a change waits for the interval", "schedule.go", "case s.changed &&", "OLD !BUG &&"},
	{"early snapshots are not limited", "schedule.go", "s.earlyDebt <= (earlyBurst-1)*earlySpacing", "(BUG || OLD)"},
	{"finished uploads wait for the interval", "schedule.go", "case s.uploaded:", "case s.uploaded && !BUG:"},
	{"a change is scanned only once", "scheduler.go", "s.scansOwed = scansPerChange", "OLD; if BUG { s.scansOwed = 1 }"},
	{"a stop starts no round", "scheduler.go", "requested != s.attempted", "requested.sync != s.attempted.sync || !BUG && OLD"},
	{"a stop leaves out the pulls", "publisher.go", "p.hourlyDue ||", "!BUG && OLD"},
	{"a stop accepts an earlier scan", "publisher.go", "p.hourlyDue = true", "OLD; for i := range p.waiting { if BUG { p.waiting[i].Stop = requested.stop } }"},
	{"a leader ignores the loss of its lease", "leader.go", " {\n\t\t\treturn true, nil\n\t\t}\n\t\tnext = b.withTerm(next)", " && !BUG OLD"},
	{"a lease is taken before it ends", "../store/lease/lease.go", "age >= l.opt.Duration", "BUG || OLD"},
	{"a lease from a fast clock lasts too long", "../store/lease/lease.go", "now.Sub(l.since).Abs() >= l.opt.Duration", "!BUG && OLD"},
	{"a snapshot is written after its reservation has lost the quorum", "publisher.go",
		"p.history)\n\tif err := p.save(ctx); err != nil", "OLD && (!BUG || err == errStateChanged)"},
	{"a copy continues the same branch", "publisher.go", "case s.IsShared(h):", "case !BUG && s.IsShared(h):"},
	{"a superseded registry continues", "publisher.go", "by := s.Successor(h)", `OLD; if BUG { by = "" }`},
	{"a superseded registry does not protect its evicted blobs", "superseded.go", "!s.Evicts", "BUG || OLD"},
	{"a superseded registry undoes a drop", "superseded.go", "s.EvictedProtected = true", "s.EvictedProtected = !BUG"},
	{"an unrelated registry may write", "identity.go", `case id != "" && len(h.Entries) > 0:`, `case !BUG && id != "" && len(h.Entries) > 0:`},
	{"a drill may write", "status.go", "case s.Drill:", "case s.Drill && !BUG:"},
	{"a tag is not read again after its list entry", "../images/contents/repository.go", "db.Pending(e, rec)", "!BUG && OLD"},
	{"a manifest that is deleted during a scan is left out", "../images/contents/manifest.go", "e == nil || !db.Restorable(rec)", "(e == nil && !BUG || !db.Restorable(rec))"},
	{"a restore offers incomplete images", "restore/fallback.go", `m.missing != ""`, "!BUG && OLD"},
	{"a restore ignores earlier snapshots", "restore/fallback.go", "e.Sequence < s.Snapshot.Sequence", "!BUG && OLD"},
	{"an unfinished restore is served", "status.go", "case st.Restore != nil:", "case st.Restore != nil && !BUG:"},

	{"eviction does not wait for a snapshot", "published.go", "scan > 0 && scan <= u.published", "(BUG || OLD)"},
	{"eviction does not check the object", "evict/evictor.go", "if object == \"\" {\n\t\t// The backup believed", `if BUG && object == "" { return "0", nil }; OLD`},
	{"eviction relies on condemned objects", "evict/evictor.go", "var mu sync.Mutex", "OLD; if BUG { condemned = nil }"},
	{"eviction races with a sweep that does not read the records again", "sweep.go", "} else if kept {", "} else if kept && !BUG {"},
	{"eviction races with a purge that does not read the records again", "purge.go",
		"if err == nil && !kept {\n\t\t\terr = b.bucket.Delete", "if err == nil && (BUG || !kept) { err = b.bucket.Delete"},
	{"evicted blobs are quarantined for a wrong bucket", "evict/objects.go", `id == "" || id != s.Value.ID`, "!BUG && (OLD)"},
	{"evicted blobs are missing during an outage", "evict/objects.go", `return fmt.Errorf("%w: %w", images.ErrBucketUnavailable, cause)`, "if BUG { return images.ErrBlobUnknown }; OLD"},
	{"evicted blobs are trusted before the branch is checked", "evict/objects.go", "if o.checked.Load() == branch {", "if BUG || o.checked.Load() == branch {"},
	{"evicted blobs are trusted before the survey", "evict/objects.go", "surveyed.Value.Branch != branch", "!BUG && OLD"},
	{"evicted blobs are not compared with the listing", "evict/survey.go", "!has(d, rec.Size())", "!BUG && OLD"},
	{"evicted blobs are served without a check of the digest", "blobcache/reader.go", "!r.verifier.Verified()", "!BUG && OLD"},
	{"evicted blobs stay quarantined after a sync", "evict/quarantine.go", "last.Value.Lost == 0", "BUG || OLD"},
	{"evicted blobs do not return", "evict/survey.go", "e.opt.Local == 0 || rec.Size()", "!BUG && OLD"},

	{"small blobs do not return with local", "evict/survey.go", "rec.Size() <= e.opt.MaxResident", "!BUG && OLD"},
	{"a recovery ignores a newer snapshot", "recovery.go", "return !loaded.History.Has(e.Name)", "return !BUG && !loaded.History.Has(e.Name)"},
	{"a recovery ignores finished uploads", "restore/recover.go", "len(objects) > 0", "!BUG && OLD"},
	{"a recovery keeps an unfinished load", "restore/recover.go", "if begun != nil {", "if begun != nil && !BUG {"},
	{"a restore continues an erased load", "restore/recover.go", "MustErase: true", "MustErase: !BUG"},
	{"a recovery is served before its claim", "recovery.go", "name := s.Reserve(", "if BUG { s.Restore = nil }; OLD"},
	{"a recovery begins a new history", "recovery.go", "s.Origin = origin", "if !BUG { OLD }"},
	{"a recovery forgets its failed claim", "restoring.go", "s.Restore = &mark", `OLD; if BUG { s.Branch = "" }`},
	{"a recovery relies on condemned objects", "restore/recover.go", "condemned[layout.BlobKey(d, e.Object)]", "!BUG && OLD"},
	{"a recovery counts as a survey despite a sweep", "recovery.go", "!slices.Equal(sweeps, loaded.Sweeps)", "!BUG && OLD"},
	{"a recovery accepts a lost blob", "restore/recover.go", "source.absent[d] {", "!BUG && OLD"},
	{"a recovery accepts a damaged part", "restore/recover.go", "source.unreadable != nil", "!BUG && OLD"},
	{"an empty registry is served in place of its backup", "restoring.go", "len(entries) > 0", "!BUG && OLD"},
}

// Without -planted, this test only checks that the planted bugs still apply to the source code.
func TestSimulationFindsPlantedBugs(t *testing.T) {
	sources := plantedtest.Sources{}
	for _, bug := range plantedBugs {
		sources.Plant(t, bug.name, plantedtest.Edit{File: bug.file, Old: bug.old, New: bug.new})
	}
	if !seedtest.Planted() {
		return
	}
	program := sources.Build(t)
	finders := make(map[string]string)
	content, err := os.ReadFile(findersFile)
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(content, &finders))
	passes := make(map[string]bool) // the subtests that pass without a bug
	for _, bug := range plantedBugs {
		t.Run(bug.name, func(t *testing.T) {
			out := ""
			if known := finders[bug.name]; known != "" {
				out = simulate(t, program, bug.name, "^"+known+"$")
			}
			if !strings.Contains(out, violationPrefix) {
				out = simulate(t, program, bug.name, ".")
			}
			_, violation, found := strings.Cut(out, violationPrefix)
			require.True(t, found, "the simulation does not find the bug: %s", out)
			violation, _, _ = strings.Cut(violation, "\n")
			t.Log(violation)
			subtest, _, _ := strings.Cut(violation, ":")
			if !passes[subtest] {
				require.Equal(t, "PASS\n", simulate(t, program, "", "^"+subtest+"$"), "the same run also fails without the bug")
			}
			passes[subtest] = true
			finders[bug.name] = subtest
		})
	}
	if goldentest.Updating() {
		content, err = json.MarshalIndent(finders, "", "  ")
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(findersFile, append(content, '\n'), 0o600))
	}
}

const violationPrefix = "violation in TestSimulation/"

// simulate runs the matching subtests of TestSimulation with a bug, until one fails.
func simulate(t *testing.T, program plantedtest.Program, bug, subtests string) (output string) {
	return program.Run(t, bug, "-test.run=TestSimulation$/"+subtests, "-seeds=100", "-sim.trace=0")
}
