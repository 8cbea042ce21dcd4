package store

import (
	"context"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// DamageKind says what a finding names. The values are stored.
type DamageKind string

// These are the kinds of findings.
const (
	DamagedRecord DamageKind = "record" // a record that is unreadable or quarantined
	DamagedList   DamageKind = "list"
	DamagedValue  DamageKind = "value" // any value, named by its ID in hexadecimal
	// DamageOverflow stands for the findings beyond maxFindings. It has no name, and stays until
	// Forget is called.
	DamageOverflow DamageKind = "overflow"
)

// Damage is a finding.
type Damage struct {
	Kind     DamageKind
	Name     string
	Record   *format.Record // only for a DamagedRecord
	Reported time.Time
}

const (
	// damagedRecordsList holds the names of records. Older releases use it too, and drop any other
	// entry, so the other findings are in findingsList, as "KIND NAME".
	damagedRecordsList = "elliptics-registry:damaged"
	findingsList       = "elliptics-registry:findings"
	// maxFindings limits each of these lists, and the findings in memory.
	maxFindings = 1000
)

// subject identifies a finding.
type subject struct {
	kind DamageKind
	name string
}

var overflow = subject{kind: DamageOverflow}

func parseSubject(list, entry string) subject {
	if list == damagedRecordsList {
		return subject{DamagedRecord, entry}
	}
	kind, name, _ := strings.Cut(entry, " ")
	return subject{DamageKind(kind), name}
}

func (u subject) list() string {
	switch u.kind {
	case DamagedRecord:
		return damagedRecordsList
	case damagedReplica:
		return replicaFindingsList
	default:
		return findingsList
	}
}

func (u subject) entry() string {
	if u.kind == DamagedRecord {
		return u.name
	}
	return string(u.kind) + " " + u.name
}

// Findings returns the damage that any process has found, and that this one could not store. It
// reads each subject again, and forgets those that are intact or gone.
func (s *Records) Findings(ctx context.Context) ([]Damage, error) {
	records, err := s.Damaged(ctx)
	if err != nil {
		return nil, err
	}
	others, err := s.findingsIn(ctx, findingsList)
	if err != nil {
		return nil, err
	}
	all := slices.Concat(records, others)
	isNamed := make(map[string]bool)
	for _, d := range all {
		id := s.groups.Store.ID(format.RecordKey(d.Name))
		isNamed[hex.EncodeToString(id[:])] = true
	}
	return slices.DeleteFunc(all, func(d Damage) bool { return d.Kind == DamagedValue && isNamed[d.Name] }), nil
}

// Damaged is like Findings, but returns only the records.
func (s *Records) Damaged(ctx context.Context) ([]Damage, error) {
	return s.findingsIn(ctx, damagedRecordsList)
}

func (s *Records) findingsIn(ctx context.Context, name string) (found []Damage, _ error) {
	list, reported, err := s.reportedIn(ctx, name)
	if err != nil {
		return nil, err
	}
	for _, entry := range slices.Sorted(maps.Keys(reported)) {
		u := parseSubject(name, entry)
		rec, isDamaged, err := s.recheck(ctx, u)
		if err != nil {
			return nil, err
		}
		s.updateFinding(ctx, list, u, isDamaged)
		if isDamaged {
			found = append(found, Damage{u.kind, u.name, rec, reported[entry]})
		}
	}
	return found, nil
}

// reportedIn reads a list of findings. It also returns the time of each entry's report, including
// the entries that this process has not stored yet.
func (s *Records) reportedIn(ctx context.Context, name string) (*List, map[string]time.Time, error) {
	suspected := s.suspects.in(name)
	list, err := s.List(ctx, name)
	if err != nil {
		return nil, nil, err
	}
	reported := make(map[string]time.Time)
	for u, suspicion := range suspected {
		if suspicion.isStored && !list.Has(u.entry()) { // another process has dropped it
			s.suspects.remove(u)
		} else {
			reported[u.entry()] = suspicion.since
		}
	}
	for e := range list.All() {
		reported[e.Name] = e.Timestamp.Time()
	}
	return list, reported, nil
}

// updateFinding stores the result of a reread. After a failure, the next reread tries again.
func (s *Records) updateFinding(ctx context.Context, list *List, u subject, isDamaged bool) {
	switch {
	case !isDamaged:
		_ = s.dropFinding(ctx, list, u)
	case !list.Has(u.entry()):
		s.storeFinding(ctx, u)
	}
}

// storeFinding only logs a failure, because the finding stays in memory.
func (s *Records) storeFinding(ctx context.Context, u subject) {
	list, err := s.List(ctx, u.list())
	if err == nil && !list.Has(u.entry()) {
		if list.Len() >= maxFindings && u != overflow {
			s.Suspect(DamageOverflow, "")
			return
		}
		err = s.Append(kv.UseReserve(ctx), u.list(), format.Add(u.entry(), s.Now()))
	}
	if err != nil {
		s.groups.Warn(findingsList, "cannot record that data is damaged", "name", u.name, "error", err)
		return
	}
	s.suspects.markStored(u)
}

// dropFinding removes the entry that the caller has read. A later report wins over the removal.
func (s *Records) dropFinding(ctx context.Context, list *List, u subject) error {
	s.suspects.remove(u)
	e, ok := list.Get(u.entry())
	if !ok || e.Dropped() {
		return nil
	}
	return s.Append(kv.UseReserve(ctx), u.list(), format.Drop(e.Name, e.Timestamp.Next()))
}

// Forget removes a finding whose loss is accepted. The next failed read reports it again.
func (s *Records) Forget(ctx context.Context, d Damage) error {
	if err := s.suspects.confirming.LockContext(ctx); err != nil {
		return err
	}
	defer s.suspects.confirming.Unlock()
	u := subject{d.Kind, d.Name}
	list, err := s.List(ctx, u.list())
	if err != nil {
		return err
	}
	return s.dropFinding(ctx, list, u)
}
